//! Tells when a machine that is out of contact may have had a reason to take the address over. It
//! does so only after its visits have failed. A cluster that has evicted a machine watches the
//! HSDirs at these times, because that machine may not have heard of its eviction.

use std::time::{Duration, Instant};

use rustbalance_cluster::node::Node;
use rustbalance_cluster::protocol::Served;
use rustbalance_policy::standing::BackendStanding;

use super::fence::can_side_serve;
use crate::limits;
use crate::services::registry::ServiceShared;

/// The last disturbance of one service.
#[derive(Default)]
pub(super) struct Disturbance {
    /// The result of [`count_sound_nodes`] at the last poll.
    sound_nodes: usize,
    seen_at: Option<Instant>,
}

impl Disturbance {
    /// Records the result of [`count_sound_nodes`]. Returns whether the service is disturbed, or
    /// was so lately.
    pub(super) fn poll(&mut self, sound_nodes: usize, now: Instant) -> bool {
        if std::mem::replace(&mut self.sound_nodes, sound_nodes) != sound_nodes || sound_nodes == 0
        {
            self.seen_at = Some(now);
        }
        let watch = Duration::from_secs(limits::CLUSTER_DISTURBANCE_SECONDS);
        self.seen_at.is_some_and(|at| now < at + watch)
    }
}

/// Returns the number of nodes that serve all ports. None counts while a machine is missing or
/// flooded.
pub(super) fn count_sound_nodes(node: &Node, service: &ServiceShared) -> usize {
    let mut reports = node.live_peers();
    reports.insert(node.member().id(), node.serves());
    let is_flooded = reports.keys().any(|id| node.report(*id).flooded);
    if is_flooded || node.misses_machines() || !can_side_serve(service) {
        return 0;
    }
    let is_sound = |served: &Served| {
        served.onion == service.onion
            && served.percent == 100
            && served.standing != BackendStanding::Unreachable
    };
    reports.values().filter(|serves| serves.iter().any(is_sound)).count()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::Disturbance;

    #[test]
    fn a_disturbance_ends_a_quarter_of_an_hour_after_a_start_a_change_or_an_outage() {
        let start = clock::now();
        let mut disturbance = Disturbance::default();
        for (minute, sound_nodes, is_disturbed) in [
            (0, 3, true),
            (14, 3, true),
            (15, 3, false),
            (1000, 3, false),
            (1001, 2, true),
            (1016, 2, false),
            (1017, 0, true),
            (2000, 0, true),
            (2001, 2, true),
            (2015, 2, true),
            (2016, 2, false),
        ] {
            let now = start + Duration::from_secs(60 * minute);
            assert_eq!(disturbance.poll(sound_nodes, now), is_disturbed, "minute {minute}");
        }
    }
}
