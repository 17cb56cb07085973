//! Checks whether the HSDirs hold our descriptors, and whether another publisher uses our key.
//! This module only chooses the HSDirs and records their answers; the publisher sends the requests.
//!
//! A *check* downloads the descriptor from some HSDirs, a few at a time. If an HSDir has an older
//! descriptor of ours, or none, the newest is uploaded again. A *foreign* descriptor, which is
//! signed with our key but which we did not publish, raises an alarm. The alarm ends after
//! [`limits::ALARM_CLEAN_CHECKS`] consecutive checks of all HSDirs that find no foreign descriptor.
//!
//! An HSDir sees which descriptor is requested, though not from where. Other services never fetch
//! their own descriptors, so checks stand out, and the publisher asks as few HSDirs as necessary
//! ([`Scope`]):
//! * It asks all HSDirs on the operator's request, at a configured interval, and during an alarm.
//! * It asks a *suspect* HSDir once, after a delay. An HSDir is suspect if it has refused a
//!   descriptor, because it may hold a higher revision counter.
//! * It asks a single HSDir every few hours (the *theft check*). One is enough, because a second
//!   publisher uploads to all of them.
//!
//! While a node of the cluster does not answer, an unknown descriptor may be that node's. Such a
//! descriptor is *unclaimed*, and raises no alarm until all nodes answer or
//! [`limits::UNCLAIMED_SECONDS_MAX`] have passed in which that node had no reason to publish. The
//! node may be evicted before it hands its descriptors in. So from then on, only a descriptor that
//! has displaced ours is foreign.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rand::seq::IteratorRandom as _;
use rand::{CryptoRng, RngExt as _};
use rustbalance_types::clock::rfc3339;
use rustbalance_types::timers::shortened;
use tor_hscrypto::pk::HsBlindId;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::now::Now;
use super::round::{Question, UploadId};
use crate::limits;
use crate::publish::history::DescriptorHistory;
use crate::publish::hsdir::{Held, HeldDescriptor};
use crate::status::{HeldState, HeldStatus, Share, Verification};

/// The message for the operator when another publisher has signed with our key.
const ALARM: &str = "another publisher holds this service's key: an HSDir has a descriptor that is \
                     signed with it and that was not published here. Where tor, OnionBalance or \
                     another RustBalance publishes the same address, stop it; where none does, the \
                     key was stolen";

/// Identifies a [`Question`] by the number of its check, and its index in that check.
pub(super) struct QuestionId {
    check_number: u64,
    index: usize,
}

/// An HSDir's answer to a [`Question`].
pub(super) struct HsdirAnswer {
    pub(super) id: QuestionId,
    /// The HSDir's response: its descriptor, or why there is none.
    pub(super) held: Held,
}

/// The publisher's next step after an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// The HSDir has lost our descriptor: upload it again.
    Upload(UploadId),
    /// The HSDir holds a foreign descriptor with this counter: publish one with a higher counter.
    ExceedCounter(HsBlindId, u64),
}

/// The HSDirs that a check asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    SuspectHsDirs,
    /// One HSDir of the current period, at random.
    OneHsDir,
}

struct Check {
    number: u64,
    scope: Scope,
    /// The operator's requests for a check are numbered. This is the number of the latest request
    /// when the check began.
    latest_request: u64,
    questions: Vec<Question>,
    /// How many of `questions` were sent.
    asked: usize,
    /// The result for each of `questions`; `None` until the HSDir has answered.
    results: Vec<Option<HeldStatus>>,
}

/// Schedules the checks, records their results, and keeps the state of the alarm.
#[derive(Default)]
pub(super) struct Verifier {
    /// Time between two checks of all HSDirs; `None`: only when the operator asks.
    interval: Option<Duration>,
    /// Time between two theft checks, of a single HSDir; `None`: never.
    theft_interval: Option<Duration>,
    /// When the next check of all HSDirs is due.
    next_full_check: Option<Instant>,
    /// When the next theft check is due.
    next_theft_check: Option<Instant>,
    /// Set while another node publishes: the time that was left until `next_theft_check` when the
    /// checks were stopped. The wait resumes when this node publishes again.
    theft_wait_left: Option<Duration>,
    /// Suspect HSDirs, by period and relay, and when each is checked.
    suspects: BTreeMap<(u64, String), Instant>,
    /// Checks so far, of any scope.
    checks_begun: u64,
    /// Checks of all HSDirs so far.
    full_checks: u64,
    /// The number of checks that asked only some HSDirs.
    pub(super) partial_checks: u64,
    /// When the last such check ended (RFC 3339).
    pub(super) partial_check_ended_at: Option<String>,
    /// The check that is running.
    check: Option<Check>,
    /// The result of the last check of all HSDirs.
    pub(super) last_full_check: Option<Verification>,
    /// `Some` during an alarm. The value counts the consecutive checks of all HSDirs that have
    /// found no foreign descriptor.
    alarm: Option<u32>,
    /// How many times an HSDir has answered with a foreign descriptor.
    pub(super) foreign_total: u64,
    /// Whether all other nodes of the cluster answer.
    pub(super) all_nodes_answer: bool,
    /// Since when HSDirs have held descriptors that may be from a node that does not answer.
    unclaimed_since: Option<Instant>,
    /// Whether the key may have been used before, so that HSDirs may hold descriptors of which we
    /// have no record. If so, an unknown descriptor with a lower counter than ours does not count
    /// as foreign.
    pub(super) has_unknown_history: bool,
}

