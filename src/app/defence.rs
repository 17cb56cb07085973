//! Shows the counts of links and circuits to the check for outages, on the control core.

use std::time::{Duration, Instant};

use super::parts::Parts;
use crate::onion::defence::outages::{ConnectivityCounts, Outages};

/// Look once a second, for as long as the future is polled.
pub(super) async fn watch_outages(parts: &Parts) {
    let mut outages = Outages::default();
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let served = parts.roster.served();
        let Some(first) = served.first() else { continue };
        let has_link = !parts.cores.group.links().is_empty();
        let mut counts = ConnectivityCounts { has_link, ..ConnectivityCounts::default() };
        for seats in served.iter().map(|one| one.service.seats()) {
            for seat in seats.iter() {
                counts.built_total += seat.counters.rendezvous_total();
                counts.failed_total += seat.counters.rendezvous_failed_total();
            }
        }
        for finding in outages.look(Instant::now(), counts, &first.service.settings.defence) {
            parts.instances.defence.note(finding);
        }
    }
}
