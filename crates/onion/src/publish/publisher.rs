//! The publisher: merges the introduction points of all instances into one descriptor for each
//! *live* time period (one that clients may be using), and keeps that descriptor on every
//! responsible HSDir.
//!
//! The first descriptors are published when every instance has a point, or 5 s after the first
//! point. Until then the service is *starting*. It is *publishing* until half of every period's
//! HSDirs have a descriptor, and then *ready*. A service that was ready is *degraded* while it has
//! a problem, such as no point, no directory or a wrong clock.
//!
//! A round builds a descriptor for one live period and uploads it to every HSDir of the period. If
//! the points do not fit into one descriptor, the round builds several (`descriptor::spread`). When
//! points have changed, all periods get a round. Such changes are collected for a second.
//! [`pacing`] limits the rate of these rounds, with a separate allowance for the loss of an
//! instance. A single period gets a round when
//! * the period begins, or its HSDir set changes with the directory,
//! * the seed or the effort of its proof-of-work puzzle changes,
//! * its published descriptor is one to two hours old, at a random time (`timetable`),
//! * an HSDir has refused its descriptor. The HSDir may hold a higher revision counter, so the
//!   publisher downloads that HSDir's descriptor, and uses a higher counter in the next round. The
//!   wait before that round doubles with each refusal, because there may be another cause.
//!
//! Several processes or cluster nodes may have a publisher for the same address. Only the one with
//! the *publish permit* (`Service::permit`) uploads.
//!
//! All cores have a period's subcredential before the period's first descriptor is uploaded, and
//! keep it until the period's last descriptor has expired.
//!
//! Runs on the control core. The loop (`event_loop`) waits for one event and passes it to `apply`,
//! with the time, the state of Tor's network and an rng; `apply` is synchronous and returns the
//! actions to carry out. No other part of the publisher reads a clock or builds a circuit, so a
//! test can drive days of publishing by events.

mod action;
mod announcement;
mod cluster_rounds;
mod event_loop;
mod hsdir_checks;
mod keys;
mod live_periods;
pub(crate) mod network_view;
mod now;
pub(crate) mod pacing;
mod partition_probe;
mod probe_request;
mod protections;
mod puzzles;
mod queued_upload;
mod round;
mod timetable;
pub(crate) mod tor_access;
mod uploads;
mod verifier;

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::CryptoRng;
use rustbalance_runtime::CoreId;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::repeats::Repeats;
use rustbalance_vault::ServiceKeys;
use tokio::sync::{Semaphore, watch};

use self::action::PublisherAction;
use self::announcement::AnnouncementDone;
use self::live_periods::Periods;
use self::network_view::{NetworkView, format_skew};
use self::now::Now;
use self::partition_probe::PartitionProbe;
use self::probe_request::ProbeResult;
use self::protections::StatedProtections;
use self::queued_upload::QueuedUploads;
use self::round::{Round, UploadDone};
use self::timetable::Urgency;
use self::verifier::{HsdirAnswer, Verifier};
use super::fence::Fence;
use super::history::DescriptorHistory;
use super::notice::UploadObserver;
use super::revision::Revisions;
use crate::admission::pow::PowControl;
use crate::limits;
use crate::service::Service;
use crate::service::permit::Reason;
use crate::status::{PublisherStatus, ServiceState, UploadCounts};

