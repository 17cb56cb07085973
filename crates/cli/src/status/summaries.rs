//! One line in the place of a table of `status`. Each function returns `None` if a row of its table
//! needs the operator's attention, so that such a table is always printed.

use std::collections::BTreeMap;

use rustbalance_status::view::{ShownBackendState, StateGrade, age, guard_links, instance_label};
use rustbalance_status::{FullStatus, InstanceStatus, ServiceStatus};
use rustbalance_types::clock;

use crate::output::{bytes, or_dash};

/// A table of `status`. While the text is longer than a screen, the tables give way in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatusTable {
    Links,
    Descriptors,
    Instances,
    Backends,
}

impl StatusTable {
    pub(super) const ALL: [StatusTable; 4] =
        [Self::Links, Self::Descriptors, Self::Instances, Self::Backends];
}

pub(super) fn links(status: &FullStatus) -> Option<String> {
    let rates = |rate: fn(&_) -> Option<u64>| bytes(status.links.iter().map(rate).max().flatten());
    (status.full_links == 0).then(|| {
        format!(
            "links: {}, {} of them to guards; at most {}/s in and {}/s out on one\n",
            status.links.len(),
            guard_links(&status.links).count(),
            rates(|link| link.bytes_in_per_second),
            rates(|link| link.bytes_out_per_second),
        )
    })
}

pub(super) fn descriptors(service: &ServiceStatus) -> Option<String> {
    if let Some(node) = &service.published_by {
        return Some(format!("descriptors: published by {node}\n"));
    }
    let all = &service.descriptors;
    let newest = all.iter().map(|descriptor| &descriptor.published_at).max()?;
    let stored: u64 = all.iter().map(|descriptor| descriptor.hsdirs_ok).sum();
    let hsdirs: u64 = all.iter().map(|descriptor| descriptor.hsdirs_total).sum();
    // On the public network some HSDir always fails.
    all.iter().all(|descriptor| 2 * descriptor.hsdirs_ok >= descriptor.hsdirs_total).then(|| {
        let age = or_dash(age(newest, clock::wall()));
        format!("descriptors: on {stored} of {hsdirs} HSDirs, published {age} ago\n")
    })
}

pub(super) fn instances(service: &ServiceStatus) -> Option<String> {
    let all = &service.instances;
    let labels = all.iter().map(|instance| instance_label(instance.state, instance.role));
    let states = count_states(labels.map(|label| (label.word, label.grade == StateGrade::Good)))?;
    let sum = |count: fn(&InstanceStatus) -> Option<u64>| all.iter().filter_map(count).sum::<u64>();
    Some(format!(
        "instances: {states}; {} circuits, {} streams; {} in, {} out\n",
        sum(|instance| instance.rendezvous_open),
        sum(|instance| instance.streams_open),
        bytes(Some(sum(|instance| instance.bytes_in_total))),
        bytes(Some(sum(|instance| instance.bytes_out_total))),
    ))
}

pub(super) fn backends(service: &ServiceStatus) -> Option<String> {
    let labels = service.backends.iter().map(|backend| ShownBackendState::of(backend).label());
    let is_fine = |grade| matches!(grade, StateGrade::Good | StateGrade::Plain);
    let states = count_states(labels.map(|label| (label.word, is_fine(label.grade))))?;
    let open: u64 = service.backends.iter().map(|backend| backend.open).sum();
    Some(format!("backends: {states}; {open} open; `rustbalance backend list` has each\n"))
}

/// Formats states as `14 serving, 2 standby`, if there are any and all are fine.
fn count_states(states: impl Iterator<Item = (&'static str, bool)>) -> Option<String> {
    let mut counts = BTreeMap::<_, u64>::new();
    for (word, is_fine) in states {
        *counts.entry(is_fine.then_some(word)?).or_default() += 1;
    }
    counts.iter().map(|(word, count)| format!("{count} {word}")).reduce(|a, b| format!("{a}, {b}"))
}
