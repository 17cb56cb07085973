//! Finds the highest fixed rate of new visitors at which nine in ten have their file in time.
//!
//! The rates are steps of a fixed ladder. The search begins at the model's rate, and goes up while
//! a rate passes or down while it fails. Each visitor has a circuit of its own, and leaves when its
//! time is over.

use std::io::Read as _;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kit::{fresh_user, pause};
use rustbalance_lab::ClientCheck;
use rustbalance_lab::client::sha256;

use super::SCALE;
use super::draw::RelayLimits;
use super::figures::{IS_MACHINE_FULL, MODEL, RATE};
use crate::bench::Level;
use crate::cost::{FULL_PERCENT, cost_of};
use crate::sample::{STUCK, Values};
use crate::site::{SMOKE_PATIENCE, Site};
use crate::subject::Subject;
use crate::threads::sleep_until;
use crate::web;

/// What each visitor fetches.
const FILE_BYTES: usize = 300_000;
/// The time for that. A shorter one would fail the smallest relays even at rest.
const PATIENCE: Duration = Duration::from_secs(15);
/// The visitors a second on the lowest step of the ladder, which is 30 Mbit/s in life.
const LOWEST_RATE: f64 = 0.25;
/// Each step of the ladder is this many times the one below.
const STEP: f64 = 1.25;
/// The search begins at no more than so many visitors a second for each core.
const FIRST_RATE_PER_CORE: f64 = 1.5;

/// The search for one subject that serves.
pub(super) struct Search<'a> {
    pub(super) site: &'a Site,
    pub(super) subject: &'a Subject,
    pub(super) level: Level,
    pub(super) cores: usize,
    pub(super) limits: RelayLimits,
}

/// The outcome of one rate.
#[derive(Clone, Copy)]
struct RateOutcome {
    has_passed: bool,
    /// The busy part of all the machine's CPUs meanwhile.
    machine_percent: f64,
    /// The subject's CPU time, as a percentage of one CPU.
    subject_percent: f64,
}