/// Publishes the descriptors of one service.
pub struct Publisher {
    service: Arc<Service>,
    /// Set in a cluster: coordinates uploads with the other machines that have the key.
    fence: Option<Arc<dyn Fence>>,
    /// Notified of each upload.
    observer: Option<UploadObserver>,
    /// Provides circuits of another Tor stack while the first stack has no guard.
    spare_pool: Option<SparePool>,
    /// The service's keys; the vault may replace them.
    keys: watch::Receiver<Arc<ServiceKeys>>,
    /// The time and text of the last warning about the keys.
    keys_warning: Option<(Instant, String)>,
    /// The revision counters of the descriptors, which are also kept on disk.
    revisions: Revisions,
    /// The live time periods, each with its latest round.
    periods: Periods,
    /// Seeds and effort, if the service has proof of work.
    pow: PowControl,
    /// When the puzzle's seed changes. Set only if this node has no proof of work itself, but
    /// publishes the puzzle for other nodes.
    seed_ends_at: Option<Instant>,
    /// Which of three *protections* were on when the points last changed: proof of work, client
    /// authorization and single onion mode. Kept to detect a change of them.
    protections: Option<StatedProtections>,
    /// When the first point came up.
    first_point_at: Option<Instant>,
    /// Whether the service has been ready at any time since the start.
    was_ready: bool,
    /// Why nothing can be published now, if there is a reason.
    obstacle: Option<String>,
    /// Limits how often a failure to build a round is logged.
    build_failures: Repeats,
    /// When writing a revision counter to disk last failed; cleared when a round is built.
    unwritten_at: Option<Instant>,
    warned_of_clock: bool,
    /// Bounds uploads that run at the same time.
    upload_slots: Arc<Semaphore>,
    /// The uploads that wait for the rate limit on new circuits.
    queued: QueuedUploads,
    /// The digests of the descriptors that were published.
    published: DescriptorHistory,
    /// Checks which descriptors the HSDirs hold, and raises the alarm about a stolen key.
    verifier: Verifier,
    /// Checks whether clients get through, while other nodes do not answer.
    partition_probe: PartitionProbe,
    /// Set while only standby nodes could be published. From this time on, the publisher no longer
    /// waits for the cluster's selection, and lists the standby nodes.
    standbys_listed_from: Option<Instant>,
    /// Bounds the downloads from HSDirs that run at the same time.
    download_slots: Arc<Semaphore>,
    uploads: UploadCounts,
    status: watch::Sender<PublisherStatus>,
}

enum PublisherEvent {
    /// The introduction points have changed.
    Points,
    /// Tor's directory has changed.
    Directory,
    /// The service's keys have changed.
    Keys,
    /// The cluster has accepted or refused the announcement of a round.
    Announced(AnnouncementDone),
    /// An upload has ended.
    UploadEnded(UploadDone),
    /// An HSDir has answered the verifier.
    Answer(HsdirAnswer),
    /// A request of the partition probe has ended.
    ProbeResult(ProbeResult),
    /// A timer has fired, the operator has requested a check, or the permit has changed.
    Tick,
}

/// Returns a circuit pool of another Tor stack, with the pool's core, while the first stack has no
/// guard. Only that core may use the pool: a new link gets the source address of the calling core.
type SparePool = Arc<dyn Fn() -> Option<(CoreId, CircuitPool)> + Send + Sync>;

/// A publisher's ties to the rest of the process.
#[derive(Default)]
pub struct PublisherOptions {
    /// Must approve each upload, if other machines have the same key.
    pub fence: Option<Arc<dyn Fence>>,
    /// Is notified when an upload begins and when it ends.
    pub observer: Option<UploadObserver>,
    /// While this returns a pool, requests to HSDirs use that pool, on its core.
    pub spare_pool: Option<SparePool>,
    /// Whether the key may have been used elsewhere before. HSDirs may then hold descriptors that
    /// this publisher does not know. Such a descriptor raises the alarm about a stolen key only if
    /// its revision counter is at least as high as ours.
    pub has_unknown_history: bool,
}

impl Publisher {
    /// Creates a publisher and a receiver of its status. Call on the control core.
    pub fn new(
        service: Arc<Service>,
        keys: watch::Receiver<Arc<ServiceKeys>>,
        revisions: Revisions,
        options: PublisherOptions,
    ) -> (Publisher, watch::Receiver<PublisherStatus>) {
        let PublisherOptions { fence, observer, spare_pool, has_unknown_history } = options;
        let (status, reader) = watch::channel(PublisherStatus::default());
        let settings = &service.settings;
        let mut verifier = Verifier::new(settings.verify_interval, settings.theft_check_interval);
        verifier.has_unknown_history = has_unknown_history;
        let publisher = Publisher {
            periods: Periods::new(settings.master_addresses.clone()),
            pow: PowControl::new(&settings.name, revisions.pow_path(), revisions.mask),
            seed_ends_at: None,
            protections: None,
            service,
            fence,
            observer,
            spare_pool,
            keys,
            keys_warning: None,
            published: DescriptorHistory::load(&revisions.published_path()).masked(revisions.mask),
            revisions,
            first_point_at: None,
            was_ready: false,
            obstacle: None,
            build_failures: Repeats::new(),
            unwritten_at: None,
            warned_of_clock: false,
            upload_slots: Arc::new(Semaphore::new(limits::UPLOADS_AT_ONCE_MAX)),
            queued: QueuedUploads::default(),
            verifier,
            partition_probe: PartitionProbe::default(),
            standbys_listed_from: None,
            download_slots: Arc::new(Semaphore::new(limits::QUESTIONS_AT_ONCE_MAX)),
            uploads: UploadCounts::default(),
            status,
        };
        (publisher, reader)
    }

