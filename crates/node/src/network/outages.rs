//! Watches for network outages, on the control core. An attacker can cause an outage to confirm
//! where a service runs, so outages are reported as findings of the defence against guard
//! discovery.
//!
//! This file collects the counts from which [`Outages`] detects an outage, and logs when an outage
//! ends. It also reports *path bias*, which means that most circuits through one guard fail at a
//! later hop.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rustbalance_onion::defence::DefenceFinding;
use rustbalance_onion::defence::outages::{ConnectivityCounts, Outages};
use rustbalance_tor::stack::native::path_bias_total;
use rustbalance_types::clock;

use crate::cores::Cores;
use crate::network::stacks::Stacks;
use crate::services::registry::ServiceRegistry;

/// Check for outages and path bias once a second, for as long as the future is polled.
pub(crate) async fn watch(registry: &ServiceRegistry, cores: &Cores, stacks: &Stacks) {
    let defence = &registry.common().instances.defence;
    let mut outages = Outages::default();
    let mut recovery = Recovery::default();
    let mut path_bias_reported = 0;
    loop {
        rustbalance_runtime::sleep_aligned(Duration::from_secs(1)).await;
        let served = registry.served();
        // The thresholds are taken from one service. Prefer a service from the configuration, since
        // a reload does not update the settings of a service that was added at run time.
        let reference = served.iter().find(|shared| !shared.is_added).or(served.last());
        let Some(reference) = reference else { continue };
        // Count only links whose handshake has identified the relay. That excludes connections that
        // only probe whether the network is reachable.
        let links = cores.group.links();
        let links = links.into_iter().filter(|link| link.first_hop().relay.is_some());
        let links: BTreeSet<u64> = links.map(|link| link.number).collect();
        let has_link = !links.is_empty();
        let points_established =
            served.iter().map(|shared| shared.service.table.points_established_total()).sum();
        let mut counts = ConnectivityCounts { has_link, ..ConnectivityCounts::default() };
        for locals in served.iter().map(|shared| shared.service.table.local_instances()) {
            for local in locals.iter() {
                counts.built_total += local.counters.rendezvous_total();
                counts.failed_total += local.counters.rendezvous_failed_total();
            }
        }
        let thresholds = &reference.service.settings.defence;
        for finding in outages.poll(clock::now(), counts, thresholds) {
            defence.note(finding);
        }
        if let Some(outage) = recovery.check(links, points_established, clock::now()) {
            tracing::info!("clients are served again, after an outage of {} s", outage.as_secs());
        }
        let path_bias: u64 = stacks.running().map(|stack| path_bias_total(&stack)).sum();
        // Report one finding for each case of path bias since the previous check.
        for _ in std::mem::replace(&mut path_bias_reported, path_bias)..path_bias {
            defence.note(DefenceFinding::PathBias);
        }
    }
}

/// Detects the end of an outage. An introduction point that has lost its circuit stays in the list
/// of points while it is re-established. So the list proves nothing: only a rise in the total of
/// established points shows that a point works again.
#[derive(Default)]
struct Recovery {
    /// During an outage: the time at which the last link was found closed, and the total of
    /// established introduction points at that time.
    outage: Option<(Instant, u64)>,
    /// The numbers of the links that were open at the previous check.
    links: BTreeSet<u64>,
    /// The total of established introduction points at the previous check.
    established: u64,
}

impl Recovery {
    /// Returns the length of an outage that has just ended, once for each outage. An outage ends
    /// when a link is open and an introduction point has been established again. `established` is
    /// the total of points established so far. The time from the process's start until its first
    /// point does not count as an outage.
    fn check(&mut self, links: BTreeSet<u64>, established: u64, now: Instant) -> Option<Duration> {
        let has_link = !links.is_empty();
        // All links may close, and a new one may open and get its points, between two checks.
        let established_before = if has_link { self.established } else { established };
        if links.is_disjoint(&self.links) && established_before > 0 {
            self.outage.get_or_insert((now, established_before));
        }
        (self.links, self.established) = (links, established);
        let ended = self.outage.take_if(|(_, before)| has_link && established != *before);
        ended.map(|(since, _)| now - since)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::Recovery;

    /// Checks once a second, with these links and this total of points. Returns the seconds of the
    /// outage that has ended at each check.
    fn ends(checks: &[(&[u64], u64)]) -> Vec<Option<u64>> {
        let start = clock::now();
        let mut recovery = Recovery::default();
        let ends = checks.iter().zip(0..).map(|((links, established), second)| {
            let now = start + Duration::from_secs(second);
            Some(recovery.check(links.iter().copied().collect(), *established, now)?.as_secs())
        });
        ends.collect()
    }

    #[test]
    fn an_outage_ends_once_with_the_first_point_on_a_new_link() {
        let ends = ends(&[(&[], 0), (&[1], 6), (&[], 6), (&[2], 6), (&[2], 7), (&[2], 12)]);
        assert_eq!(ends, [None, None, None, None, Some(2), None]);
    }

    #[test]
    fn the_loss_of_all_links_between_two_checks_is_an_outage() {
        assert_eq!(ends(&[(&[1, 2], 6), (&[3], 6), (&[3], 7)]), [None, None, Some(1)]);
        assert_eq!(ends(&[(&[1, 2], 6), (&[3], 12), (&[3], 13)]), [None, Some(0), None]);
    }

    #[test]
    fn the_loss_of_one_link_of_two_is_no_outage() {
        assert_eq!(ends(&[(&[1, 2], 6), (&[2], 6), (&[2, 3], 9)]), [None; 3]);
    }
}
