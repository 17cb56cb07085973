//! Whether the HSDirs hold what we published, and whether another publisher uses our key.
//!
//! ```text
//!   idle -- time, or the operator --> asking, some HSDirs at a time -- all have answered --> idle
//!                                                                             |
//!                      a descriptor signed with our key that we did not publish: alarm
//!                      an older one of ours, or none: that HSDir gets the newest again
//! ```
//!
//! An HSDir sees which descriptor is asked for, though not from where. No other service fetches its
//! own descriptors, so the publisher asks as few HSDirs as necessary ([`Scope`]): all of them when
//! the operator asks or has configured it, and during an alarm; those that refused a descriptor,
//! which may hold a higher counter, once, some time later; and every few hours a single one, since
//! a second publisher uploads to all of them.
//!
//! While a node of a cluster does not answer, a descriptor that is unknown here may be its own: it
//! is *unclaimed*, until all answer or [`limits::UNCLAIMED_SECONDS_MAX`] are over.
//!
//! The alarm ends after [`limits::ALARM_CLEAN_CHECKS`] checks of all HSDirs in a row that find no
//! foreign descriptor. Bookkeeping alone, as [`super::round`]: this module says which HSDirs to ask
//! and takes in the answers; the publisher asks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rand::seq::IteratorRandom as _;
use rand::{CryptoRng, RngExt as _};
use rustbalance_types::clock::rfc3339;
use rustbalance_types::timers::shortened;
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::now::Now;
use super::round::UploadName;
use crate::descriptor::period::ReadKeys;
use crate::limits;
use crate::publish::hsdir::{Held, HeldDescriptor};
use crate::publish::published::Published;
use crate::status::{HeldState, HeldStatus, Position, Share, Verification};

/// What the operator is told when another publisher has signed with our key.
const ALARM: &str = "another publisher holds this service's key: an HSDir has a descriptor that is \
                     signed with it and that was not published here. Where tor, OnionBalance or \
                     another RustBalance publishes the same address, stop it; where none does, the \
                     key was stolen";

#[derive(Clone)]
pub(super) struct Question {
    pub(super) name: UploadName,
    pub(super) period: u64,
    pub(super) hsdir: OwnedCircTarget,
    pub(super) position: Position,
    /// The keys to ask the HSDir with, and to read its answer.
    pub(super) keys: ReadKeys,
    /// The counter that the HSDir should hold; a higher one of ours is good as well.
    pub(super) revision: u64,
    pub(super) has_taken: bool,
}

/// What an HSDir has answered to a [`Question`].
pub(super) struct HsdirAnswer {
    check: u64,
    question: usize,
    held: Held,
}

/// What the publisher has to do after an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// The HSDir has lost our descriptor: upload it again.
    Upload(UploadName),
    /// The HSDir holds a foreign descriptor with this counter: publish one with a higher counter.
    Exceed(HsBlindId, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    SuspectHsDirs,
    /// One HSDir of the current period, at random.
    One,
}

struct Check {
    number: u64,
    scope: Scope,
    /// The number of the operator's latest request that it answers.
    answers: u64,
    questions: Vec<Question>,
    /// How many were asked.
    asked: usize,
    found: Vec<Option<HeldStatus>>,
}

pub(super) struct Verifier {
    /// Time between two checks of all; `None`: only when the operator asks.
    interval: Option<Duration>,
    /// Time between two theft checks, of a single HSDir; `None`: never.
    theft_interval: Option<Duration>,
    /// When the next check of all is due.
    next: Option<Instant>,
    next_theft: Option<Instant>,
    /// The time that was left until `next_theft` when another node began to publish.
    theft_after: Option<Duration>,
    /// Suspect HSDirs, by period and relay, and when each is checked.
    suspects: BTreeMap<(u64, String), Instant>,
    /// Checks so far, of any scope.
    number: u64,
    /// Checks of all so far.
    of_all: u64,
    /// Checks of some HSDirs so far, and when the last one ended.
    partial_checks: (u64, Option<String>),
    check: Option<Check>,
    /// The result of the last check of all.
    last: Option<Verification>,
    /// Checks of all in a row without a foreign descriptor, during an alarm.
    alarm: Option<u32>,
    foreign_total: u64,
    /// Whether each other node of the cluster is heard.
    hears_all: bool,
    /// Since when HSDirs have held descriptors that a silent node may have published.
    unclaimed: Option<Instant>,
    /// Whether the list of published descriptors lacks those of an earlier use of the key.
    pub(super) has_unknown_history: bool,
}

