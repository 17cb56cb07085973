//! The part of the status about links to relays.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use crate::stacks::Stacks;
use rustbalance_admin::status::{LinkStatus, LinkStatusExtension};
use rustbalance_link::LinkRecord;

/// The links at one moment.
#[derive(Default)]
pub(super) struct LinksSnapshot {
    /// The links that are not direct.
    pub(super) listed: Vec<(LinkStatus, LinkStatusExtension)>,
    /// The number of links that carry the one-hop circuits of single onion mode.
    pub(super) direct: u64,
    /// The number of full links of both kinds.
    pub(super) full: u64,
}

impl LinksSnapshot {
    pub(super) fn of(records: &[Arc<LinkRecord>], stacks: &Stacks, now: Instant) -> LinksSnapshot {
        let mut snapshot = LinksSnapshot::default();
        let (direct, listed): (Vec<_>, Vec<_>) = records.iter().partition(|link| link.is_direct());
        let is_full = |record: &LinkRecord| record.pressure().condition(now).is_full;
        snapshot.direct = direct.len() as u64;
        snapshot.full = direct.iter().filter(|record| is_full(record)).count() as u64;
        for record in &listed {
            let first = listed.iter().find(|other| other.has_relay_of(record)).unwrap_or(record);
            let counts =
                stacks.get(record.stack).and_then(|stack| stack.circuits_on(record.number));
            let status = LinkStatus {
                stack: record.stack,
                core: record.data_core(),
                // This does not reveal the relay: it is the number of the first link to it.
                guard: first.number,
                circuits: counts.map(|(open, _)| open),
                bytes_in_total: record.bytes_in.load(Relaxed),
                bytes_out_total: record.bytes_out.load(Relaxed),
                creates_refused_total: counts.map(|(_, refused)| refused),
            };
            let mut extension = LinkStatusExtension::default();
            extension.number = Some(record.number);
            extension.purpose = purpose(record).map(str::to_owned);
            extension.full = is_full(record);
            extension.answers_abandoned_total = record.pressure().abandoned_total();
            snapshot.full += u64::from(extension.full);
            snapshot.listed.push((status, extension));
        }
        snapshot
    }
}

fn purpose(record: &LinkRecord) -> Option<&'static str> {
    let first_hop = record.first_hop();
    if first_hop.is_guard { Some("guard") } else { first_hop.is_dir_cache.then_some("directory") }
}
