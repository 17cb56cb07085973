//! A process's view of the other nodes of its cluster that serve the same address.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::limits::{
    HYDRA_FRESH_POINTS_SECONDS_MAX, HYDRA_PEER_BASELINE_SECONDS, HYDRA_RATE_FLOOR_MAX,
};

/// One service's view of its peers. Empty where there is no other node.
#[derive(Debug, Default)]
pub struct PeerState(Mutex<PeerFacts>);

/// Whether a cluster publishes this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeTurn {
    /// Clients may find the node's points without a cluster's decision: the node is not a member,
    /// or has no contact with a published node.
    #[default]
    Found,
    /// The cluster has selected the node for the descriptors.
    Named,
    /// The node is on standby, or waits for its Roulette epoch.
    Waits {
        /// Whether `[cluster.hydra]` responds to floods automatically.
        is_auto: bool,
    },
    /// A swap has replaced the node.
    Replaced {
        /// Whether `[cluster.hydra]` responds to floods automatically.
        is_auto: bool,
    },
}

impl NodeTurn {
    /// Whether clients may find this node's points.
    pub fn is_found(self) -> bool {
        matches!(self, NodeTurn::Found | NodeTurn::Named)
    }

    /// Whether a swap has replaced this node.
    pub fn is_replaced(self) -> bool {
        matches!(self, NodeTurn::Replaced { .. })
    }

    /// Whether `[cluster.hydra]` closes flooded points automatically.
    pub(crate) fn closes_flooded(self) -> bool {
        matches!(self, NodeTurn::Waits { is_auto: true } | NodeTurn::Replaced { is_auto: true })
    }
}

#[derive(Debug, Default)]
struct PeerFacts {
    /// The peers' highest baseline, in introductions per second and instance, and when it was
    /// recorded.
    usual: Option<(u32, Instant)>,
    /// The Raft log index of the last announced round, and the time of the announcement if this
    /// process observed it.
    round: Option<(u64, Option<Instant>)>,
    /// Whether HSDirs have descriptors without this node, and the node was not selected since.
    has_left: bool,
    /// The Raft log index of the selection that this node's own descriptors at the HSDirs were
    /// built from.
    accepted: Option<u64>,
    /// Whether all other nodes report the points that HSDirs have accepted from them.
    has_receipts: bool,
    /// The cluster's decision for this node.
    turn: NodeTurn,
    /// When a swap last replaced this node.
    replaced_at: Option<Instant>,
}

impl PeerState {
    fn lock(&self) -> MutexGuard<'_, PeerFacts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Record a peer's baseline per instance. A node that replaces a peer gets the peer's traffic
    /// at once, which is not a flood. So the highest baseline is kept for a while after that peer
    /// has died.
    pub fn note_usual(&self, usual: u32, now: Instant) {
        let mut facts = self.lock();
        let longest = Duration::from_secs(HYDRA_PEER_BASELINE_SECONDS);
        let holds = |(highest, at): &(u32, Instant)| {
            usual < *highest && now.saturating_duration_since(*at) < longest
        };
        if !facts.usual.as_ref().is_some_and(holds) {
            facts.usual = Some((usual.min(HYDRA_RATE_FLOOR_MAX), now));
        }
    }

    /// Record the log index of the service's last round of descriptors.
    pub fn note_round(&self, index: u64, now: Instant) {
        let mut facts = self.lock();
        match facts.round {
            Some((last, _)) if last == index => {}
            // At the first poll, or with a new log, the round is old and its time is unknown.
            Some((last, _)) if last < index => facts.round = Some((index, Some(now))),
            _ => facts.round = Some((index, None)),
        }
    }

    /// Returns the peers' highest recent baseline; `None` if no peer has reported a baseline.
    pub fn usual(&self) -> Option<u32> {
        self.lock().usual.map(|(usual, _)| usual)
    }

    /// Record the cluster's decision for this node.
    pub fn note_turn(&self, turn: NodeTurn, now: Instant) {
        let mut facts = self.lock();
        if !std::mem::replace(&mut facts.turn, turn).is_replaced() && turn.is_replaced() {
            facts.replaced_at = Some(now);
        }
    }

    /// Whether a swap has replaced this node so recently that its points may close at any moment.
    /// Points stay open for longer only if HSDirs accept no descriptors, and are then still useful.
    pub fn is_just_replaced(&self, now: Instant) -> bool {
        let since = self.lock().replaced_at.map(|at| now.saturating_duration_since(at));
        since.is_some_and(|since| since.as_secs() < HYDRA_FRESH_POINTS_SECONDS_MAX)
    }

    /// The cluster's decision for this node.
    pub fn turn(&self) -> NodeTurn {
        self.lock().turn
    }

    /// Record which selection HSDirs have accepted, and whether it omits this node.
    pub fn note_hsdirs(&self, accepted: Option<u64>, has_left: bool) {
        let mut facts = self.lock();
        (facts.accepted, facts.has_left) = (accepted, has_left);
    }

    /// Returns the Raft log index of the selection that this node's own descriptors at the HSDirs
    /// were built from.
    pub fn accepted(&self) -> Option<u64> {
        self.lock().accepted
    }

    /// Whether half of the HSDirs that clients ask have descriptors without this node.
    pub fn has_left(&self) -> bool {
        self.lock().has_left
    }

    /// Record whether all other nodes report their accepted points; earlier releases do not.
    pub fn note_receipts(&self, has_receipts: bool) {
        self.lock().has_receipts = has_receipts;
    }

    /// Whether all other nodes report their accepted points.
    pub fn has_receipts(&self) -> bool {
        self.lock().has_receipts
    }

    /// When the last round of descriptors was announced.
    pub fn announced_at(&self) -> Option<Instant> {
        self.lock().round.and_then(|(_, at)| at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{NodeTurn, PeerState};

    #[test]
    fn what_a_dead_node_has_said_holds_for_half_an_hour() {
        let (peer_state, begun) = (PeerState::default(), Instant::now());
        let at = |minutes: u64| begun + Duration::from_secs(minutes * 60);
        assert_eq!(peer_state.usual(), None);
        for (minute, usual, known) in [(0, 64, 64), (10, 0, 64), (20, 128, 128), (49, 1, 128)] {
            peer_state.note_usual(usual, at(minute));
            assert_eq!(peer_state.usual(), Some(known), "{minute}");
        }
        peer_state.note_usual(1, at(50));
        assert_eq!(peer_state.usual(), Some(1));
    }

    #[test]
    fn a_replaced_node_is_out_of_use_for_half_a_minute_after_each_swap() {
        let (peer_state, begun) = (PeerState::default(), Instant::now());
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
            peer_state.note_turn(turn, now);
            assert_eq!(peer_state.is_just_replaced(now), is_out, "{second}");
        }
    }

    #[test]
    fn a_round_counts_from_the_moment_at_which_it_was_new() {
        let (peer_state, begun) = (PeerState::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        // Round 7 was announced before this process started.
        for (second, index, announced) in [
            (1, 7, None),
            (2, 7, None),
            (3, 9, Some(3)),
            (4, 9, Some(3)),
            (5, 2, None),
            (6, 3, Some(6)),
        ] {
            peer_state.note_round(index, at(second));
            assert_eq!(peer_state.announced_at(), announced.map(at));
        }
    }
}
