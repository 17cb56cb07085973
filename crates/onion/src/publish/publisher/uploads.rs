//! The publisher's methods for rounds. These methods build the rounds, start the uploads that are
//! due, and handle the results. In a cluster the publisher has a `fence`, through which it
//! announces each round to the other nodes first.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::CryptoRng;
use tor_hscrypto::pk::HsBlindId;
use tor_netdir::NetDir;

use super::Publisher;
use super::action::PublisherAction;
use super::announcement::Announcing;
use super::live_periods::SuspectHsDir;
use super::network_view::NetworkView;
use super::now::Now;
use super::round::{Round, RoundError, UploadDone, UploadEnd, next_revision};
use crate::descriptor::spread::{SetLayout, spread};
use crate::descriptor::{self, DescriptorError, short_point_id};
use crate::limits::{ACCEPTED_BY_ALL_SECONDS_MAX, DESCRIPTOR_BYTES_GOOD_MAX};
use crate::publish::hsdir::HeldDescriptor;
use crate::publish::notice::DescriptorNotice;
use crate::status::LiveDescriptor;

impl Publisher {
    pub(super) fn begin_rounds(&mut self, view: &NetworkView, now: Now, rng: &mut dyn CryptoRng) {
        // Checked before `take_due`, so that rounds stay requested while there is no directory.
        let Some(netdir) = &view.netdir else { return };
        for index in self.periods.take_due(now.instant) {
            self.begin_round(index, netdir, now, rng);
        }
    }

    /// Builds a new round for the period at `index` and records it, or records the failure.
    fn begin_round(
        &mut self,
        index: usize,
        netdir: &Arc<NetDir>,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) {
        let clients_before = self.service.clients.descriptor_readers();
        match self.build_round(index, netdir, now, rng) {
            Ok(mut round) => {
                if self.fence.is_some() {
                    round.announcing = Announcing::Waiting(now.instant);
                }
                self.warn_of_size(&round);
                if let Some(observer) = &self.observer {
                    let key = self.periods.live[index].period.blinded_id();
                    observer(DescriptorNotice::Built(*key.as_ref()));
                }
                self.service.table.note_published_points(round.points());
                // When an authorized client is removed, the published introduction points are
                // replaced (*retired*), because that client knows them. If a client was removed
                // during the build, this round's points did not count as published yet. So retire
                // them now.
                self.service.clients.retire_points_if_revoked(clients_before.as_deref());
                self.published.record(round.digests(), now.seconds());
                self.service.own_descriptors.record(round.digests().map(u128::from));
                self.verifier.note_published(now.instant, rng);
                self.periods.note_begun(index, round, now.instant, rng);
                self.unwritten_at = None;
            }
            Err(error) => {
                // Limits how often the error is logged; `repeats` counts the omitted messages.
                if let Some(repeats) = self.build_failures.allow_at(now.instant) {
                    tracing::error!("cannot build a descriptor: {error}{repeats}");
                }
                if matches!(error, RoundError::Revision(_)) {
                    // The revision counter could not be written to disk.
                    self.unwritten_at = Some(now.instant);
                }
                self.periods.note_failed(index, &error, now.instant);
            }
        }
    }

    /// Warns if the `auth-client` lines make a descriptor too large for some clients.
    fn warn_of_size(&self, round: &Round) {
        let bytes = round.status().size_bytes;
        let settings = &self.service.settings;
        if bytes > DESCRIPTOR_BYTES_GOOD_MAX && self.service.is_private() {
            tracing::warn!(
                service = settings.name,
                "the descriptor has {bytes} bytes, and clients with the vanguards add-on refuse \
                 more than 30,000; lower intro_points_max, or remove clients"
            );
        }
    }