impl Verifier {
    /// Creates a verifier that checks all HSDirs every `interval`, and a single HSDir every
    /// `theft_interval`.
    pub(super) fn new(interval: Option<Duration>, theft_interval: Option<Duration>) -> Verifier {
        Verifier { interval, theft_interval, all_nodes_answer: true, ..Verifier::default() }
    }

    /// Sets whether all other nodes of the cluster answer. Applies to later answers of HSDirs.
    pub(super) fn set_all_nodes_answer(&mut self, all_nodes_answer: bool) {
        self.all_nodes_answer = all_nodes_answer;
        if all_nodes_answer {
            self.unclaimed_since = None;
        } else {
            self.has_unknown_history = true;
        }
    }

    /// Records that the absent nodes are right to publish now, because this side is a minority or
    /// cannot serve.
    pub(super) fn restart_unclaimed_wait(&mut self, now: Instant) {
        self.unclaimed_since = self.unclaimed_since.map(|_| now);
    }

    /// Schedules the first checks, at random times, once descriptors are published.
    pub(super) fn note_published(&mut self, now: Instant, rng: &mut dyn CryptoRng) {
        if self.next_full_check.is_none() {
            self.next_full_check = self.next_full_check_time(now, rng);
        }
        if self.next_theft_check.is_none() {
            let resumed = self.theft_wait_left.take().map(|left| now + left);
            self.next_theft_check = resumed.or_else(|| self.next_theft_time(now, rng));
        }
    }

