//! The facts about the cluster that Hydra, the defence against floods, needs. The *peers* are the
//! other nodes that serve the same onion address. `node::cluster` records the facts, and
//! `node::hydra` reads them.
//!
//! The cluster's *selection* is the set of nodes whose introduction points are published.

use std::time::{Duration, Instant};

use rustbalance_status::HydraMode;
use rustbalance_types::sync::Mutex;

use crate::limits::{
    HYDRA_FRESH_POINTS_SECONDS_MAX, HYDRA_PEER_BASELINE_SECONDS, HYDRA_RATE_FLOOR_MAX,
};

/// One service's view of its peers. Empty where there is no other node.
#[derive(Debug, Default)]
pub struct PeerState(Mutex<PeerFacts>);

/// This node's standing in a cluster: whether descriptors list its points.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeStanding {
    /// No cluster decides for the node, so it may publish its own points. The node is not a member
    /// of a cluster, or has no contact with a published node.
    #[default]
    Independent,
    /// The cluster has selected the node for the descriptors.
    Selected,
    /// The node is not selected: it is a standby, or waits until the rotation (Roulette) selects
    /// it.
    Standby {
        /// Whether `[cluster.hydra]` responds to floods automatically.
        is_auto: bool,
    },
    /// As `Standby`, during a flood that may follow the descriptors. The node keeps even flooded
    /// points, because their visitors would find no better ones.
    StandbyInFlood,
    /// A swap has replaced the node.
    Replaced {
        /// Whether `[cluster.hydra]` responds to floods automatically.
        is_auto: bool,
    },
}

impl NodeStanding {
    /// Whether descriptors may list this node's points.
    pub fn may_be_published(self) -> bool {
        matches!(self, NodeStanding::Independent | NodeStanding::Selected)
    }

    /// Whether a swap has replaced this node.
    pub fn is_replaced(self) -> bool {
        matches!(self, NodeStanding::Replaced { .. })
    }

    /// Whether the node is unpublished, and closes its flooded points automatically. `mode` is that
    /// of `[hydra]`.
    pub(crate) fn closes_flooded_points(self, mode: HydraMode) -> bool {
        match self {
            Self::Standby { is_auto } | Self::Replaced { is_auto } => {
                is_auto || mode == HydraMode::Auto
            }
            Self::Independent | Self::Selected | Self::StandbyInFlood => false,
        }
    }
}

#[derive(Debug, Default)]
struct PeerFacts {
    /// The highest usual rate (*baseline*) that a peer has reported, and when it was recorded. The
    /// unit is introductions per second for one instance.
    baseline: Option<(u32, Instant)>,
    /// Whether HSDirs have descriptors without this node, and the node was not selected since.
    have_hsdirs_dropped_node: bool,
    /// Set if this node has uploaded descriptors, and HSDirs have accepted them. Identifies the
    /// selection that those descriptors list, by its Raft log index.
    accepted_selection: Option<u64>,
    /// Whether nodes that this one does not reach may publish without it.
    is_cut_off: bool,
    /// Whether a machine that is out of contact may lately have had a reason to take over.
    is_disturbed: bool,
    /// The cluster's decision for this node.
    standing: NodeStanding,
    /// When a swap last replaced this node.
    replaced_at: Option<Instant>,
}

impl PeerState {
    /// Records a peer's baseline: its usual rate of introductions per instance. A node that
    /// replaces a peer gets the peer's traffic at once, and must not mistake that for a flood. So
    /// the highest baseline is kept for a while, even if its peer has died.
    pub fn note_baseline(&self, baseline: u32, now: Instant) {
        let mut facts = self.0.lock();
        let age_max = Duration::from_secs(HYDRA_PEER_BASELINE_SECONDS);
        let is_still_highest = |(highest, at): &(u32, Instant)| {
            baseline < *highest && now.saturating_duration_since(*at) < age_max
        };
        if !facts.baseline.as_ref().is_some_and(is_still_highest) {
            facts.baseline = Some((baseline.min(HYDRA_RATE_FLOOR_MAX), now));
        }
    }