impl Verifier {
    /// Check all HSDirs, and one of them, at these intervals.
    pub(super) fn new(interval: Option<Duration>, theft_interval: Option<Duration>) -> Verifier {
        Verifier {
            interval,
            theft_interval,
            next: None,
            next_theft: None,
            theft_after: None,
            suspects: BTreeMap::new(),
            number: 0,
            of_all: 0,
            partial_checks: (0, None),
            check: None,
            last: None,
            alarm: None,
            foreign_total: 0,
            hears_all: true,
            unclaimed: None,
            has_unknown_history: false,
        }
    }

    /// Whether each other node of the cluster is heard, for the answers that come from now on.
    pub(super) fn note_others(&mut self, hears_all: bool) {
        self.hears_all = hears_all;
        if hears_all {
            self.unclaimed = None;
        }
    }

    /// Descriptors are published: draw the times of the first checks.
    pub(super) fn note_published(&mut self, now: Instant, rng: &mut dyn CryptoRng) {
        if self.next.is_none() {
            self.next = self.next_time(now, rng);
        }
        if self.next_theft.is_none() {
            let left = self.theft_after.take().map(|left| now + left);
            self.next_theft = left.or_else(|| self.next_theft_time(now, rng));
        }
    }

    /// An HSDir refused a descriptor, perhaps because it holds a higher counter.
    pub(super) fn note_suspect(
        &mut self,
        period: u64,
        relay: String,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) {
        if self.suspects.len() < limits::SUSPECT_HSDIRS_MAX {
            self.suspects.entry((period, relay)).or_insert_with(|| suspect_time(now, rng));
        }
    }

    pub(super) fn next_check(&self) -> Option<Instant> {
        let suspects = self.suspects.values().min().copied();
        let times = [self.next, self.next_theft.filter(|_| self.alarm.is_none()), suspects];
        times.into_iter().flatten().min().filter(|_| self.check.is_none())
    }

    /// Which check has to begin now, if any; `wanted` is the number of the operator's latest
    /// request.
    pub(super) fn due(&self, wanted: u64, now: Instant) -> Option<Scope> {
        if self.check.is_some() {
            return None;
        }
        let answered = self.last.as_ref().map_or(0, |last| last.answers);
        let is_past = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        match () {
            () if wanted > answered || is_past(self.next) => Some(Scope::All),
            () if is_past(self.suspects.values().min().copied()) => Some(Scope::SuspectHsDirs),
            // An alarm replaces these checks by frequent checks of all.
            () if self.alarm.is_none() && is_past(self.next_theft) => Some(Scope::One),
            () => None,
        }
    }

    /// Begin a check. `questions` are those of all published descriptors; `current` is the number
    /// of the current period.
    pub(super) fn begin(
        &mut self,
        scope: Scope,
        questions: Vec<Question>,
        current: Option<u64>,
        wanted: u64,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) {
        let instant = now.instant;
        let questions = match scope {
            Scope::All => {
                self.next = self.next_time(instant, rng);
                self.next_theft = self.next_theft_time(instant, rng);
                self.suspects.clear();
                questions
            }
            Scope::SuspectHsDirs => self.take_suspects(questions, instant, rng),
            Scope::One => {
                self.next_theft = self.next_theft_time(instant, rng);
                let is_current = |question: &Question| Some(question.period) == current;
                questions.into_iter().filter(is_current).choose(rng).into_iter().collect()
            }
        };
        if scope != Scope::All && questions.is_empty() {
            return;
        }
        self.number += 1;
        let found = questions.iter().map(|_| None).collect();
        let (number, answers) = (self.number, wanted);
        self.check = Some(Check { number, scope, answers, questions, asked: 0, found });
        self.finish_if_answered(now, rng);
    }

    /// The suspect HSDirs that are to be asked now. One that has not taken the newest descriptor
    /// yet is asked later; one that is not responsible any more is dropped.
    fn take_suspects(
        &mut self,
        questions: Vec<Question>,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) -> Vec<Question> {
        let mut before = std::mem::take(&mut self.suspects);
        let mut asked = Vec::new();
        for question in questions {
            let name = (question.period, question.position.relay.clone());
            match before.remove(&name) {
                None => {}
                Some(at) if at > now => drop(self.suspects.insert(name, at)),
                Some(_) if question.has_taken => asked.push(question),
                Some(_) => drop(self.suspects.insert(name, suspect_time(now, rng))),
            }
        }
        asked
    }

