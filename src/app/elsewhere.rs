//! What a process knows of the other nodes of its cluster that serve the same address.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::limits::{
    HYDRA_FRESH_POINTS_SECONDS_MAX, HYDRA_RATE_FLOOR_MAX, HYDRA_USUAL_ELSEWHERE_SECONDS,
};

/// See the module. Empty where there is no other node.
#[derive(Debug, Default)]
pub(super) struct Elsewhere(Mutex<Known>);

/// What this process is to the descriptors of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(not(any(test, feature = "cluster")), expect(dead_code, reason = "only nodes wait"))]
pub(super) enum NodeTurn {
    /// Clients may find its points, though no cluster has agreed on that: it is no member, or it
    /// hears no named node.
    #[default]
    Found,
    /// The nodes have agreed that descriptors name it.
    Named,
    /// It stands by, or waits for its turn of Roulette.
    Waits {
        /// Whether `[cluster.hydra]` answers floods by itself.
        is_auto: bool,
    },
    /// A swap has named another node in its place.
    Replaced {
        /// As for a node that waits.
        is_auto: bool,
    },
}

impl NodeTurn {
    /// Whether clients may find its points.
    pub(super) fn is_found(self) -> bool {
        matches!(self, NodeTurn::Found | NodeTurn::Named)
    }

    /// Whether a swap has named another node in this one's place.
    pub(super) fn is_replaced(self) -> bool {
        matches!(self, NodeTurn::Replaced { .. })
    }

    /// Whether `[cluster.hydra]` has flooded points closed without an order.
    pub(super) fn closes_flooded(self) -> bool {
        matches!(self, NodeTurn::Waits { is_auto: true } | NodeTurn::Replaced { is_auto: true })
    }
}

/// What is known.
#[derive(Debug, Default)]
struct Known {
    /// Introductions a second that are usual for an instance there, and since when.
    usual: Option<(u32, Instant)>,
    /// The last round of descriptors that some node has announced: its place in the log, and when
    /// it was new, if this process has seen that.
    round: Option<(u64, Option<Instant>)>,
    /// Whether HSDirs have accepted descriptors without this node, and it is not named again.
    has_left: bool,
    /// The change of the named nodes that this node's own descriptors at the HSDirs follow.
    accepted: Option<u64>,
    /// What the nodes have agreed on for this one.
    turn: NodeTurn,
    /// When a swap has last named another node in this one's place.
    replaced_at: Option<Instant>,
}

#[cfg_attr(not(feature = "cluster"), expect(dead_code, reason = "only nodes are told"))]
impl Elsewhere {
    /// What is known.
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// So many introductions a second are usual for an instance at another node. A node that is
    /// named in the place of another one gets them all at once, and is not flooded for that: so the
    /// most are known for a while after the other one has died.
    pub(super) fn note_usual(&self, usual: u32, now: Instant) {
        let mut known = self.lock();
        let longest = Duration::from_secs(HYDRA_USUAL_ELSEWHERE_SECONDS);
        let holds = |(most, at): &(u32, Instant)| {
            usual < *most && now.saturating_duration_since(*at) < longest
        };
        if !known.usual.as_ref().is_some_and(holds) {
            known.usual = Some((usual.min(HYDRA_RATE_FLOOR_MAX), now));
        }
    }

    /// The log has the service's last round of descriptors at this place.
    pub(super) fn note_round(&self, index: u64, now: Instant) {
        let mut known = self.lock();
        match known.round {
            Some((last, _)) if last == index => {}
            // A log that begins anew, or the first look, has old ones.
            Some((last, _)) if last < index => known.round = Some((index, Some(now))),
            _ => known.round = Some((index, None)),
        }
    }

    /// The most introductions that were usual lately; `None` for a process that has heard no other
    /// node.
    pub(super) fn usual(&self) -> Option<u32> {
        self.lock().usual.map(|(usual, _)| usual)
    }

    /// See [`Self::turn`].
    pub(super) fn note_turn(&self, turn: NodeTurn, now: Instant) {
        let mut known = self.lock();
        if !std::mem::replace(&mut known.turn, turn).is_replaced() && turn.is_replaced() {
            known.replaced_at = Some(now);
        }
    }

    /// Whether a swap has replaced this node so lately that its points may close at any moment. If
    /// they are open for longer, HSDirs take no descriptors, and the points are of use as they are.
    pub(super) fn is_just_replaced(&self, now: Instant) -> bool {
        let since = self.lock().replaced_at.map(|at| now.saturating_duration_since(at));
        since.is_some_and(|since| since.as_secs() < HYDRA_FRESH_POINTS_SECONDS_MAX)
    }

    /// What the nodes have agreed on for this one.
    pub(super) fn turn(&self) -> NodeTurn {
        self.lock().turn
    }

    /// See [`Self::accepted`] and [`Self::has_left`].
    pub(super) fn note_hsdirs(&self, accepted: Option<u64>, has_left: bool) {
        let mut known = self.lock();
        (known.accepted, known.has_left) = (accepted, has_left);
    }

    /// Where HSDirs have descriptors that this node has published: the change of the named nodes
    /// that these follow, by its place in the log.
    pub(super) fn accepted(&self) -> Option<u64> {
        self.lock().accepted
    }

    /// Whether half of the HSDirs that clients ask have descriptors without this node.
    pub(super) fn has_left(&self) -> bool {
        self.lock().has_left
    }

    /// When a round of descriptors was announced last.
    pub(super) fn announced_at(&self) -> Option<Instant> {
        self.lock().round.and_then(|(_, at)| at)
    }
}

#[cfg(all(test, feature = "cluster"))]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Elsewhere, NodeTurn};

    #[test]
    fn what_a_dead_node_has_said_holds_for_half_an_hour() {
        let (elsewhere, begun) = (Elsewhere::default(), Instant::now());
        let at = |minutes: u64| begun + Duration::from_secs(minutes * 60);
        assert_eq!(elsewhere.usual(), None);
        for (minute, usual, known) in [(0, 64, 64), (10, 0, 64), (20, 128, 128), (49, 1, 128)] {
            elsewhere.note_usual(usual, at(minute));
            assert_eq!(elsewhere.usual(), Some(known), "{minute}");
        }
        elsewhere.note_usual(1, at(50));
        assert_eq!(elsewhere.usual(), Some(1));
    }

    #[test]
    fn a_replaced_node_is_out_of_use_for_half_a_minute_after_each_swap() {
        let (elsewhere, begun) = (Elsewhere::default(), Instant::now());
        let replaced = NodeTurn::Replaced { is_auto: false };
        for (second, turn, is_out) in [
            (0, NodeTurn::Named, false),
            (1, replaced, true),
            (30, replaced, true),
            (31, replaced, false),
            (40, NodeTurn::Named, false),
            (50, replaced, true),
        ] {
            let now = begun + Duration::from_secs(second);
            elsewhere.note_turn(turn, now);
            assert_eq!(elsewhere.is_just_replaced(now), is_out, "{second}");
        }
    }

    #[test]
    fn a_round_counts_from_the_moment_at_which_it_was_new() {
        let (elsewhere, begun) = (Elsewhere::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        // It was there when this process came.
        for (second, index, announced) in [
            (1, 7, None),
            (2, 7, None),
            (3, 9, Some(3)),
            (4, 9, Some(3)),
            (5, 2, None),
            (6, 3, Some(6)),
        ] {
            elsewhere.note_round(index, at(second));
            assert_eq!(elsewhere.announced_at(), announced.map(at));
        }
    }
}
