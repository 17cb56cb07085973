//! The publisher's state for each *live* time period, that is, each period for which the service
//! publishes descriptors now.
//!
//! A live period has keys, HSDirs, its last round and a timetable for the next round. A round needs
//! the period's *credentials*, the keys that sign its descriptors. After a period has ended, its
//! subcredential is kept, because the data cores need it for clients that still have an old
//! descriptor.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::CryptoRng;
use rustbalance_vault::{NoCredentials, OnionAddress, ServiceKeys, Window};
use tor_hscrypto::Subcredential;
use tor_hscrypto::pk::HsBlindId;
use tor_hscrypto::time::TimePeriod;
use tor_netdir::NetDir;

use super::now::Now;
use super::round::{DueUpload, FollowUp, Round, RoundError, UploadDone};
use super::timetable::{Timetable, Urgency};
use crate::descriptor::hash_ring::live_rings;
use crate::descriptor::period::{Period, PeriodError};
use crate::status::LiveDescriptor;
use crate::{frontend, limits};

pub(super) struct LivePeriod {
    pub(super) period: Period,
    /// The period's last round: its descriptors and their uploads.
    pub(super) round: Option<Round>,
    timetable: Timetable,
    /// Why the last round could not be built, if it could not.
    build_error: Option<String>,
    /// Whether the hash ring has an HSDir that the last round does not upload to.
    has_new_hsdirs: bool,
}

impl LivePeriod {
    pub(super) fn request_round(&mut self, urgency: Urgency, now: Instant) {
        self.timetable.request_round(urgency, now);
    }

    fn can_publish(&self) -> bool {
        self.period.keys.credentials.is_ok()
    }

    /// Whether the last descriptor is about to expire at the HSDirs, or none was published.
    pub(super) fn is_expiring(&self, now: Now) -> bool {
        let age_max = Duration::from_secs(limits::REPUBLISH_SECONDS_MAX);
        self.round.as_ref().is_none_or(|round| round.age(now.wall) > age_max)
    }
}

/// All live periods, and the subcredentials of ended periods.
#[derive(Default)]
pub(super) struct Periods {
    pub(super) live: Vec<LivePeriod>,
    /// The live period that clients use, according to the last directory.
    current: Option<TimePeriod>,
    /// Subcredentials of ended periods, and when each can be dropped.
    old_subcredentials: Vec<(Subcredential, Instant)>,
    /// The addresses under which a frontend publishes the service's points.
    pub(super) masters: Vec<OnionAddress>,
}

/// An HSDir that refused a descriptor, perhaps because it holds a higher revision counter.
pub(super) struct SuspectHsDir {
    pub(super) period: u64,
    /// The relay's identity, as in [`crate::status::Position`].
    pub(super) relay: String,
}

impl Periods {
    pub(super) fn new(masters: Vec<OnionAddress>) -> Periods {
        Periods { masters, ..Periods::default() }
    }

    /// Applies a new Tor directory: derives the keys of new periods, and requests rounds for new
    /// periods and for periods whose HSDirs have changed. Returns whether the subcredentials have
    /// changed. If so, the caller must pass them to all data cores before a round begins.
    pub(super) fn follow_directory(
        &mut self,
        netdir: &Arc<NetDir>,
        keys: &ServiceKeys,
        now: Instant,
    ) -> Result<bool, PeriodError> {
        let mut changed = self.update_periods(netdir, keys, now)?;
        let current = netdir.hs_time_period();
        changed |= self.current.replace(current) != Some(current);
        // Only a period with a new HSDir needs a round.
        for live in &mut self.live {
            live.has_new_hsdirs =
                live.round.as_ref().is_some_and(|round| !round.covers_hsdirs(&live.period, netdir));
            if live.has_new_hsdirs {
                live.timetable.request_round(Urgency::Paced, now);
            }
        }
        Ok(changed)
    }

