//! Adds up the counters of all generations of one onion address.
//!
//! Each generation has counters of its own, which its defences read and which begin at 0. The
//! status shows their sums, so no count of a service restarts at a reload.

use std::sync::Arc;
use std::time::SystemTime;

use rustbalance_admin::{SeriesCounts, SeriesKind};
use rustbalance_onion::status::PublisherStatus;
use rustbalance_onion::{InstanceEntry, Service};
use rustbalance_proxy::ServiceProxy;
use rustbalance_status::failures::{instance_failures, service_failures, service_refusals};
use rustbalance_status::{
    InstanceStatus, PowStatus, ServiceStatus, UploadCounts, VerificationStatus, counted_instance,
};
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stage::Stage;

use super::visits::VisitCounts;

/// The sums over some generations of one address.
#[derive(Clone, Debug, Default)]
pub(crate) struct AddressCounts {
    /// The counters of each local instance. A new instance with the same number is another entry.
    instances: Vec<(Arc<InstanceEntry>, InstanceCounters)>,
    /// The totals of the instances that Turbo has removed.
    removed_instances: InstanceCounters,
    /// Only the totals are set, here and in `verification`.
    pow: PowStatus,
    verification: VerificationStatus,
    uploads: UploadCounts,
}

/// Hydra's swaps of instances at one address. All its generations share the record.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SwapRecord {
    pub(crate) total: u64,
    pub(crate) last_at: Option<SystemTime>,
}

impl AddressCounts {
    /// Adds a generation's totals.
    pub(super) fn add_totals(&mut self, generation: &Service, publisher: &PublisherStatus) {
        for (_, gone) in self.instances.extract_if(.., |(entry, _)| entry.stage() == Stage::Gone) {
            self.removed_instances.add_totals(&gone);
        }
        let (locals, removed) = generation.table.local_and_removed_instances();
        self.removed_instances.add_totals(&removed);
        for local in locals.iter() {
            self.counters_of(&local.entry).add_totals(&local.counters);
        }
        if let Some(pow) = &generation.pow {
            add_pow(&mut self.pow, &pow.status());
        }
        let checks = publisher.verification.as_ref().map_or(0, |check| check.number);
        self.verification.checks_total += checks;
        self.verification.foreign_total += publisher.foreign_total;
        self.verification.looks_total += publisher.partial_checks_total;
        self.uploads.taken_total += publisher.uploads.taken_total;
        self.uploads.refused_total += publisher.uploads.refused_total;
        self.uploads.no_receipt_total += publisher.uploads.no_receipt_total;
        self.uploads.failed_total += publisher.uploads.failed_total;
    }

    /// Adds the circuits and streams that are open at a generation, and the introductions that wait
    /// there.
    pub(super) fn add_gauges(&mut self, generation: &Service) {
        for local in generation.table.local_instances().iter() {
            self.counters_of(&local.entry).add_gauges(&local.counters);
        }
    }

    /// Returns the status of a local instance, with its counts alone.
    pub(crate) fn instance(&self, entry: &Arc<InstanceEntry>) -> InstanceStatus {
        match self.instances.iter().find(|(known, _)| Arc::ptr_eq(known, entry)) {
            Some((_, counters)) => counted_instance(counters),
            None => counted_instance(&InstanceCounters::default()),
        }
    }

    /// Returns the status of proof of work: the state of `current`, with the totals of all
    /// generations.
    pub(crate) fn pow(&self, current: PowStatus) -> PowStatus {
        let mut status = self.pow.clone();
        status.enabled = current.enabled;
        status.suggested_effort = current.suggested_effort;
        status.queue = current.queue;
        status.seed_until = current.seed_until;
        status
    }

    /// Returns the status of the checks of HSDirs, with its totals alone.
    pub(crate) fn verification(&self) -> VerificationStatus {
        self.verification.clone()
    }

    pub(crate) fn uploads(&self) -> UploadCounts {
        self.uploads
    }

    /// Returns the visits to the address, which has this `proxy`. They include those at removed
    /// instances, and those that proof of work has refused while it was on.
    pub(super) fn visits(&self, proxy: &ServiceProxy) -> VisitCounts {
        let counters = self.removed_instances.clone();
        self.instances.iter().for_each(|(_, instance)| counters.add_totals(instance));
        let instances = counted_instance(&counters);
        let mut service = ServiceStatus::default();
        service.answers = proxy.answers();
        service.circuits = proxy.circuits();
        service.pow = Some(self.pow.clone());
        let circuits = &service.circuits;
        let refused_streams = circuits.refused_streams_total
            + circuits.refused_rate_total
            + circuits.refused_banned_total
            + circuits.ended_bytes_total;
        let totals = SeriesCounts::default()
            .plus(SeriesKind::Introductions, counters.introductions_total())
            .plus(SeriesKind::FailedDecryptions, counters.introductions_invalid_total())
            .plus(SeriesKind::Replays, counters.replays_refused_total())
            .plus(SeriesKind::Rendezvous, counters.rendezvous_total())
            .plus(SeriesKind::Failures, instance_failures(&instances) + service_failures(&service))
            .plus(SeriesKind::RefusedStreams, refused_streams)
            .plus(SeriesKind::BytesIn, counters.bytes_in_total())
            .plus(SeriesKind::BytesOut, counters.bytes_out_total());
        VisitCounts {
            served: service.answers.answered_total,
            totals,
            refused: service_refusals(&service),
            rendezvous: counters.rendezvous_times.read().counts,
            last_served_at: service.answers.last_at,
        }
    }

    fn counters_of(&mut self, entry: &Arc<InstanceEntry>) -> &InstanceCounters {
        let known = self.instances.iter().position(|(known, _)| Arc::ptr_eq(known, entry));
        let index = known.unwrap_or_else(|| {
            self.instances.push((Arc::clone(entry), InstanceCounters::default()));
            self.instances.len() - 1
        });
        &self.instances[index].1
    }
}

fn add_pow(sum: &mut PowStatus, more: &PowStatus) {
    sum.verified_total += more.verified_total;
    sum.invalid_total += more.invalid_total;
    sum.replayed_total += more.replayed_total;
    sum.trimmed_total += more.trimmed_total;
    sum.expired_total += more.expired_total;
    sum.dropped_total += more.dropped_total;
}
