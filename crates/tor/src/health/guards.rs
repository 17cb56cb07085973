//! Judges guards by the state of their links, for [`super::StackHealth`]. A guard can be in three
//! kinds of trouble:
//!
//! * It *refuses* circuits. A guard that is overloaded refuses some, and after a few in a row it is
//!   passed over. Its defence against denial of service refuses all, and only that slows our
//!   circuits down. One created circuit ends the verdict.
//! * It is *silent*: it sends nothing after a CREATE, or no link to it opens.
//! * It may count a half-open link from us beside the open one, and then limits our rate of
//!   circuits. We keep below that rate with a token bucket, the guard's *ration*.
//!
//! A congested link is no trouble of its guard, because our own uplink may be the cause. New
//! clients pass that guard over while another guard has room. [`super::queues`] finds that out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rustbalance_link::first_hop::FirstHop;
use rustbalance_link::half_open::SecondLink;
use rustbalance_types::token_bucket::{TokenBucket, TokenRate};
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::queues::GuardQueues;
use super::verdict::{RelayFinding, RelayVerdict, back_off, has_passed};
use crate::create_limit::CreateLimit;
use crate::limits::{self, health};

/// An open link that may lead to a guard.
#[derive(Clone, Copy, Debug)]
pub(super) struct GuardLink {
    pub(super) hop: FirstHop,
    pub(super) second_link: Option<SecondLink>,
    /// Whether cells wait in an engine for over a second.
    pub(super) is_congested: bool,
    /// All bytes that were sent on the link.
    pub(super) sent_bytes: u64,
}

#[derive(Debug)]
struct GuardRecord {
    /// `None` for a guard without a link.
    link: Option<FirstHop>,
    /// `Good`, `Refusing` or `Silent`.
    verdict: RelayVerdict,
    /// When the verdict began.
    since: Instant,
    /// The earliest time of the next trial, a test circuit through the guard.
    next_trial_at: Instant,
    /// While the guard may count two links: its ration, and when the ration ends.
    ration: Option<(TokenBucket, Instant)>,
    queues: GuardQueues,
}

/// The records of the guards that have a link, and of the silent guards without one.
#[derive(Debug, Default)]
pub(super) struct GuardRecords {
    records: BTreeMap<Ed25519Identity, GuardRecord>,
    /// The guards among which the planner of paths last drew. Empty if arti chooses the guards.
    drawn_from: Vec<Ed25519Identity>,
    /// The limit below which new rations stay.
    pub(super) create_limit: CreateLimit,
}

impl GuardRecord {
    fn new(verdict: RelayVerdict, now: Instant) -> GuardRecord {
        GuardRecord {
            link: None,
            verdict,
            since: now,
            next_trial_at: now,
            ration: None,
            queues: GuardQueues::default(),
        }
    }

    /// Updates the verdict and the ration from the state of the guard's link.
    fn note_link(&mut self, link: GuardLink, limit: CreateLimit, now: Instant) {
        let GuardLink { hop, second_link, .. } = link;
        self.queues.note_link(link, now);
        let is_recent = |at| !has_passed(1000 * limits::REFUSED_SLOW_SECONDS, at, now);
        let answer_expected_at = hop.silent_since.map(|at| at + self.queues.handshake_wait());
        let verdict = if answer_expected_at.is_some_and(|at| has_passed(health::SILENT_MS, at, now))
        {
            RelayVerdict::Silent
        } else if hop.refused_in_a_row >= limits::REFUSED_MAX
            && hop.refused_at.is_some_and(is_recent)
        {
            RelayVerdict::Refusing
        } else {
            RelayVerdict::Good
        };
        self.link = Some(hop);
        if std::mem::replace(&mut self.verdict, verdict) != verdict {
            self.since = now;
            self.next_trial_at = now + self.refusal_pause(now);
        }
        // An existing ration keeps its tokens for as long as the guard may count two links.
        self.ration = second_link.filter(|link| now < link.until).map(|link| {
            self.ration
                .take()
                .unwrap_or_else(|| (ration(limit, link.unused_since, now), link.until))
        });
        // The consensus may change the limit, or arrive only after the ration has begun.
        if let Some((ration, _)) = &mut self.ration {
            ration.set_pace(ration_pace(limit, ration.pace().burst), now);
        }
    }

    /// Whether the guard has refused too many circuits, or for too long, to be merely overloaded.
    fn refuses_all(&self, now: Instant) -> bool {
        let are_many = self.link.is_some_and(|hop| hop.refused_in_a_row >= limits::REFUSED_ALL_MIN);
        self.verdict == RelayVerdict::Refusing
            && (are_many || has_passed(limits::REFUSED_ALL_MS, self.since, now))
    }

