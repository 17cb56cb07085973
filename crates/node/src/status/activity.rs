//! Fills the status fields that say how clients fare: the figures of backends, what each link is
//! for and whether it is full, and the figures of the last five minutes.

use std::sync::Arc;

use rustbalance_admin::status::FullStatus;
use rustbalance_components::registry::ServiceShared;
use rustbalance_link::registry::LinkRecord;
use rustbalance_tor::stack::native;
use rustbalance_types::clock;

use crate::wiring::Components;

/// Adds these fields to `status`, whose services are those of `served`.
pub(super) fn add_activity(
    status: &mut FullStatus,
    components: &Components,
    served: &[Arc<ServiceShared>],
) {
    for (service, shared) in status.extension.services.iter_mut().zip(served) {
        service.answers = Some(shared.proxy.answers());
        service.backends = shared.proxy.status_extensions();
    }
    let now = clock::now();
    let mut records = components.cores.group.links();
    let is_full = |record: &LinkRecord| record.pressure().condition(now).is_full;
    status.extension.full_links = records.iter().filter(|record| is_full(record)).count() as u64;
    status.extension.answers_abandoned_total =
        components.stacks.running().map(|stack| native::answers_abandoned_total(&stack)).sum();
    records.retain(|record| !record.is_direct());
    // If a link has opened or closed since `status` was built, the two lists do not match. This
    // status then lacks the links' numbers and purposes.
    if records.len() == status.extension.links.len() {
        for (link, record) in status.extension.links.iter_mut().zip(&records) {
            let first_hop = record.first_hop();
            link.number = Some(record.number);
            link.full = is_full(record);
            link.answers_abandoned_total = record.pressure().abandoned_total();
            if first_hop.is_guard {
                link.purpose = Some("guard".to_owned());
            } else if first_hop.is_dir_cache {
                link.purpose = Some("directory".to_owned());
            }
        }
    }
    components.recent.add_figures(status, now);
}
