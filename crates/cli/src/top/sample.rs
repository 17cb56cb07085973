//! A status sample is the result of one poll of the service by `rustbalance top`. This file reads
//! sums, and rates per second, from the last two.

use std::time::Instant;

use rustbalance_admin::traffic::BusyCircuit;
use rustbalance_status::sampler::Sampler;
use rustbalance_status::view::instances_of;
use rustbalance_status::{EventStatus, FullStatus, InstanceStatus};

#[derive(Clone, Debug)]
pub(super) struct StatusSample {
    pub(super) at: Instant,
    pub(super) status: FullStatus,
    /// The newest log events, the oldest first.
    pub(super) events: Vec<EventStatus>,
    pub(super) circuits: Vec<BusyCircuit>,
}

/// The newest sample, and the one before it from the same process.
pub(super) type StatusSamples = Sampler<StatusSample>;

/// Reads one counter from the status of an instance; `None` if it is unknown.
type Counter = fn(&InstanceStatus) -> Option<u64>;

/// Returns the rate of a counter of the instance `id` of `service`.
pub(super) fn instance_rate(
    samples: &StatusSamples,
    service: &str,
    id: u16,
    counter: Counter,
) -> Option<f64> {
    samples.rate_unless_fallen(|sample| {
        let service = sample.status.services.iter().find(|status| status.name == service)?;
        counter(service.instances.iter().find(|instance| instance.id == id)?)
    })
}

/// Returns the sum of a counter's rates over all instances, or `None` if no rate is known. Like
/// [`total_count`], it leaves the dashboard's own onion service out.
pub(super) fn total_rate(samples: &StatusSamples, counter: Counter) -> Option<f64> {
    instances_of(&samples.latest.status)
        .filter(|(service, _)| !service.dashboard)
        .filter_map(|(service, each)| instance_rate(samples, &service.name, each.id, counter))
        .reduce(|sum, rate| sum + rate)
}

/// Returns the sum of a counter's latest values over all instances.
pub(super) fn total_count(samples: &StatusSamples, counter: Counter) -> u64 {
    let services = samples.latest.status.services.iter().filter(|service| !service.dashboard);
    services.flat_map(|service| &service.instances).filter_map(counter).sum()
}