    /// Returns the pause between two circuits, which grows while the verdict holds.
    fn refusal_pause(&self, now: Instant) -> Duration {
        back_off(self.since, limits::REFUSED_PAUSE_MS_MIN, limits::REFUSED_PAUSE_MS_MAX, now)
    }

    /// Whether the verdict has held for [`health::GUARD_LASTING_MS`].
    fn is_lasting(&self, now: Instant) -> bool {
        has_passed(health::GUARD_LASTING_MS, self.since, now)
    }

    /// Whether the ration, if there is one, allows a circuit now.
    fn has_allowance(&self, now: Instant) -> bool {
        self.ration.as_ref().is_none_or(|(rate, _)| rate.next_token_at(now) <= now)
    }

    /// Whether circuits have recently gone to this guard. The link of a former guard may stay open
    /// for hours.
    fn has_recent_use(&self, now: Instant) -> bool {
        let is_recent = |at| !has_passed(1000 * limits::REFUSED_SLOW_SECONDS, at, now);
        let Some(hop) = self.link else { return false };
        let is_in_trouble = self.verdict != RelayVerdict::Good;
        let has_recent_circuit = hop.created_at.is_some_and(is_recent);
        self.ration.is_some() || (hop.is_guard && (is_in_trouble || has_recent_circuit))
    }

    /// Returns the rate of circuits for a guard that refuses them all, or that stays silent.
    fn trouble_pace(&self, now: Instant) -> Option<TokenRate> {
        let is_slowed =
            self.refuses_all(now) || (self.verdict == RelayVerdict::Silent && self.is_lasting(now));
        is_slowed.then(|| TokenRate { burst: 1, interval: self.refusal_pause(now) })
    }
}

/// Returns a new ration. The guard limits our circuits with a token bucket of its own. The ration's
/// burst is the number of tokens that this bucket has gained since `unused_since`, minus a reserve.
fn ration(limit: CreateLimit, unused_since: Instant, now: Instant) -> TokenBucket {
    let regained = limit.per_second() * now.saturating_duration_since(unused_since).as_secs();
    let burst = regained.saturating_sub(limits::GUARD_CREATES_RESERVE);
    TokenBucket::new(ration_pace(limit, burst), now)
}

/// Returns the pace of a ration under `limit`, with at most this `burst`.
fn ration_pace(limit: CreateLimit, burst: u64) -> TokenRate {
    let burst = burst.min(limit.burst().saturating_sub(limits::GUARD_CREATES_RESERVE));
    TokenRate { burst, interval: limit.scale_pause(health::RATION_PAUSE_MS) }
}

impl GuardRecords {
    /// Updates the records from the state of all open links.
    pub(super) fn note_links(&mut self, links: &[GuardLink], now: Instant) {
        let had_link = self.link_count() > 0;
        for record in self.records.values_mut() {
            record.link = None;
            record.queues.note_no_link();
        }
        for link in links {
            let Some(relay) = link.hop.relay else { continue };
            let new = || GuardRecord::new(RelayVerdict::Good, now);
            let record = self.records.entry(relay.into()).or_insert_with(new);
            record.note_link(*link, self.create_limit, now);
        }
        // If no guard had a link, our own network was probably down. When the first link opens
        // again, the silent guards are therefore forgotten.
        let is_outage_over = !had_link && self.link_count() > 0;
        self.records.retain(|_, record| {
            let is_silent = record.verdict == RelayVerdict::Silent;
            let has_expired = has_passed(1000 * health::VERDICT_SECONDS_MAX, record.since, now);
            record.link.is_some() || (is_silent && !is_outage_over && !has_expired)
        });
    }

    /// Records the guards among which the planner of paths draws.
    pub(super) fn note_drawn_from(&mut self, guards: Vec<Ed25519Identity>) {
        self.drawn_from = guards;
    }

    /// Records that no link to `guard` has opened.
    pub(super) fn note_unreachable(&mut self, guard: Ed25519Identity, now: Instant) {
        self.records.entry(guard).or_insert_with(|| GuardRecord::new(RelayVerdict::Silent, now));
    }

    /// Counts a CREATE to `guard`. Returns `false` if its ration allows none now.
    pub(super) fn take_circuit(&mut self, guard: &Ed25519Identity, now: Instant) -> bool {
        let Some(record) = self.records.get_mut(guard) else { return true };
        let is_allowed = record.has_allowance(now);
        if let Some((rate, _)) = record.ration.as_mut().filter(|_| is_allowed) {
            rate.take(now);
        }
        is_allowed
    }