impl Search<'_> {
    /// Returns the figures. The rate is 0 if the lowest step fails.
    pub(super) fn run(&self) -> Result<Values> {
        let check = ClientCheck::start(&self.site.lab, &self.site.clients)?;
        let begun = Instant::now();
        let visitors = |kb: f64| kb * 1e3 / FILE_BYTES as f64;
        let step_below = |rate: f64| (rate / LOWEST_RATE).log(STEP).floor().max(0.0) as i32;
        let rate = |step: i32| LOWEST_RATE * STEP.powi(step);
        // A rate above that of the guards could pass only because a step is short.
        let top = step_below(visitors(self.limits.guards_kb));
        let expected = visitors(self.limits.model_kb).min(FIRST_RATE_PER_CORE * self.cores as f64);
        let first = step_below(expected * STEP).min(top);
        let steps = if self.level == Level::Smoke { first..=first } else { 0..=top };
        let mut outcomes = Vec::new();
        let highest = highest_passing(first, steps, |step| {
            let outcome = self.offer(rate(step))?;
            outcomes.push((step, outcome));
            Ok(outcome.has_passed)
        })?;
        ensure!(self.level != Level::Smoke || highest.is_some(), "the visitors were not served");
        let span = begun..Instant::now();
        // The control needs longer to find a stuck process than a visitor waits.
        pause(self.level.pick(Duration::ZERO, PATIENCE, PATIENCE));
        let above = highest.map_or(0, |step| step + 1);
        let last = outcomes.iter().filter(|(step, _)| *step <= above).max_by_key(|(step, _)| *step);
        let (_, last) = last.expect("the search has tried the highest step, or the one above");
        let mbit = |rate: f64| rate * FILE_BYTES as f64 * 8e-6 * f64::from(SCALE);
        let is_machine_full = !last.has_passed && last.machine_percent >= FULL_PERCENT;
        Ok(Values::from([
            (RATE, highest.map_or(0.0, |step| mbit(rate(step)))),
            (MODEL, mbit(visitors(self.limits.model_kb))),
            ("guards_mbit", mbit(visitors(self.limits.guards_kb))),
            (STUCK, check.stuck_during(&span) as f64),
            ("machine_percent", last.machine_percent),
            ("subject_percent_of_a_cpu", last.subject_percent),
            (IS_MACHINE_FULL, f64::from(u8::from(is_machine_full))),
        ]))
    }

    /// Offers so many visitors a second. Those of the first quarter of the time fill the queues,
    /// and are not counted. Further ones keep coming until the counted ones have decided the
    /// outcome.
    fn offer(&self, rate: f64) -> Result<RateOutcome> {
        let seconds = self.level.pick(2.0, 40.0, 120.0);
        let first = (rate * seconds / 4.0) as usize;
        let counted =
            first..first + ((rate * seconds * 0.75) as usize).max(self.level.pick(1, 10, 30));
        let patience = self.level.pick(SMOKE_PATIENCE, PATIENCE, PATIENCE);
        let late_max = counted.len() / 10;
        let body = self.site.web.body(FILE_BYTES)?;
        let [served, late] = [0, 0].map(AtomicUsize::new);
        let [is_over, is_damaged] = [false, false].map(AtomicBool::new);
        let is_decided =
            || late.load(Relaxed) > late_max || served.load(Relaxed) >= counted.len() - late_max;
        let visit = |number: usize, due: Instant| {
            let file = self.fetch(number, &body.path, due + patience, &is_over);
            let hash = file.as_deref().map(sha256);
            is_damaged.fetch_or(hash.is_some_and(|hash| hash != body.sha256), Relaxed);
            if counted.contains(&number) && !is_over.load(Relaxed) {
                (if file.is_some() { &served } else { &late }).fetch_add(1, Relaxed);
            }
        };
        let cost = std::thread::scope(|scope| {
            let measured = cost_of(&self.subject.tree, || {
                let started = Instant::now();
                for number in (0..).take_while(|_| !is_decided()) {
                    let due = started + Duration::from_secs_f64(number as f64 / rate);
                    sleep_until(due);
                    scope.spawn(move || visit(number, due));
                }
                Ok(())
            });
            is_over.store(true, Relaxed);
            measured.map(|((), cost)| cost)
        })?;
        ensure!(!is_damaged.into_inner(), "a file arrived damaged");
        let outcome = RateOutcome {
            has_passed: late.load(Relaxed) <= late_max,
            machine_percent: cost.machine_percent,
            subject_percent: 100.0 * cost.cpu_seconds / cost.seconds,
        };
        // The counts end with the decision, so they do not say how many visitors a rate serves.
        eprintln!(
            "  {rate:.2} visitors a second: {}; machine {:.0} %, subject {:.1} % of a CPU",
            if outcome.has_passed { "passed" } else { "failed" },
            outcome.machine_percent,
            outcome.subject_percent
        );
        if !outcome.has_passed {
            // The relays still send the cells that they have queued for visitors who have left.
            pause(PATIENCE / 3);
        }
        Ok(outcome)
    }

    /// Returns the file at `path`, if it arrives whole before the `deadline` and the step's end.
    fn fetch(
        &self,
        number: usize,
        path: &str,
        deadline: Instant,
        is_over: &AtomicBool,
    ) -> Option<Vec<u8>> {
        let left =
            || deadline.checked_duration_since(Instant::now()).filter(|_| !is_over.load(Relaxed));
        let client = self.site.client(number).clone().with_timeout(left()?);
        let mut stream = web::request(&client, &self.subject.onion, &fresh_user(), path).ok()?;
        let mut answer = Vec::new();
        let mut piece = vec![0; 64 * 1024];
        loop {
            stream.set_timeout(left()?).ok()?;
            let count = stream.read(&mut piece).ok().filter(|count| *count > 0)?;
            answer.extend_from_slice(&piece[..count]);
            let head = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
            if let Some(head) = head.filter(|head| answer.len() >= head + 4 + FILE_BYTES) {
                return Some(answer.split_off(head + 4));
            }
        }
    }
}

/// Returns the highest of `steps` that `passes`, by walking up or down from the `first`.
fn highest_passing(
    first: i32,
    steps: std::ops::RangeInclusive<i32>,
    mut passes: impl FnMut(i32) -> Result<bool>,
) -> Result<Option<i32>> {
    if passes(first)? {
        let mut highest = first;
        while highest < *steps.end() && passes(highest + 1)? {
            highest += 1;
        }
        return Ok(Some(highest));
    }
    for step in (*steps.start()..first).rev() {
        if passes(step)? {
            return Ok(Some(step));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::highest_passing;

    #[test]
    fn the_search_finds_the_same_step_from_above_and_from_below() {
        for first in 0..=9 {
            let found = |limit| highest_passing(first, 0..=9, |step| Ok(step <= limit)).ok();
            assert_eq!([-1, 0, 4, 20].map(found), [None, Some(0), Some(4), Some(9)].map(Some));
        }
    }
}