    /// Warn once each time that the clock becomes wrong.
    fn warn_of_clock_skew(&mut self, view: &NetworkView) {
        let is_off = |skew: &i64| skew.unsigned_abs() >= limits::CLOCK_SKEW_WARN_MS;
        let large_skew = view.clock_skew_ms.filter(is_off);
        if let Some(skew) = large_skew
            && !self.warned_of_clock
        {
            let off = format_skew(skew);
            tracing::warn!(
                "relays report that this machine's clock is {off}; set it, preferably by NTP"
            );
        }
        self.warned_of_clock = large_skew.is_some();
    }

    /// The next time at which something is due without an event, if any.
    fn next_due(&self, now: Instant, view: &NetworkView) -> Option<Instant> {
        // While there is an obstacle, a due round sets no timer: an event signals the obstacle's
        // end.
        let is_unobstructed = self.obstacle.is_none();
        let may_upload = self.upload_slots.available_permits() > 0 && !self.has_other_publisher();
        let first_wait = Duration::from_millis(limits::FIRST_PUBLISH_WAIT_MS);
        let first_wait_ends =
            self.first_point_at.filter(|_| !self.periods.has_published()).map(|at| at + first_wait);
        let times = [
            self.periods.next_round().filter(|_| is_unobstructed),
            self.periods.next_attempt().filter(|_| may_upload),
            self.periods.republish_at(),
            self.pow.poll_at,
            self.seed_ends_at,
            first_wait_ends.filter(|at| *at > now),
            self.standbys_listed_from.filter(|at| *at > now),
            self.verifier.next_check().filter(|_| self.can_verify(view)),
            self.partition_probe.next_due().filter(|_| view.netdir.is_some()),
        ];
        times.into_iter().flatten().min()
    }

    /// Applies one event, and returns the actions to carry out.
    fn apply(
        &mut self,
        event: PublisherEvent,
        now: Now,
        view: &NetworkView,
        rng: &mut dyn CryptoRng,
    ) -> Vec<PublisherAction> {
        let instant = now.instant;
        match event {
            PublisherEvent::Points => self.note_points(instant),
            PublisherEvent::Directory => self.note_directory(view, instant),
            PublisherEvent::Keys => self.note_keys(instant),
            PublisherEvent::Announced(done) => self.note_announced(&done, now),
            PublisherEvent::UploadEnded(done) => self.note_done(done, now, rng),
            PublisherEvent::Answer(answer) => self.note_answer(answer, now, rng),
            PublisherEvent::ProbeResult(result) => self.note_probe_result(result, now, rng),
            PublisherEvent::Tick => {}
        }
        self.periods.poll(now);
        self.update_permit(view, instant);
        self.import_announcements(now);
        if self.periods.drop_expired_subcredentials(instant) {
            self.share_subcredentials();
        }
        self.follow_puzzles(now);
        self.warn_of_clock_skew(view);
        self.follow_standbys(instant);
        let obstacle = self.find_obstacle(view, instant);
        if obstacle.is_none() {
            self.begin_rounds(view, now, rng);
        }
        self.note_obstacle(obstacle.or_else(|| self.service.permit.why_not()));
        let mut actions = self.take_announcements(instant);
        actions.extend(self.take_uploads(instant));
        actions.extend(self.take_questions(view, now, rng));
        actions.extend(self.poll_partition_probe(view, now, rng));
        self.update_status(view, now);
        self.report_accepted(instant);
        actions
    }

    /// Whether the publish permit is with another process, another node, or a newer generation of
    /// the service.
    fn has_other_publisher(&self) -> bool {
        self.service.permit.is_elsewhere()
    }

    /// Withholds or releases the publish permit for the causes that the publisher detects itself: a
    /// fast clock, no directory, no keys, or a refusal by the cluster.
    ///
    /// If the permit has returned from another publisher, also reloads the revision counters, which
    /// that publisher may have raised, and requests new rounds.
    fn update_permit(&mut self, view: &NetworkView, now: Instant) {
        let permit = &self.service.permit;
        permit.set_reason(Reason::Clock, view.fast_clock_message());
        let offline = view.netdir.is_none();
        permit.set_reason(
            Reason::Offline,
            offline.then(|| view.with_cause("no timely Tor directory")),
        );
        let missing =
            self.periods.missing_credentials().filter(|_| self.periods.lacks_all_credentials());
        permit.set_reason(Reason::NoKeys, missing.map(ToString::to_string));
        let refusal = self.periods.rounds().find_map(|round| round.why_announcement_refused(now));
        permit.set_reason(Reason::Fenced, refusal);
        let is_unpublished = permit.is_unpublished();
        if permit.take_returned() {
            if let Err(error) = self.revisions.reload() {
                tracing::warn!("{error}");
            }
            self.published.reload();
            if self.fence.is_none() {
                // The previous publisher was another process, whose points may have closed when it
                // exited.
                self.periods.request_rounds(Urgency::Unpaced, now);
            } else if self.give_up_replaced_rounds() || is_unpublished {
                // In a cluster, publish at once in two cases. First, a period's latest round is not
                // this node's, and the node that published it may have died. Second, the HSDirs
                // show that no node publishes (`is_unpublished`).
                self.periods.request_rounds(Urgency::Takeover, now);
            }
        }
    }