    /// Another process publishes: end all checks, whose results would mean nothing. If the permit
    /// `comes_back`, as in a cluster, the wait for the next theft check resumes then: HSDirs see as
    /// many checks as from a single machine.
    pub(super) fn give_up(&mut self, now: Instant, comes_back: bool) {
        if comes_back && let Some(at) = self.next_theft {
            self.theft_after = Some(at.saturating_duration_since(now));
        }
        self.check = None;
        (self.next, self.next_theft) = (None, None);
        self.suspects.clear();
    }

    /// The next HSDir to ask, and a function that turns what it holds into the answer.
    pub(super) fn take_question(
        &mut self,
    ) -> Option<(Question, impl FnOnce(Held) -> HsdirAnswer + use<>)> {
        let check = self.check.as_mut()?;
        let question = check.questions.get(check.asked)?.clone();
        let (check_number, index) = (check.number, check.asked);
        check.asked += 1;
        Some((question, move |held| HsdirAnswer { check: check_number, question: index, held }))
    }

    pub(super) fn has_questions(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.asked < check.questions.len())
    }

    /// Take in an answer. `owner` returns the instance of a point that is published now.
    pub(super) fn note(
        &mut self,
        answer: HsdirAnswer,
        owner: impl Fn(&IntroPointDesc) -> Option<usize>,
        published: &Published,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Option<Remedy> {
        let check = self.check.as_mut().filter(|check| check.number == answer.check)?;
        let question = check.questions.get(answer.question)?;
        let mut found = judge(question, answer.held, owner, published);
        let longest = Duration::from_secs(limits::UNCLAIMED_SECONDS_MAX);
        let is_late = self.unclaimed.is_some_and(|since| now.instant - since > longest);
        let is_older = found.revision.is_some_and(|revision| revision < question.revision);
        if found.state == HeldState::Foreign && self.has_unknown_history && is_older {
            found.state = HeldState::Older;
        }
        if found.state == HeldState::Foreign && !self.hears_all && !is_late {
            found.state = HeldState::Unclaimed;
        }
        let remedy = match (found.state, found.revision) {
            (HeldState::Foreign | HeldState::Unclaimed, Some(theirs))
                if theirs >= question.revision =>
            {
                Some(Remedy::Exceed(question.keys.blinded, theirs))
            }
            (HeldState::Newest | HeldState::Unreachable, _) => None,
            _ if question.has_taken => Some(Remedy::Upload(question.name)),
            _ => None,
        };
        let state = found.state;
        check.found[answer.question] = Some(found);
        match state {
            HeldState::Foreign => self.raise_alarm(now.instant, rng),
            HeldState::Unclaimed => self.wait_for_others(now.instant, rng),
            _ => {}
        }
        self.finish_if_answered(now, rng);
        remedy
    }

    /// A node that does not answer may have published: check again soon.
    fn wait_for_others(&mut self, now: Instant, rng: &mut dyn CryptoRng) {
        if self.unclaimed.is_none() {
            tracing::warn!(
                "an HSDir has a descriptor that was not published here: perhaps by a node of the \
                 cluster that does not answer now"
            );
            self.unclaimed = Some(now);
        }
        self.poll_soon(now, rng);
    }

    /// Another publisher has signed with our key: begin or continue the alarm.
    fn raise_alarm(&mut self, now: Instant, rng: &mut dyn CryptoRng) {
        self.foreign_total += 1;
        if self.alarm.is_none() {
            tracing::error!("{ALARM}");
        }
        self.alarm = Some(0);
        self.poll_soon(now, rng);
    }

    /// The next check of all comes soon, to see how many HSDirs are affected.
    fn poll_soon(&mut self, now: Instant, rng: &mut dyn CryptoRng) {
        let soon = self.next_time(now, rng);
        self.next = self.next.map_or(soon, |next| soon.map(|soon| soon.min(next)));
    }

    fn finish_if_answered(&mut self, now: Now, rng: &mut dyn CryptoRng) {
        let answered = |check: &mut Check| check.found.iter().all(Option::is_some);
        let Some(check) = self.check.take_if(answered) else { return };
        let checked_at = rfc3339(now.wall);
        if check.scope != Scope::All {
            tracing::debug!(hsdirs = check.found.len(), "checked what some HSDirs hold");
            self.partial_checks = (self.partial_checks.0 + 1, Some(checked_at));
            return;
        }
        self.of_all += 1;
        let done = Verification {
            number: self.of_all,
            answers: check.answers,
            checked_at,
            hsdirs: check.found.into_iter().flatten().collect(),
        };
        let seen = done.count(HeldState::Newest) > 0;
        if let Some(clean) = &mut self.alarm {
            match done.count(HeldState::Foreign) {
                0 if seen => *clean += 1,
                0 => {}
                _ => *clean = 0,
            }
            if *clean >= limits::ALARM_CLEAN_CHECKS {
                self.alarm = None;
                self.next = self.next_time(now.instant, rng);
                tracing::warn!("no HSDir holds another publisher's descriptor any more");
            }
        }
        let lost = done.hsdirs.len() as u64 - done.count(HeldState::Newest);
        tracing::debug!(hsdirs = done.hsdirs.len(), lost, "checked what the HSDirs hold");
        self.last = Some(done);
    }

    /// When the next check of all comes: at a random time around the interval, sooner during an
    /// alarm.
    fn next_time(&self, now: Instant, rng: &mut dyn CryptoRng) -> Option<Instant> {
        let alarmed = Duration::from_secs(limits::ALARM_CHECK_SECONDS);
        let interval = match self.alarm.is_some() || self.unclaimed.is_some() {
            true => Some(self.interval.map_or(alarmed, |interval| interval.min(alarmed))),
            false => self.interval,
        };
        let share = rng.random_range(75..=125);
        interval.map(|interval| now + interval * share / 100)
    }

    fn next_theft_time(&self, now: Instant, rng: &mut dyn CryptoRng) -> Option<Instant> {
        let bounds = limits::THEFT_CHECK_PERCENT_MIN..=limits::THEFT_CHECK_PERCENT_MAX;
        let share = rng.random_range(bounds);
        self.theft_interval.map(|interval| now + shortened(interval) * share / 100)
    }

    /// Checks of some HSDirs so far, and when the last one ended.
    pub(super) fn partial_checks(&self) -> (u64, Option<String>) {
        self.partial_checks.clone()
    }

    pub(super) fn last(&self) -> Option<&Verification> {
        self.last.as_ref()
    }

    /// Why another publisher seems to have our key, during an alarm.
    pub(super) fn alarm(&self) -> Option<String> {
        self.alarm.map(|_| ALARM.to_owned())
    }

    pub(super) fn foreign_total(&self) -> u64 {
        self.foreign_total
    }
}

