//! Watches for network outages, on the control core. An attacker can cause an outage to confirm
//! where a service runs, so outages are reported as findings of the defence against guard
//! discovery.
//!
//! This file collects the counts from which [`Outages`] detects an outage, and logs when an outage
//! ends. It also reports *path bias*, which means that most circuits through one guard fail at a
//! later hop.

use std::time::{Duration, Instant};

use rustbalance_onion::defence::DefenceFinding;
use rustbalance_onion::defence::outages::{ConnectivityCounts, Outages};
use rustbalance_tor::stack::native::path_bias_total;
use rustbalance_types::clock;

use crate::cores::Cores;
use crate::registry::ServiceRegistry;
use crate::stacks::Stacks;

/// Check for outages and path bias once a second, for as long as the future is polled.
pub async fn watch(registry: &ServiceRegistry, cores: &Cores, stacks: &Stacks) {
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
        let has_link = links.into_iter().any(|link| link.first_hop().relay.is_some());
        let points_established =
            served.iter().map(|shared| shared.service.points_established_total()).sum();
        let mut counts = ConnectivityCounts { has_link, ..ConnectivityCounts::default() };
        for locals in served.iter().map(|shared| shared.service.local_instances()) {
            for local in locals.iter() {
                counts.built_total += local.counters.rendezvous_total();
                counts.failed_total += local.counters.rendezvous_failed_total();
            }
        }
        let thresholds = &reference.service.settings.defence;
        for finding in outages.poll(clock::now(), counts, thresholds) {
            defence.note(finding);
        }
        if let Some(outage) = recovery.check(has_link, points_established, clock::now()) {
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
}

impl Recovery {
    /// Returns the length of an outage that has just ended, once for each outage. An outage ends
    /// when a link is open and an introduction point has been established again. `established` is
    /// the total of points established so far. The time from the process's start until its first
    /// point does not count as an outage.
    fn check(&mut self, has_link: bool, established: u64, now: Instant) -> Option<Duration> {
        if !has_link && established > 0 {
            self.outage.get_or_insert((now, established));
        }
        let ended = self.outage.take_if(|(_, before)| has_link && established != *before);
        ended.map(|(since, _)| now - since)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::Recovery;

    #[test]
    fn an_outage_ends_once_with_the_first_point_on_a_new_link() {
        let start = clock::now();
        let mut recovery = Recovery::default();
        let checks = [(false, 0), (true, 6), (false, 6), (true, 6), (true, 7), (true, 12)];
        let ends = checks.into_iter().zip(0..).map(|((has_link, established), second)| {
            recovery.check(has_link, established, start + Duration::from_secs(second))
        });
        let outage = Some(Duration::from_secs(2));
        assert_eq!(ends.collect::<Vec<_>>(), [None, None, None, None, outage, None]);
    }
}