    /// Updates the live periods and their HSDirs after Tor's directory has changed. All cores have
    /// the new subcredentials when this returns.
    fn note_directory(&mut self, view: &NetworkView, now: Instant) {
        let Some(netdir) = &view.netdir else { return };
        let keys = Arc::clone(&self.keys.borrow());
        match self.periods.follow_directory(netdir, &keys, now) {
            Ok(true) => self.share_subcredentials(),
            Ok(false) => {}
            Err(error) => tracing::warn!("cannot derive a time period's keys: {error}"),
        }
    }

    /// Put the subcredentials of all live and recent periods on all cores.
    fn share_subcredentials(&self) {
        self.service.subcredentials.set(self.periods.subcredentials());
    }

    /// Requests rounds after a change of the points. The more the change affects clients, the
    /// sooner the rounds begin.
    fn note_points(&mut self, now: Instant) {
        if !self.service.table.has_points() {
            return;
        }
        self.first_point_at.get_or_insert(now);
        self.partition_probe.note_change(now);
        let have_clients_changed = self.service.clients.take_change();
        let have_protections_changed = self.take_protections_change();
        let urgency = if self.periods.rounds().any(|round| self.has_lost_all_points(round)) {
            // All published points are gone, so clients cannot connect.
            Urgency::Unpaced
        } else if self.periods.rounds().any(|round| self.has_lost_an_instance(round)) {
            Urgency::InstanceLost
        } else if have_clients_changed || have_protections_changed || self.is_effort_suggested() {
            // While descriptors suggest a proof-of-work effort, a node may have replaced its points
            // because of a flood.
            Urgency::AccessChange
        } else {
            Urgency::Paced
        };
        self.periods.request_rounds(urgency, now);
    }

    /// Whether all points that `round` has published are gone.
    fn has_lost_all_points(&self, round: &Round) -> bool {
        let instance_points = self.service.table.instance_points();
        !instance_points.iter().any(|entry| entry.points.iter().any(|point| round.contains(point)))
    }

    /// Whether an instance whose points `round` has published now has no point, or is to be left
    /// out of the next round.
    fn has_lost_an_instance(&self, round: &Round) -> bool {
        let instance_points = self.service.table.instance_points();
        let mut instances = round.instances();
        instances.any(|instance| {
            let entry = instance_points.iter().find(|entry| entry.instance == instance);
            entry.is_none_or(|entry| entry.share == 0 || entry.points.is_empty())
        })
    }

    /// Why no round can begin now, in words for the operator.
    fn find_obstacle(&self, view: &NetworkView, now: Instant) -> Option<String> {
        let permit = &self.service.permit;
        let permit_obstacle = permit.why_no_round();
        // If another node publishes (`NotDrawn`), the lack of points is the more useful reason.
        if permit_obstacle.is_some()
            && (self.service.table.has_points() || !permit.is_withheld(Reason::NotDrawn))
        {
            return permit_obstacle;
        }
        if !self.service.table.has_points() {
            return Some(view.with_cause("no introduction point is up"));
        }
        if self.standbys_listed_from.is_some_and(|at| now < at) {
            return Some("no published node can serve: waiting for a replacement".to_owned());
        }
        let has_waited = self.first_point_at.is_some_and(|first| {
            now.saturating_duration_since(first)
                >= Duration::from_millis(limits::FIRST_PUBLISH_WAIT_MS)
        });
        if !self.periods.has_published()
            && !has_waited
            && !self.service.table.has_points_everywhere()
        {
            return Some("waiting for every instance's first introduction point".to_owned());
        }
        None
    }