/// When a new suspect is asked.
fn suspect_time(now: Instant, rng: &mut dyn CryptoRng) -> Instant {
    let bounds = limits::SUSPECT_POLL_SECONDS_MIN..=limits::SUSPECT_POLL_SECONDS_MAX;
    now + Duration::from_secs(rng.random_range(bounds))
}

/// Compare what an HSDir holds with what we published.
fn judge(
    question: &Question,
    held: Held,
    owner: impl Fn(&IntroPointDesc) -> Option<usize>,
    published: &Published,
) -> HeldStatus {
    let mut found = HeldStatus {
        period: question.period,
        hsdir: question.position.clone(),
        state: HeldState::Nothing,
        expected_revision: question.revision,
        revision: None,
        intro_points: 0,
        points: Vec::new(),
        error: None,
    };
    match held {
        Held::Nothing => {}
        Held::Unreachable(error) => {
            (found.state, found.error) = (HeldState::Unreachable, Some(error));
        }
        Held::Unreadable(error) => {
            (found.state, found.error) = (HeldState::Unreadable, Some(error));
        }
        Held::Descriptor(HeldDescriptor { digest, revision, points }) => {
            found.state = match published.contains(&digest) {
                false => HeldState::Foreign,
                true if revision >= Some(question.revision) => HeldState::Newest,
                true => HeldState::Older,
            };
            found.revision = revision;
            found.intro_points = points.len();
            found.points = Share::count(points.iter().filter_map(owner));
        }
    }
    found
}

#[cfg(test)]
mod tests;
