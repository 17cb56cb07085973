//! A status sample is the result of one poll of the service by `rustbalance top`. This file keeps
//! the last two samples, and computes rates per second from their counters.

use std::time::Instant;

use rustbalance_admin::traffic::BusyCircuit;
use rustbalance_status::view::instances_of;
use rustbalance_status::{EventStatus, FullStatus, InstanceStatus, LinkStatus};

#[derive(Clone, Debug)]
pub(super) struct StatusSample {
    pub(super) at: Instant,
    pub(super) status: FullStatus,
    /// The newest log events, the oldest first.
    pub(super) events: Vec<EventStatus>,
    pub(super) circuits: Vec<BusyCircuit>,
}

/// The newest sample, and the one before it from the same process.
#[derive(Clone, Debug)]
pub(super) struct StatusSamples {
    pub(super) latest: StatusSample,
    previous: Option<StatusSample>,
}

/// Reads one counter from the status of an instance or a link; `None` if it is unknown.
type Counter<T> = fn(&T) -> Option<u64>;

impl StatusSamples {
    /// Adds the sample `latest`. The newest of the old `samples` becomes the previous sample, if it
    /// is older and comes from the same process.
    pub(super) fn advance(samples: Option<StatusSamples>, latest: StatusSample) -> StatusSamples {
        let is_comparable = |previous: &StatusSample| {
            previous.status.pid == latest.status.pid && previous.at < latest.at
        };
        let previous = samples.map(|samples| samples.latest).filter(is_comparable);
        StatusSamples { latest, previous }
    }

    /// Returns a counter's increase per second between the two samples. Returns `None` if a value
    /// is unknown, or if the counter has decreased because it was reset.
    fn rate(&self, previous: Option<u64>, latest: Option<u64>) -> Option<f64> {
        let seconds = (self.latest.at - self.previous.as_ref()?.at).as_secs_f64();
        let increase = latest?.checked_sub(previous?)?;
        Some(increase as f64 / seconds)
    }

    /// Returns the rate per second of a counter of the instance `id` of `service`.
    pub(super) fn instance_rate(
        &self,
        service: &str,
        id: u16,
        counter: Counter<InstanceStatus>,
    ) -> Option<f64> {
        let read_counter = |sample: &StatusSample| {
            let service = sample.status.services.iter().find(|status| status.name == service)?;
            counter(service.instances.iter().find(|instance| instance.id == id)?)
        };
        self.rate(read_counter(self.previous.as_ref()?), read_counter(&self.latest))
    }

    /// Returns the rate per second of a counter of the link at `index` in the latest sample. Links
    /// have no id, so the link is found in the previous sample by its guard and its Tor stack.
    /// Links that share both are matched by position, because they are listed in the order of
    /// opening.
    pub(super) fn link_rate(&self, index: usize, counter: Counter<LinkStatus>) -> Option<f64> {
        let latest = self.latest.status.links.get(index)?;
        let has_same_guard_and_stack =
            |other: &&LinkStatus| other.guard == latest.guard && other.stack == latest.stack;
        let position =
            self.latest.status.links.iter().take(index).filter(has_same_guard_and_stack).count();
        let previous_links = self.previous.as_ref()?.status.links.iter();
        let previous = previous_links.filter(has_same_guard_and_stack).nth(position)?;
        self.rate(counter(previous), counter(latest))
    }

    /// Returns the sum of a counter's rates over all instances, or `None` if no rate is known.
    /// Like [`Self::total_count`], it leaves the dashboard's own onion service out.
    pub(super) fn total_rate(&self, counter: Counter<InstanceStatus>) -> Option<f64> {
        instances_of(&self.latest.status)
            .filter(|(service, _)| !service.dashboard)
            .filter_map(|(service, instance)| {
                self.instance_rate(&service.name, instance.id, counter)
            })
            .reduce(|sum, rate| sum + rate)
    }

    /// Returns the sum of a counter's latest values over all instances.
    pub(super) fn total_count(&self, counter: Counter<InstanceStatus>) -> u64 {
        let services = self.latest.status.services.iter().filter(|service| !service.dashboard);
        services.flat_map(|service| &service.instances).filter_map(counter).sum()
    }
}
