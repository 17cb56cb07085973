//! The result of one poll of the service, and the rates that follow from two.

use std::time::Instant;

use rustbalance_admin::status::{EventStatus, InstanceStatus, LinkStatus, ProcessStatus};

#[derive(Clone, Debug)]
pub(super) struct StatusSample {
    pub(super) at: Instant,
    pub(super) status: ProcessStatus,
    /// The newest events, the oldest first.
    pub(super) events: Vec<EventStatus>,
}

/// The newest sample, and the one before it from the same process.
#[derive(Clone, Debug)]
pub(super) struct StatusSamples {
    pub(super) now: StatusSample,
    before: Option<StatusSample>,
}

type Counter<T> = fn(&T) -> Option<u64>;

impl StatusSamples {
    /// After `now`, where `earlier` was known before.
    pub(super) fn after(earlier: Option<StatusSamples>, now: StatusSample) -> StatusSamples {
        let same =
            |before: &StatusSample| before.status.pid == now.status.pid && before.at < now.at;
        let before = earlier.map(|earlier| earlier.now).filter(same);
        StatusSamples { now, before }
    }

    /// By how much a counter grew, in a second. `None` where that is not known, also after it began
    /// anew.
    fn rate(&self, before: Option<u64>, now: Option<u64>) -> Option<f64> {
        let seconds = (self.now.at - self.before.as_ref()?.at).as_secs_f64();
        let grown = now?.checked_sub(before?)?;
        Some(grown as f64 / seconds)
    }

    pub(super) fn of_instance(
        &self,
        service: &str,
        id: u16,
        counter: Counter<InstanceStatus>,
    ) -> Option<f64> {
        let find = |sample: &StatusSample| {
            let service = sample.status.services.iter().find(|one| one.name == service)?;
            counter(service.instances.iter().find(|one| one.id == id)?)
        };
        self.rate(find(self.before.as_ref()?), find(&self.now))
    }

    /// A rate of the link at this place of the list. Links have no number: the list has them in the
    /// order in which they opened, and equal guards are told apart by that.
    pub(super) fn of_link(&self, place: usize, counter: Counter<LinkStatus>) -> Option<f64> {
        let now = self.now.status.links.get(place)?;
        let same = |other: &&LinkStatus| other.guard == now.guard && other.stack == now.stack;
        let earlier_ones = self.now.status.links.iter().take(place).filter(same).count();
        let before = self.before.as_ref()?.status.links.iter().filter(same).nth(earlier_ones)?;
        self.rate(counter(before), counter(now))
    }

    /// The rates of all instances together; `None` where none is known.
    pub(super) fn of_all(&self, counter: Counter<InstanceStatus>) -> Option<f64> {
        let services = self.now.status.services.iter();
        let all = services.flat_map(|service| service.instances.iter().map(move |i| (service, i)));
        all.filter_map(|(service, one)| self.of_instance(&service.name, one.id, counter))
            .fold(None, |sum: Option<f64>, rate| Some(sum.unwrap_or(0.0) + rate))
    }

    /// A count of all instances together.
    pub(super) fn sum(&self, counter: Counter<InstanceStatus>) -> u64 {
        let services = self.now.status.services.iter();
        services.flat_map(|service| &service.instances).filter_map(counter).sum()
    }
}
