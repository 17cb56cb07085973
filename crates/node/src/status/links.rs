//! The part of the status about links to relays.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use crate::network::stacks::Stacks;
use rustbalance_link::LinkRecord;
use rustbalance_status::{FullStatus, LinkStatus};

/// Lists the links in `status`. The direct links of single onion mode are only counted.
pub(super) fn add_links(
    status: &mut FullStatus,
    records: &[Arc<LinkRecord>],
    stacks: &Stacks,
    now: Instant,
) {
    let (direct, listed): (Vec<_>, Vec<_>) = records.iter().partition(|link| link.is_direct());
    let is_full = |record: &LinkRecord| record.pressure().condition(now).is_full;
    status.direct_links = direct.len() as u64;
    status.full_links = direct.iter().filter(|record| is_full(record)).count() as u64;
    for record in &listed {
        let first = listed.iter().find(|other| other.has_relay_of(record)).unwrap_or(record);
        let counts = stacks.get(record.stack).and_then(|stack| stack.circuits_on(record.number));
        let mut link = LinkStatus::default();
        link.number = record.number;
        link.stack = record.stack;
        link.core = record.data_core();
        // This does not reveal the relay: it is the number of the first link to it.
        link.guard = first.number;
        link.purpose = purpose(record).map(str::to_owned);
        (link.circuits, link.creates_refused_total) = counts.unzip();
        link.bytes_in_total = record.bytes_in.load(Relaxed);
        link.bytes_out_total = record.bytes_out.load(Relaxed);
        link.full = is_full(record);
        link.answers_abandoned_total = record.pressure().abandoned_total();
        status.full_links += u64::from(link.full);
        status.links.push(link);
    }
}

fn purpose(record: &LinkRecord) -> Option<&'static str> {
    let first_hop = record.first_hop();
    if first_hop.is_guard { Some("guard") } else { first_hop.is_dir_cache.then_some("directory") }
}