    /// Returns a guard that is due for a trial, and schedules its next trial. A guard needs trials
    /// in any of these cases:
    ///
    /// * It has no link, or refuses circuits.
    /// * It has sent nothing for `quiet_max`. Half that time is enough if all guards are quiet, as
    ///   they are when our own network is down.
    /// * It has created no circuit since another guard fell silent or began to refuse.
    ///
    /// The last two cases need no trial while a CREATE already waits on the link.
    pub(super) fn take_trial(
        &mut self,
        quiet_max: Duration,
        now: Instant,
    ) -> Option<Ed25519Identity> {
        let guard_links =
            self.records.values().filter_map(|record| record.link).filter(|hop| hop.is_guard);
        let last_heard = guard_links.filter_map(|hop| hop.heard_at).max();
        let are_all_quiet = last_heard.is_some_and(|at| at + quiet_max / 2 <= now);
        let fell_silent = self.last_began(RelayVerdict::Silent);
        let began_to_refuse = self.last_began(RelayVerdict::Refusing);
        // The pause after a trial of this guard; `None` if the guard needs no trial.
        let pause = |record: &GuardRecord, is_drawn: bool| match (record.link, record.verdict) {
            (None, _) => {
                Some(back_off(record.since, health::TRIAL_MS_MIN, health::TRIAL_MS_MAX, now))
            }
            (Some(_), RelayVerdict::Refusing) => Some(record.refusal_pause(now)),
            (Some(hop), _) => {
                let is_quiet =
                    are_all_quiet || hop.heard_at.is_some_and(|at| at + quiet_max <= now);
                let is_unproven =
                    hop.created_at < fell_silent || (is_drawn && hop.created_at < began_to_refuse);
                (hop.is_guard && (is_quiet || is_unproven) && hop.silent_since.is_none())
                    .then_some(Duration::from_millis(health::TRIAL_MS_MIN))
            }
        };
        self.records.iter_mut().find_map(|(guard, record)| {
            if now < record.next_trial_at {
                return None;
            }
            record.next_trial_at = now + pause(record, self.drawn_from.contains(guard))?;
            Some(*guard)
        })
    }

    /// Returns the verdicts other than `Good`. A guard whose ration is used up gets `Rationed`.
    pub(super) fn findings(&self, now: Instant) -> impl Iterator<Item = RelayFinding> {
        self.records.iter().flat_map(move |(guard, record)| {
            let finding =
                |verdict, is_lasting| RelayFinding { position: (0, *guard), verdict, is_lasting };
            let is_lasting = record.verdict == RelayVerdict::Silent && record.is_lasting(now);
            let verdict =
                if record.refuses_all(now) { RelayVerdict::RefusingAll } else { record.verdict };
            let trouble = (verdict != RelayVerdict::Good).then(|| finding(verdict, is_lasting));
            let ration =
                (!record.has_allowance(now)).then(|| finding(RelayVerdict::Rationed, false));
            trouble.into_iter().chain(ration)
        })
    }

    pub(super) fn queues(&self, guard: &Ed25519Identity) -> Option<&GuardQueues> {
        self.records.get(guard).map(|record| &record.queues)
    }

    pub(super) fn queues_mut(&mut self, guard: &Ed25519Identity) -> Option<&mut GuardQueues> {
        self.records.get_mut(guard).map(|record| &mut record.queues)
    }

    /// Returns the longest time for which a CREATE has recently waited at a guard in use.
    pub(super) fn handshake_wait(&self) -> Duration {
        let in_use = self.drawn_from.iter().filter_map(|guard| self.queues(guard));
        in_use.map(GuardQueues::handshake_wait).max().unwrap_or_default()
    }

    /// Whether the link to any guard is congested.
    pub(super) fn is_any_congested(&self) -> bool {
        self.records.values().any(|record| record.queues.is_congested())
    }

    /// Returns the guards among which the planner draws, each with whether its link is congested.
    pub(super) fn drawn(&self) -> impl Iterator<Item = (Ed25519Identity, bool)> + Clone {
        let is_congested = |guard| self.queues(guard).is_some_and(GuardQueues::is_congested);
        self.drawn_from.iter().map(move |guard| (*guard, is_congested(guard)))
    }

