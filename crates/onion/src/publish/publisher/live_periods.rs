//! The live time periods, each with its keys, HSDirs, last round and timetable; and the
//! subcredentials of ended periods that the cores still need. A period is *live* while the service
//! publishes descriptors for it. The publisher owns this state, and requests rounds with the `want`
//! methods; `Urgency::Paced` means at the normal rate.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::CryptoRng;
use rustbalance_vault::{NoCredentials, ServiceKeys, Window};
use tor_hscrypto::Subcredential;
use tor_hscrypto::pk::HsBlindId;
use tor_netdir::NetDir;

use super::now::Now;
use super::round::{DueUpload, FollowUp, Round, RoundError, UploadDone};
use super::timetable::{Timetable, Urgency};
use crate::descriptor::hash_ring::live_rings;
use crate::descriptor::period::{Period, PeriodError};
use crate::limits;
use crate::status::DescriptorStatus;

pub(super) struct LivePeriod {
    pub(super) period: Period,
    /// The period's last round: its descriptors and their uploads.
    pub(super) round: Option<Round>,
    timetable: Timetable,
    /// Why the last round could not be built, if it could not.
    failed: Option<String>,
    /// Whether the hash ring has an HSDir that the last round does not upload to.
    has_new_hsdirs: bool,
}

impl LivePeriod {
    pub(super) fn want(&mut self, urgency: Urgency, now: Instant) {
        self.timetable.want(urgency, now);
    }

    pub(super) fn can_publish(&self) -> bool {
        self.period.keys.credentials.is_ok()
    }

    /// Whether the last descriptor is about to expire at the HSDirs, or none was published.
    fn is_expiring(&self, now: Now) -> bool {
        let longest = Duration::from_secs(limits::REPUBLISH_SECONDS_MAX);
        self.round.as_ref().is_none_or(|round| round.age(now.wall) > longest)
    }
}

/// All live periods, and the subcredentials of ended periods.
#[derive(Default)]
pub(super) struct Periods {
    pub(super) live: Vec<LivePeriod>,
    /// Subcredentials of ended periods, and when each can be dropped.
    retired: Vec<(Subcredential, Instant)>,
}

/// An HSDir that refused a descriptor, perhaps because it holds a higher revision counter.
pub(super) struct SuspectHsDir {
    pub(super) period: u64,
    /// The relay's identity, as in [`crate::status::Position`].
    pub(super) relay: String,
}

impl Periods {
    /// Applies a new directory: derives the keys of new periods, and requests rounds for new
    /// periods and for periods whose HSDirs have changed. Returns whether the subcredentials have
    /// changed: all cores must have them before a round begins.
    pub(super) fn follow(
        &mut self,
        netdir: &Arc<NetDir>,
        keys: &ServiceKeys,
        now: Instant,
    ) -> Result<bool, PeriodError> {
        let changed = self.update(netdir, keys, now)?;
        // Only a period with a new HSDir needs a round.
        for live in &mut self.live {
            live.has_new_hsdirs =
                live.round.as_ref().is_some_and(|round| !round.covers_hsdirs(&live.period, netdir));
            if live.has_new_hsdirs {
                live.timetable.want(Urgency::Paced, now);
            }
        }
        Ok(changed)
    }

