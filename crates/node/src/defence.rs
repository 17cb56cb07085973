//! Feeds the counts of links and circuits to the outage detector, on the control core.

use std::time::{Duration, Instant};

use rustbalance_onion::defence::outages::{ConnectivityCounts, Outages};

use crate::components::Components;

/// Check once a second, for as long as the future is polled.
pub(crate) async fn watch_outages(components: &Components) {
    let mut outages = Outages::default();
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let served = components.registry.served();
        let Some(first) = served.first() else { continue };
        let has_link = !components.cores.group.links().is_empty();
        let mut counts = ConnectivityCounts { has_link, ..ConnectivityCounts::default() };
        for locals in served.iter().map(|one| one.service.local_instances()) {
            for local in locals.iter() {
                counts.built_total += local.counters.rendezvous_total();
                counts.failed_total += local.counters.rendezvous_failed_total();
            }
        }
        for finding in outages.look(Instant::now(), counts, &first.service.settings.defence) {
            components.instances.defence.note(finding);
        }
    }
}