    /// Returns the peers' highest recent baseline; `None` if no peer has reported a baseline.
    pub fn baseline(&self) -> Option<u32> {
        self.0.lock().baseline.map(|(baseline, _)| baseline)
    }

    /// Record the cluster's decision for this node.
    pub fn note_standing(&self, standing: NodeStanding, now: Instant) {
        let mut facts = self.0.lock();
        let before = std::mem::replace(&mut facts.standing, standing);
        if !before.is_replaced() && standing.is_replaced() {
            facts.replaced_at = Some(now);
        }
    }

    /// Whether a swap has replaced this node in the last `HYDRA_FRESH_POINTS_SECONDS_MAX` seconds,
    /// so that its points may close at any moment. Points that are open for longer are still needed
    /// by clients, because HSDirs have not accepted new descriptors.
    pub fn is_just_replaced(&self, now: Instant) -> bool {
        let since = self.0.lock().replaced_at.map(|at| now.saturating_duration_since(at));
        since.is_some_and(|since| since.as_secs() < HYDRA_FRESH_POINTS_SECONDS_MAX)
    }

    /// The cluster's decision for this node.
    pub fn standing(&self) -> NodeStanding {
        self.0.lock().standing
    }

    /// Records what the HSDirs store. For the meaning of the arguments, see
    /// [`Self::accepted_selection`] and, for `is_dropped`, [`Self::have_hsdirs_dropped_node`].
    pub fn note_hsdirs(&self, accepted_selection: Option<u64>, is_dropped: bool) {
        let mut facts = self.0.lock();
        facts.accepted_selection = accepted_selection;
        facts.have_hsdirs_dropped_node = is_dropped;
    }

    /// If this node has uploaded descriptors and HSDirs have accepted them, returns the Raft log
    /// index of the selection that those descriptors list.
    pub fn accepted_selection(&self) -> Option<u64> {
        self.0.lock().accepted_selection
    }

    /// Whether half of the HSDirs that clients ask have descriptors without this node.
    pub fn have_hsdirs_dropped_node(&self) -> bool {
        self.0.lock().have_hsdirs_dropped_node
    }

    /// Records whether nodes that this one does not reach may publish without it.
    pub fn note_cut_off(&self, is_cut_off: bool) {
        self.0.lock().is_cut_off = is_cut_off;
    }

    /// Whether nodes that this one does not reach may publish without it.
    pub fn is_cut_off(&self) -> bool {
        self.0.lock().is_cut_off
    }

    /// Sets [`Self::is_disturbed`].
    pub fn note_disturbed(&self, is_disturbed: bool) {
        self.0.lock().is_disturbed = is_disturbed;
    }

    /// Whether a machine that is out of contact may lately have had a reason to take over.
    pub fn is_disturbed(&self) -> bool {
        self.0.lock().is_disturbed
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{NodeStanding, PeerState};

    #[test]
    fn what_a_dead_node_has_said_holds_for_half_an_hour() {
        let (peer_state, begun) = (PeerState::default(), clock::now());
        let at = |minutes: u64| begun + Duration::from_secs(minutes * 60);
        assert_eq!(peer_state.baseline(), None);
        for (minute, baseline, known) in [(0, 64, 64), (10, 0, 64), (20, 128, 128), (49, 1, 128)] {
            peer_state.note_baseline(baseline, at(minute));
            assert_eq!(peer_state.baseline(), Some(known), "{minute}");
        }
        peer_state.note_baseline(1, at(50));
        assert_eq!(peer_state.baseline(), Some(1));
    }

    #[test]
    fn a_replaced_node_is_out_of_use_for_half_a_minute_after_each_swap() {
        let (peer_state, begun) = (PeerState::default(), clock::now());
        let replaced = NodeStanding::Replaced { is_auto: false };
        for (second, standing, is_out) in [
            (0, NodeStanding::Selected, false),
            (1, replaced, true),
            (30, replaced, true),
            (31, replaced, false),
            (40, NodeStanding::Selected, false),
            (50, replaced, true),
        ] {
            let now = begun + Duration::from_secs(second);
            peer_state.note_standing(standing, now);
            assert_eq!(peer_state.is_just_replaced(now), is_out, "{second}");
        }
    }
}