    /// Add and remove periods; returns whether there was a change.
    fn update(
        &mut self,
        netdir: &Arc<NetDir>,
        keys: &ServiceKeys,
        now: Instant,
    ) -> Result<bool, PeriodError> {
        let mut changed = false;
        let mut live = Vec::new();
        for ring in live_rings(netdir) {
            let same = |known: &LivePeriod| known.period.time_period() == ring.time_period();
            match self.live.iter().position(same) {
                Some(index) => {
                    let mut known = self.live.swap_remove(index);
                    if known.period.ring != ring {
                        known.period.ring = ring;
                        known.timetable.want(Urgency::Paced, now);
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
                        failed: None,
                        has_new_hsdirs: false,
                    });
                }
            }
        }
        let keep = Duration::from_secs(u64::from(limits::DESCRIPTOR_LIFETIME_MINUTES) * 60);
        for ended in std::mem::replace(&mut self.live, live) {
            changed = true;
            self.retired.push((ended.period.keys.public.subcredential, now + keep));
        }
        Ok(changed)
    }

    /// Takes the credentials of every live period from the service's new `keys`, and requests
    /// rounds for the periods that had none. If the keys are locked, live periods keep their
    /// credentials.
    pub(super) fn renew(&mut self, keys: &ServiceKeys, now: Instant) {
        for live in &mut self.live {
            let could_publish = live.can_publish();
            // `leaves_live`: these keys leave the credentials of live periods in place.
            if could_publish && keys.leaves_live() {
                continue;
            }
            let period_keys = &mut live.period.keys;
            period_keys.credentials = keys.period(period_keys.public.clone());
            if !could_publish && live.can_publish() {
                live.failed = None;
                live.timetable.want(Urgency::Paced, now);
            }
        }
    }

    /// The live periods: two at any time.
    pub(super) fn window(&self) -> Option<Window> {
        let periods = self.live.iter().map(|live| live.period.time_period());
        Window::starting(periods.min_by_key(|period| period.interval_num())?, 1)
    }

    /// Returns the blinded keys of the live periods.
    pub(super) fn keys(&self) -> Vec<[u8; 32]> {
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

    /// Drop subcredentials of descriptors that have expired everywhere; returns whether there were
    /// any.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let before = self.retired.len();
        self.retired.retain(|(_, until)| *until > now);
        self.retired.len() != before
    }

    pub(super) fn subcredentials(&self) -> Vec<Subcredential> {
        let live = self.live.iter().map(|live| live.period.keys.public.subcredential);
        live.chain(self.retired.iter().map(|(subcredential, _)| *subcredential)).collect()
    }

    pub(super) fn rounds(&self) -> impl Iterator<Item = &Round> {
        self.live.iter().filter_map(|live| live.round.as_ref())
    }

    pub(super) fn rounds_mut(&mut self) -> impl Iterator<Item = &mut Round> {
        self.live.iter_mut().filter_map(|live| live.round.as_mut())
    }

    /// Returns the status of the last round of each period.
    pub(super) fn status(&self) -> Vec<DescriptorStatus> {
        let shown = |live: &LivePeriod| {
            let timetable = &live.timetable;
            let next = timetable.next_round().into_iter().chain(timetable.republish_at()).min();
            live.round.as_ref().map(|round| round.status_with_next_round(next))
        };
        self.live.iter().filter_map(shown).collect()
    }

    pub(super) fn has_published(&self) -> bool {
        self.rounds().next().is_some()
    }

    /// Whether a period's HSDirs have changed, and the round for the new HSDirs is about to begin.
    pub(super) fn awaits_round_for_new_hsdirs(&self) -> bool {
        self.live
            .iter()
            .any(|live| live.has_new_hsdirs && live.can_publish() && live.failed.is_none())
    }

    pub(super) fn want(&mut self, urgency: Urgency, now: Instant) {
        self.live.iter_mut().for_each(|live| live.timetable.want(urgency, now));
    }

    /// Requests a round for the period with this blinded key, if it is live.
    pub(super) fn want_for_key(&mut self, key: HsBlindId, now: Instant) {
        let is_match = |live: &&mut LivePeriod| live.period.blinded_id() == key;
        if let Some(live) = self.live.iter_mut().find(is_match) {
            live.timetable.want(Urgency::Paced, now);
        }
    }

    /// Requests rounds for the periods whose descriptors are due for replacement. Also checks the
    /// wall clock, because the timetable's monotonic clock stops while the machine is suspended,
    /// and descriptors expire meanwhile.
    pub(super) fn poll(&mut self, now: Now) {
        for live in &mut self.live {
            live.timetable.poll(now.instant);
            if live.round.is_some() && live.is_expiring(now) {
                live.timetable.want(Urgency::Paced, now.instant);
            }
        }
    }

    /// Whether the last descriptor of the period at `index` is about to expire, or none exists.
    pub(super) fn is_expiring(&self, index: usize, now: Now) -> bool {
        self.live[index].is_expiring(now)
    }

    /// Returns when the next requested round may begin. Periods without credentials are skipped.
    pub(super) fn next_round(&self) -> Option<Instant> {
        let able = self.live.iter().filter(|live| live.can_publish());
        able.filter_map(|live| live.timetable.next_round()).min()
    }

    pub(super) fn republish_at(&self) -> Option<Instant> {
        self.live.iter().filter_map(|live| live.timetable.republish_at()).min()
    }

    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.rounds().filter_map(Round::next_attempt).min()
    }

    /// Returns the indexes of the periods whose requested rounds begin now, and clears the
    /// requests.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<usize> {
        let due = |(index, live): (usize, &mut LivePeriod)| {
            (live.can_publish() && live.timetable.take(now)).then_some(index)
        };
        self.live.iter_mut().enumerate().filter_map(due).collect()
    }

    pub(super) fn period(&self, index: usize) -> &Period {
        &self.live[index].period
    }

    /// Records the new round of the period at `index`, and schedules its next round at a distance
    /// from the rounds of other periods.
    pub(super) fn note_begun(
        &mut self,
        index: usize,
        round: Round,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) {
        let others = self.live.iter().enumerate().filter(|(other, _)| *other != index);
        let others: Vec<Instant> =
            others.filter_map(|(_, live)| live.timetable.republish_at()).collect();
        let live = &mut self.live[index];
        let was_refused = live.round.as_ref().is_some_and(Round::was_refused);
        live.timetable.note_begun(was_refused, &others, now, rng);
        (live.round, live.failed, live.has_new_hsdirs) = (Some(round), None, false);
    }

    /// The round of the period with this index could not be built.
    pub(super) fn note_failed(&mut self, index: usize, error: &RoundError, now: Instant) {
        let live = &mut self.live[index];
        live.failed = Some(error.to_string());
        live.timetable.note_failed(now);
    }

    /// Why the last round of a period could not be built, if one could not.
    pub(super) fn failed(&self) -> Option<String> {
        self.live.iter().find_map(|live| live.failed.clone())
    }

    /// The next upload that is due; it counts as under way from now on.
    pub(super) fn take_upload(&mut self, now: Instant) -> Option<DueUpload> {
        self.rounds_mut().find_map(|round| round.take_due(now))
    }

    /// Records the result of an upload. After a refusal, brings the period's next round forward and
    /// returns the HSDir as a suspect. The result of an older round's upload is ignored.
    pub(super) fn note_done(
        &mut self,
        done: UploadDone,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Option<SuspectHsDir> {
        let is_match = |live: &&mut LivePeriod| {
            live.round.as_ref().is_some_and(|round| round.has_upload(done.name))
        };
        let live = self.live.iter_mut().find(is_match)?;
        let round = live.round.as_mut()?;
        let period = round.period();
        let FollowUp::HigherCounter { first, relay } = round.note_done(done, now, rng) else {
            return None;
        };
        if first {
            live.timetable.note_refused(now.instant);
        }
        Some(SuspectHsDir { period, relay })
    }
}