    /// Schedules a check of an HSDir that refused a descriptor, and may hold a higher counter.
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
        let times = [
            self.next_full_check,
            self.next_theft_check.filter(|_| self.alarm.is_none()),
            suspects,
        ];
        times.into_iter().flatten().min().filter(|_| self.check.is_none())
    }

    /// Returns the scope of the check that has to begin now, if any. The operator's requests for a
    /// check are numbered, and `latest_request` is the number of the latest.
    pub(super) fn due_scope(&self, latest_request: u64, now: Instant) -> Option<Scope> {
        if self.check.is_some() {
            return None;
        }
        // The number of the last operator request that a check has answered.
        let answered = self.last_full_check.as_ref().map_or(0, |last| last.answers);
        let is_past = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        if latest_request > answered || is_past(self.next_full_check) {
            Some(Scope::All)
        } else if is_past(self.suspects.values().min().copied()) {
            Some(Scope::SuspectHsDirs)
        } else if self.alarm.is_none() && is_past(self.next_theft_check) {
            // During an alarm, frequent checks of all HSDirs replace the theft checks.
            Some(Scope::OneHsDir)
        } else {
            None
        }
    }

    /// Begins a check. `questions` has one entry for each HSDir of each published period, and
    /// `scope` selects among them. `current_period` is the number of the period that clients use
    /// now.
    pub(super) fn begin_check(
        &mut self,
        scope: Scope,
        questions: Vec<Question>,
        current_period: Option<u64>,
        latest_request: u64,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) {
        let instant = now.instant;
        let questions = match scope {
            Scope::All => {
                self.next_full_check = self.next_full_check_time(instant, rng);
                self.next_theft_check = self.next_theft_time(instant, rng);
                self.suspects.clear();
                questions
            }
            Scope::SuspectHsDirs => self.take_suspects(questions, instant, rng),
            Scope::OneHsDir => {
                self.next_theft_check = self.next_theft_time(instant, rng);
                let is_current = |question: &Question| Some(question.period) == current_period;
                questions.into_iter().filter(is_current).choose(rng).into_iter().collect()
            }
        };
        if scope != Scope::All && questions.is_empty() {
            return;
        }
        self.checks_begun += 1;
        let results = questions.iter().map(|_| None).collect();
        let number = self.checks_begun;
        self.check = Some(Check { number, scope, latest_request, questions, asked: 0, results });
        self.finish_if_answered(now, rng);
    }

    /// Returns the questions for the suspect HSDirs that are due. A suspect that has not accepted
    /// the newest descriptor yet is asked later. A suspect that is no longer one of our HSDirs is
    /// dropped.
    fn take_suspects(
        &mut self,
        questions: Vec<Question>,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) -> Vec<Question> {
        let mut before = std::mem::take(&mut self.suspects);
        let mut asked = Vec::new();
        for question in questions {
            let suspect = (question.period, question.position.relay.clone());
            match before.remove(&suspect) {
                None => {}
                Some(at) if at > now => drop(self.suspects.insert(suspect, at)),
                Some(_) if question.has_accepted => asked.push(question),
                Some(_) => drop(self.suspects.insert(suspect, suspect_time(now, rng))),
            }
        }
        asked
    }

    /// Stops all checks, because their results mean nothing while another process publishes.
    ///
    /// `may_resume` means that this process may publish again, as in a cluster. The wait for the
    /// next theft check is then only paused. That way HSDirs see as many checks from a cluster as
    /// from a single machine.
    pub(super) fn stop_checks(&mut self, now: Instant, may_resume: bool) {
        if may_resume && let Some(at) = self.next_theft_check {
            self.theft_wait_left = Some(at.saturating_duration_since(now));
        }
        self.check = None;
        self.next_full_check = None;
        self.next_theft_check = None;
        self.suspects.clear();
    }

    /// Returns the next question, and the ID that its answer has to carry.
    pub(super) fn take_question(&mut self) -> Option<(Question, QuestionId)> {
        let check = self.check.as_mut()?;
        let question = check.questions.get(check.asked)?.clone();
        let id = QuestionId { check_number: check.number, index: check.asked };
        check.asked += 1;
        Some((question, id))
    }

    /// Records an HSDir's answer, and returns what the publisher has to do about it. `instance_of`
    /// returns the instance that owns an introduction point, if the point is published now.
    pub(super) fn note_answer(
        &mut self,
        answer: HsdirAnswer,
        instance_of: impl Fn(&IntroPointDesc) -> Option<usize>,
        published: &DescriptorHistory,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Option<Remedy> {
        let check = self.check.as_mut().filter(|check| check.number == answer.id.check_number)?;
        let question = check.questions.get(answer.id.index)?;
        let mut found = classify(question, answer.held, instance_of, published);
        let unclaimed_max = Duration::from_secs(limits::UNCLAIMED_SECONDS_MAX);
        let has_waited_enough =
            self.unclaimed_since.is_some_and(|since| now.instant - since > unclaimed_max);
        let is_older = found.revision.is_some_and(|revision| revision < question.revision);
        if found.state == HeldState::Foreign && self.has_unknown_history && is_older {
            found.state = HeldState::Older;
        }
        if found.state == HeldState::Foreign && !self.all_nodes_answer && !has_waited_enough {
            found.state = HeldState::Unclaimed;
        }
        let remedy = match (found.state, found.revision) {
            (HeldState::Foreign | HeldState::Unclaimed, Some(theirs))
                if theirs >= question.revision =>
            {
                Some(Remedy::ExceedCounter(question.keys.blinded, theirs))
            }
            (HeldState::Newest | HeldState::Unreachable, _) => None,
            _ if question.has_accepted => Some(Remedy::Upload(question.upload_id)),
            _ => None,
        };
        let state = found.state;
        check.results[answer.id.index] = Some(found);
        match state {
            HeldState::Foreign => self.raise_alarm(now.instant, rng),
            HeldState::Unclaimed => self.note_unclaimed(now.instant, rng),
            _ => {}
        }
        self.finish_if_answered(now, rng);
        remedy
    }

    /// Records a descriptor that may be from a node that does not answer, and checks again soon.
    fn note_unclaimed(&mut self, now: Instant, rng: &mut dyn CryptoRng) {
        if self.unclaimed_since.is_none() {
            tracing::warn!(
                "an HSDir has a descriptor that was not published here: perhaps by a node of the \
                 cluster that does not answer now"
            );
            self.unclaimed_since = Some(now);
        }
        self.check_all_soon(now, rng);
    }

    /// Begins or continues the alarm, because another publisher has signed with our key.
    fn raise_alarm(&mut self, now: Instant, rng: &mut dyn CryptoRng) {
        self.foreign_total += 1;
        if self.alarm.is_none() {
            tracing::error!("{ALARM}");
        }
        self.alarm = Some(0);
        self.check_all_soon(now, rng);
    }

    /// Brings the next check of all HSDirs forward, to find out how many are affected.
    fn check_all_soon(&mut self, now: Instant, rng: &mut dyn CryptoRng) {
        let soon = self.next_full_check_time(now, rng);
        self.next_full_check =
            self.next_full_check.map_or(soon, |next| soon.map(|soon| soon.min(next)));
    }

    fn finish_if_answered(&mut self, now: Now, rng: &mut dyn CryptoRng) {
        let answered = |check: &mut Check| check.results.iter().all(Option::is_some);
        let Some(check) = self.check.take_if(answered) else { return };
        let checked_at = rfc3339(now.wall);
        if check.scope != Scope::All {
            tracing::debug!(hsdirs = check.results.len(), "checked what some HSDirs hold");
            self.partial_checks += 1;
            self.partial_check_ended_at = Some(checked_at);
            return;
        }
        self.full_checks += 1;
        let done = Verification {
            number: self.full_checks,
            answers: check.latest_request,
            checked_at,
            hsdirs: check.results.into_iter().flatten().collect(),
        };
        let has_found_newest = done.count(HeldState::Newest) > 0;
        if let Some(clean_checks) = &mut self.alarm {
            if done.count(HeldState::Foreign) > 0 {
                *clean_checks = 0;
            } else if has_found_newest {
                *clean_checks += 1;
            }
            if *clean_checks >= limits::ALARM_CLEAN_CHECKS {
                self.alarm = None;
                self.next_full_check = self.next_full_check_time(now.instant, rng);
                tracing::warn!("no HSDir holds another publisher's descriptor any more");
            }
        }
        let lost = done.hsdirs.len() as u64 - done.count(HeldState::Newest);
        tracing::debug!(hsdirs = done.hsdirs.len(), lost, "checked what the HSDirs hold");
        self.last_full_check = Some(done);
    }

    /// Returns the time of the next check of all HSDirs: at random around the interval, and sooner
    /// during an alarm.
    fn next_full_check_time(&self, now: Instant, rng: &mut dyn CryptoRng) -> Option<Instant> {
        let alarm_interval = Duration::from_secs(limits::ALARM_CHECK_SECONDS);
        let interval = if self.alarm.is_some() || self.unclaimed_since.is_some() {
            Some(self.interval.map_or(alarm_interval, |usual| usual.min(alarm_interval)))
        } else {
            self.interval
        };
        let percent = rng.random_range(75..=125);
        interval.map(|interval| now + interval * percent / 100)
    }

    fn next_theft_time(&self, now: Instant, rng: &mut dyn CryptoRng) -> Option<Instant> {
        let bounds = limits::THEFT_CHECK_PERCENT_MIN..=limits::THEFT_CHECK_PERCENT_MAX;
        let percent = rng.random_range(bounds);
        self.theft_interval.map(|interval| now + shortened(interval) * percent / 100)
    }

    /// Returns the message for the operator during an alarm.
    pub(super) fn alarm(&self) -> Option<String> {
        self.alarm.map(|_| ALARM.to_owned())
    }
}

/// Returns a random time at which to ask a new suspect HSDir.
fn suspect_time(now: Instant, rng: &mut dyn CryptoRng) -> Instant {
    let bounds = limits::SUSPECT_POLL_SECONDS_MIN..=limits::SUSPECT_POLL_SECONDS_MAX;
    now + Duration::from_secs(rng.random_range(bounds))
}

/// Compares an HSDir's descriptor with the descriptors that we published.
fn classify(
    question: &Question,
    held: Held,
    instance_of: impl Fn(&IntroPointDesc) -> Option<usize>,
    published: &DescriptorHistory,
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
            found.state = HeldState::Unreachable;
            found.error = Some(error);
        }
        Held::Unreadable(error) => {
            found.state = HeldState::Unreadable;
            found.error = Some(error);
        }
        Held::Descriptor(HeldDescriptor { digest, revision, points, .. }) => {
            found.state = if !published.contains(&digest) {
                HeldState::Foreign
            } else if revision >= Some(question.revision) {
                HeldState::Newest
            } else {
                HeldState::Older
            };
            found.revision = revision;
            found.intro_points = points.len();
            found.points = Share::count(points.iter().filter_map(instance_of));
        }
    }
    found
}

#[cfg(test)]
mod tests;