    /// Adds the periods that have become live, and removes those that have ended. Returns whether
    /// any period was added or removed.
    fn update_periods(
        &mut self,
        netdir: &Arc<NetDir>,
        keys: &ServiceKeys,
        now: Instant,
    ) -> Result<bool, PeriodError> {
        let mut changed = false;
        let mut live = Vec::new();
        for ring in live_rings(netdir) {
            let is_same_period =
                |known: &LivePeriod| known.period.time_period() == ring.time_period();
            match self.live.iter().position(is_same_period) {
                Some(index) => {
                    let mut known = self.live.swap_remove(index);
                    if known.period.ring != ring {
                        known.period.ring = ring;
                        known.timetable.request_round(Urgency::Paced, now);
                    }
                    live.push(known);
                }
                None => {
                    changed = true;
                    let period = Period::derive(keys, ring)?;
                    let timetable = Timetable::new(now);
                    live.push(LivePeriod {
                        period,
                        round: None,
                        timetable,
                        build_error: None,
                        has_new_hsdirs: false,
                    });
                }
            }
        }
        let lifetime = Duration::from_secs(u64::from(limits::DESCRIPTOR_LIFETIME_MINUTES) * 60);
        for ended in std::mem::replace(&mut self.live, live) {
            changed = true;
            self.old_subcredentials.push((ended.period.keys.public.subcredential, now + lifetime));
        }
        Ok(changed)
    }

    /// Takes the credentials of every live period from the service's new `keys`, and requests
    /// rounds for the periods that had none.
    pub(super) fn renew_credentials(&mut self, keys: &ServiceKeys, now: Instant) {
        for live in &mut self.live {
            let could_publish = live.can_publish();
            // `leaves_live` means that the keys are locked, but that live periods may keep the
            // credentials which they already have.
            if could_publish && keys.leaves_live() {
                continue;
            }
            let period_keys = &mut live.period.keys;
            period_keys.credentials = keys.period(period_keys.public.clone());
            if !could_publish && live.can_publish() {
                live.build_error = None;
                live.timetable.request_round(Urgency::Paced, now);
            }
        }
    }

    /// Returns the range of the two live periods; `None` if no period is known yet.
    pub(super) fn window(&self) -> Option<Window> {
        let periods = self.live.iter().map(|live| live.period.time_period());
        Window::starting(periods.min_by_key(|period| period.interval_num())?, 1)
    }

    /// Returns the live period that clients use; `None` if no period is known yet.
    pub(super) fn current(&self) -> Option<&LivePeriod> {
        self.live.iter().find(|live| Some(live.period.time_period()) == self.current)
    }

    /// Returns the live periods that have credentials.
    pub(super) fn publishable(&self) -> impl Iterator<Item = &LivePeriod> {
        self.live.iter().filter(|live| live.can_publish())
    }

    /// Returns the blinded keys of the live periods.
    pub(super) fn blinded_keys(&self) -> Vec<[u8; 32]> {
        self.live.iter().map(|live| *live.period.blinded_id().as_ref()).collect()
    }

    /// Why a live period has no credentials, if one has none.
    pub(super) fn missing_credentials(&self) -> Option<&NoCredentials> {
        self.live.iter().find_map(|live| live.period.keys.credentials.as_ref().err())
    }

    /// Whether there are live periods, and credentials for none of them.
    pub(super) fn lacks_all_credentials(&self) -> bool {
        !self.live.is_empty() && !self.live.iter().any(LivePeriod::can_publish)
    }

    /// Drops the subcredentials of ended periods whose descriptors have expired everywhere. Returns
    /// whether it dropped any.
    pub(super) fn drop_expired_subcredentials(&mut self, now: Instant) -> bool {
        let before = self.old_subcredentials.len();
        self.old_subcredentials.retain(|(_, until)| *until > now);
        self.old_subcredentials.len() != before
    }

    pub(super) fn subcredentials(&self) -> Vec<Subcredential> {
        let live = self.live.iter().map(|live| live.period.keys.public.subcredential);
        let old = self.old_subcredentials.iter().map(|(subcredential, _)| *subcredential);
        let of_masters = self.current.map(|now| frontend::subcredentials(&self.masters, now));
        live.chain(old).chain(of_masters.into_iter().flatten()).collect()
    }

    pub(super) fn rounds(&self) -> impl Iterator<Item = &Round> {
        self.live.iter().filter_map(|live| live.round.as_ref())
    }

    pub(super) fn rounds_mut(&mut self) -> impl Iterator<Item = &mut Round> {
        self.live.iter_mut().filter_map(|live| live.round.as_mut())
    }

    /// Returns the status of the last round of each period.
    pub(super) fn status(&self) -> Vec<LiveDescriptor> {
        let period_status = |live: &LivePeriod| {
            let timetable = &live.timetable;
            let next = timetable.next_round().into_iter().chain(timetable.republish_at()).min();
            live.round.as_ref().map(|round| round.status_with_next_round(next))
        };
        self.live.iter().filter_map(period_status).collect()
    }

    pub(super) fn has_published(&self) -> bool {
        self.rounds().next().is_some()
    }