    /// Returns the rate limit for all new circuits, or `None` if some guard needs no limit.
    /// `choose_guards` says whether we choose each circuit's guard. If arti chooses it, any circuit
    /// may go to a rationed guard, so the smallest ration applies to all.
    pub(super) fn pace(&self, choose_guards: bool, now: Instant) -> Option<TokenRate> {
        let in_use = self.in_use(now);
        let working = in_use.clone().filter(|record| record.trouble_pace(now).is_none());
        let rations = working.clone().filter_map(|record| Some(record.ration.as_ref()?.0.pace()));
        let Some(smallest) = rations.clone().min_by_key(|pace| pace.burst) else {
            // No working guard has a ration, so the rate of the fastest guard applies. A guard
            // without trouble has the rate `None` (no limit), which `min_by_key` prefers.
            let slowed = in_use.map(|record| record.trouble_pace(now));
            let fastest = slowed.min_by_key(|pace| pace.map(|pace| pace.interval))?;
            return fastest.filter(|_| !self.has_undialled_guard());
        };
        if !choose_guards {
            return Some(smallest);
        }
        // A limit is needed only if every working guard has a ration. The rations then add up.
        let count = rations.clone().count();
        (count == working.count()).then(|| TokenRate {
            burst: rations.map(|pace| pace.burst).sum(),
            interval: smallest.interval / u32::try_from(count).unwrap_or(1),
        })
    }

    /// Whether a guard has refused all circuits for some seconds, and no other takes them.
    pub(super) fn are_refusing(&self, now: Instant) -> bool {
        let mut in_use = self.in_use(now);
        !self.has_undialled_guard()
            && in_use
                .clone()
                .all(|record| record.verdict == RelayVerdict::Silent || record.refuses_all(now))
            && in_use.any(|record| record.refuses_all(now) && record.is_lasting(now))
    }

    /// Whether a guard is silent, and no other has created a circuit since. An open link proves
    /// nothing, because a former guard keeps its link and gets no circuit.
    pub(super) fn are_silent(&self, now: Instant) -> bool {
        let Some(since) = self.last_began(RelayVerdict::Silent) else { return false };
        // For a short time, another guard counts as working although its trial has not ended yet.
        let awaits_trial = !has_passed(health::GUARD_LASTING_MS, since, now);
        let good = self.records.values().filter(|record| record.verdict == RelayVerdict::Good);
        let mut links = good.filter_map(|record| record.link).filter(|hop| hop.is_guard);
        !links.any(|hop| awaits_trial || hop.created_at >= Some(since))
    }

    /// Returns the latest time at which a guard got `verdict`, among the guards that still have it.
    fn last_began(&self, verdict: RelayVerdict) -> Option<Instant> {
        let matching = self.records.values().filter(|record| record.verdict == verdict);
        matching.map(|record| record.since).max()
    }

    /// Returns the guards with a link to which circuits go, however long ago the last one went.
    fn in_use(&self, now: Instant) -> impl Iterator<Item = &GuardRecord> + Clone {
        self.records.iter().filter_map(move |(guard, record)| {
            let is_drawn = record.link.is_some() && self.drawn_from.contains(guard);
            (is_drawn || record.has_recent_use(now)).then_some(record)
        })
    }

    /// Whether the planner draws from a guard that has no link, and is not known to be silent.
    fn has_undialled_guard(&self) -> bool {
        self.drawn_from.iter().any(|guard| !self.records.contains_key(guard))
    }

    pub(super) fn link_count(&self) -> usize {
        self.records.values().filter(|record| record.link.is_some()).count()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_link::first_hop::FirstHop;
    use rustbalance_types::clock;

    use super::{GuardLink, GuardRecords};

    #[test]
    fn beside_a_silent_guard_only_a_new_circuit_shows_that_another_one_works() {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let link = |guard, created, silent_since| {
            let hop = FirstHop {
                relay: Some([guard; 32]),
                is_guard: true,
                created_at: Some(at(created)),
                heard_at: Some(at(9)),
                silent_since,
                ..FirstHop::default()
            };
            GuardLink { hop, second_link: None, is_congested: false, sent_bytes: 0 }
        };
        let silent = link(1, 0, Some(at(8)));
        let mut records = GuardRecords::default();
        records.note_links(&[silent, link(2, 0, None)], at(10));
        assert_eq!(records.take_trial(Duration::from_secs(28), at(10)), Some([2; 32].into()));
        assert!(!records.are_silent(at(11)), "the trial is under way");
        assert!(records.are_silent(at(13)), "the other link leads to a former guard");
        records.note_links(&[silent, link(2, 14, None)], at(14));
        assert!(!records.are_silent(at(14)));
        assert_eq!(records.take_trial(Duration::from_secs(28), at(14)), None);
    }
}