    /// Distributes the introduction points over one or more descriptors, and builds those. If a
    /// descriptor is too large, retries with fewer points in each.
    fn build_round(
        &mut self,
        index: usize,
        netdir: &Arc<NetDir>,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Result<Round, RoundError> {
        let instance_points = self.service.table.points_to_publish();
        let params = netdir.params();
        // The protocol features that the descriptor offers, such as congestion control.
        let offer = self.service.table.offer(params);
        // Read the authorized clients after the points. Otherwise a point that came up after a
        // client's removal could be published in a descriptor that this client can decrypt.
        let clients = self.authorized_clients();
        let settings = &self.service.settings;
        let positive = |value: i32| usize::try_from(value).unwrap_or(1).max(1);
        let mut layout = SetLayout {
            replicas: positive(params.hsdir_n_replicas.get()),
            // The number of each replica's HSDirs that clients ask.
            asked: positive(params.hsdir_spread_fetch.get().min(params.hsdir_spread_store.get())),
            points_max: usize::from(settings.intro_points_max),
            may_differ: settings.distinct_descriptors,
        };
        let live = &self.periods.live[index];
        let period = &live.period;
        // An urgent round is published even if its revision counter cannot be written to disk.
        let is_urgent = match &self.fence {
            None => {
                live.is_expiring(now)
                    || live.round.as_ref().is_some_and(|round| self.has_lost_all_points(round))
            }
            // In a cluster, a node that cannot write the counter leaves publishing to another node.
            // The round is urgent only if the last announced descriptor is about to expire.
            Some(fence) => {
                let key = period.blinded_id();
                self.is_counter_expiring(key, fence.announced(*key.as_ref()).counter, now)
            }
        };
        let revision = next_revision(period, &mut self.revisions, netdir, now, is_urgent)?;
        let is_single_onion = self.is_single_onion();
        let terms = descriptor::DescriptorTerms {
            offer: &offer,
            clients: clients.as_deref(),
            is_single_onion,
        };
        loop {
            let point_sets = spread(&instance_points, layout, descriptor::at_same_relay);
            match Round::build(period, point_sets, terms, revision, netdir, now, rng) {
                Err(RoundError::Descriptor(DescriptorError::TooLarge {
                    points, bytes, ..
                })) if points > 1 => {
                    layout.points_max = points - points.div_ceil(4);
                    let fewer = layout.points_max;
                    tracing::warn!(
                        "a descriptor with {points} introduction points is too large ({bytes} \
                         bytes); using at most {fewer} points in each"
                    );
                }
                built => return built,
            }
        }
    }

    /// Returns actions for the uploads that are due, as far as the limit of concurrent uploads
    /// allows.
    pub(super) fn take_uploads(&mut self, now: Instant) -> Vec<PublisherAction> {
        let mut actions = Vec::new();
        if self.has_other_publisher() {
            return actions;
        }
        let periods = &mut self.periods;
        self.queued.replace_outdated(|older| {
            periods.rounds_mut().find_map(|round| round.take_successor(older, now))
        });
        while let Ok(slot) = Arc::clone(&self.upload_slots).try_acquire_owned() {
            let Some(upload) = self.periods.take_upload(now) else { break };
            actions.push(PublisherAction::Upload(self.queued.push(upload), slot));
        }
        actions
    }

    /// Counts and records the result of an upload.
    pub(super) fn note_done(&mut self, done: UploadDone, now: Now, rng: &mut dyn CryptoRng) {
        let counts = &mut self.uploads;
        let count = match &done.end {
            UploadEnd::Accepted => &mut counts.taken_total,
            UploadEnd::Refused(_) => &mut counts.refused_total,
            UploadEnd::NoReceipt(_) => &mut counts.no_receipt_total,
            UploadEnd::Failed => &mut counts.failed_total,
        };
        *count += 1;
        if let Some((key, held)) = done.end.held() {
            self.note_conflict(*key, held, now.seconds());
        }
        if let Some(SuspectHsDir { period, relay }) = self.periods.note_done(done, now, rng) {
            self.verifier.note_suspect(period, relay, now.instant, rng);
        }
    }

    /// Reports to the service which points are in descriptors that the HSDirs have accepted. The
    /// list is empty until each period's descriptor is on all HSDirs that clients use. Once every
    /// round is [`ACCEPTED_BY_ALL_SECONDS_MAX`] old, half of those HSDirs are enough.
    pub(super) fn report_accepted(&self, now: Instant) {
        let status = self.status.borrow();
        let wait_for_all = Duration::from_secs(if self.service.table.is_peer_stopping() {
            crate::limits::ACCEPTED_BY_ALL_IN_STOP_SECONDS_MAX
        } else {
            ACCEPTED_BY_ALL_SECONDS_MAX
        });
        let is_half_enough =
            self.periods.rounds().all(|round| now >= round.built_at + wait_for_all);
        let has_enough_hsdirs = |descriptor: &LiveDescriptor| {
            descriptor.is_with_clients() || (is_half_enough && descriptor.is_accepted())
        };
        let mut point_ids = Vec::new();
        // `obstacle` says why nothing can be published now. `by_another` means that another machine
        // publishes.
        if self.obstacle.is_none()
            && !status.by_another
            && self.periods.publishable().all(|live| live.round.is_some())
            && status.descriptors.iter().all(has_enough_hsdirs)
        {
            let points = self.periods.rounds().flat_map(Round::points);
            point_ids.extend(points.map(|point| short_point_id(point.ipt_sid_key())));
            point_ids.sort_unstable();
            point_ids.dedup();
        }
        self.service.table.set_accepted_points(point_ids);
    }

    /// Records the counter of the descriptor that an HSDir holds instead of ours, so that the next
    /// counter is higher. Logs a descriptor that we did not publish.
    fn note_conflict(&mut self, key: HsBlindId, held: &HeldDescriptor, now_seconds: u64) {
        let Some(counter) = held.revision else { return };
        let is_new = self.revisions.note_seen(key, counter, now_seconds);
        if !is_new || self.published.contains(&held.digest) {
            return;
        }
        let origin = if self.verifier.all_nodes_answer {
            "by other software or by an attacker who has the key"
        } else {
            "perhaps by a node that does not answer"
        };
        match counter {
            u64::MAX => tracing::error!(
                "an HSDir holds a foreign descriptor with the maximum revision counter, and will \
                 refuse this service's descriptors until the time period ends"
            ),
            _ => tracing::warn!(
                "an HSDir holds a descriptor with revision counter {counter}, published {origin}; \
                 the next descriptor gets a higher counter"
            ),
        }
    }
}