    /// Whether a period's HSDirs have changed, and the round for the new HSDirs is about to begin.
    pub(super) fn awaits_round_for_new_hsdirs(&self) -> bool {
        self.publishable().any(|live| live.has_new_hsdirs && live.build_error.is_none())
    }

    /// Requests a round for every live period.
    pub(super) fn request_rounds(&mut self, urgency: Urgency, now: Instant) {
        self.live.iter_mut().for_each(|live| live.timetable.request_round(urgency, now));
    }

    /// Requests a round for the period with this blinded key, if it is live.
    pub(super) fn request_round_for_key(&mut self, key: HsBlindId, now: Instant) {
        let is_match = |live: &&mut LivePeriod| live.period.blinded_id() == key;
        if let Some(live) = self.live.iter_mut().find(is_match) {
            live.timetable.request_round(Urgency::Paced, now);
        }
    }

    /// Requests rounds for the periods whose descriptors are due for replacement. Also checks the
    /// wall clock, because the timetable's monotonic clock stops while the machine is suspended,
    /// and descriptors expire meanwhile.
    pub(super) fn poll(&mut self, now: Now) {
        for live in &mut self.live {
            live.timetable.poll(now.instant);
            if live.round.is_some() && live.is_expiring(now) {
                live.timetable.request_round(Urgency::Paced, now.instant);
            }
        }
    }

    /// Returns when the next requested round may begin. Periods without credentials are skipped.
    pub(super) fn next_round(&self) -> Option<Instant> {
        self.publishable().filter_map(|live| live.timetable.next_round()).min()
    }

    /// Returns the earliest time at which a published descriptor is due for replacement.
    pub(super) fn republish_at(&self) -> Option<Instant> {
        self.live.iter().filter_map(|live| live.timetable.republish_at()).min()
    }

    /// Returns the earliest time at which an upload is due, or a round is to be announced to the
    /// other machines of the cluster.
    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.rounds().filter_map(Round::next_attempt).min()
    }

    /// Returns the indexes of the periods whose requested rounds begin now, and clears the
    /// requests.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<usize> {
        let due = |(index, live): (usize, &mut LivePeriod)| {
            (live.can_publish() && live.timetable.take_due(now)).then_some(index)
        };
        self.live.iter_mut().enumerate().filter_map(due).collect()
    }

    /// Records the new round of the period at `index`, and schedules the period's next round so
    /// that it does not coincide with a round of another period.
    pub(super) fn note_begun(
        &mut self,
        index: usize,
        round: Round,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) {
        let others = self.live.iter().enumerate().filter(|(other, _)| *other != index);
        let other_republish_times: Vec<Instant> =
            others.filter_map(|(_, live)| live.timetable.republish_at()).collect();
        let live = &mut self.live[index];
        let was_refused = live.round.as_ref().is_some_and(|round| round.was_refused);
        live.timetable.note_begun(was_refused, &other_republish_times, now, rng);
        live.round = Some(round);
        live.build_error = None;
        live.has_new_hsdirs = false;
    }

    /// Records that the round of the period at `index` could not be built, and schedules a retry.
    pub(super) fn note_failed(&mut self, index: usize, error: &RoundError, now: Instant) {
        let live = &mut self.live[index];
        live.build_error = Some(error.to_string());
        live.timetable.note_failed(now);
    }

    /// Why the last round of a period could not be built, if one could not.
    pub(super) fn build_error(&self) -> Option<String> {
        self.live.iter().find_map(|live| live.build_error.clone())
    }

    /// Returns the next upload that is due, and marks it as running.
    pub(super) fn take_upload(&mut self, now: Instant) -> Option<DueUpload> {
        self.rounds_mut().find_map(|round| round.take_due(now))
    }

    /// Records the result of an upload. If the HSDir has refused the descriptor, brings the
    /// period's next round forward, and returns that HSDir so that it is checked later. The result
    /// of an older round's upload is ignored.
    pub(super) fn note_done(
        &mut self,
        done: UploadDone,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Option<SuspectHsDir> {
        let is_match = |live: &&mut LivePeriod| {
            live.round.as_ref().is_some_and(|round| round.has_upload(done.id))
        };
        let live = self.live.iter_mut().find(is_match)?;
        let round = live.round.as_mut()?;
        let period = round.period;
        let follow_up = round.note_done(done, now, rng);
        let FollowUp::HigherCounter { is_first_refusal, relay } = follow_up else {
            return None;
        };
        if is_first_refusal {
            live.timetable.note_refused(now.instant);
        }
        Some(SuspectHsDir { period, relay })
    }
}