    /// Records why nothing can be published, and logs when that reason changes.
    fn note_obstacle(&mut self, obstacle: Option<String>) {
        match &obstacle {
            new if *new == self.obstacle => {}
            Some(why) => tracing::debug!("nothing is published: {why}"),
            None => tracing::debug!("nothing is in the way of publishing any more"),
        }
        self.obstacle = obstacle;
    }

    /// Whether the status should report failed uploads. Once the service has been ready, a round
    /// counts only if most of its uploads have failed. A few failures are normal on the public
    /// network. They do little harm to such a service, because the HSDirs still have its previous
    /// descriptors.
    fn have_uploads_failed(&self) -> bool {
        let has_failed =
            if self.was_ready { Round::has_mostly_failed } else { Round::has_failures };
        self.periods.rounds().any(has_failed)
    }

    /// Returns the state that follows from this publisher's own rounds, and the reason if that
    /// state is not `Ready`. `is_published` says whether half of every period's HSDirs have the
    /// latest descriptor.
    fn own_state(&self, is_published: bool, view: &NetworkView) -> (ServiceState, Option<String>) {
        // Another node is the publisher, and is about to announce its first descriptors, or those
        // of a new time period.
        if self.was_ready && self.defers_to_other_node() {
            return (ServiceState::Ready, None);
        }
        // A service that was ready once is degraded by a problem, and does not start over.
        let degraded_or = |state| if self.was_ready { ServiceState::Degraded } else { state };
        if let Some(problem) = self.obstacle.clone().or_else(|| self.periods.build_error()) {
            return (degraded_or(ServiceState::Starting), Some(problem));
        }
        if is_published && view.is_refused_circuits {
            let why = "a guard refuses circuits: requests are slowed, so clients wait longer";
            (ServiceState::Degraded, Some(why.to_owned()))
        } else if is_published {
            (ServiceState::Ready, None)
        } else if !self.periods.has_published() {
            (ServiceState::Starting, Some("about to publish".to_owned()))
        } else if self.have_uploads_failed() {
            let why = "HSDirs did not take the descriptor yet; trying again";
            (degraded_or(ServiceState::Publishing), Some(why.to_owned()))
        } else if self.was_ready {
            // During a new round, the HSDirs still have the old descriptors.
            (ServiceState::Ready, None)
        } else {
            (ServiceState::Publishing, None)
        }
    }

    /// Computes the status, and sends it to the receivers if it has changed.
    fn update_status(&mut self, view: &NetworkView, now: Now) {
        let by_another = self.is_published_by_another();
        // If another node publishes, it has replaced the descriptors of this node.
        let descriptors = if by_another { Vec::new() } else { self.periods.status() };
        let is_published = !descriptors.is_empty()
            && descriptors
                .iter()
                .all(|round| round.hsdirs_total > 0 && round.hsdirs_ok * 2 >= round.hsdirs_total);
        self.was_ready |= is_published || by_another;
        let (mut state, mut reason) = if by_another {
            (ServiceState::Ready, None)
        } else {
            self.own_state(is_published, view)
        };
        let alarm = self.verifier.alarm();
        if alarm.is_some() && state == ServiceState::Ready {
            state = ServiceState::Degraded;
            reason.clone_from(&alarm);
        }
        let keys = self.check_keys(now);
        // A problem of the keys degrades a ready service. A service that is not ready keeps its
        // state and its reason, such as a wait for HSDirs, unless no time period has credentials.
        let is_ready = state == ServiceState::Ready;
        let is_degraded_by_keys =
            keys.reason.is_some() && (is_ready || self.periods.lacks_all_credentials());
        if is_degraded_by_keys {
            state = ServiceState::Degraded;
            reason.clone_from(&keys.reason);
        }
        let status = PublisherStatus {
            state,
            reason,
            is_degraded_by_keys,
            is_up: self.was_ready,
            by_another,
            stands_by: self.stands_by(),
            keys,
            lacks_a_period: self.periods.missing_credentials().is_some(),
            live: self.periods.window(),
            live_keys: self.periods.blinded_keys(),
            descriptors,
            clock_skew_ms: view.clock_skew_ms,
            verification: self.verifier.last_full_check.clone(),
            alarm,
            foreign_total: self.verifier.foreign_total,
            partial_checks_total: self.verifier.partial_checks,
            partial_check_at: self.verifier.partial_check_ended_at.clone(),
            uploads: self.uploads,
            republish_at: self.periods.republish_at(),
            unwritten_at: self.unwritten_at,
        };
        self.status.send_if_modified(|old| std::mem::replace(old, status) != *old);
    }
}

#[cfg(test)]
mod tests;
