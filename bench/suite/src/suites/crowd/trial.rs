//! Sends the visitors of one trial, and reads the machine and the status meanwhile.
//!
//! ```text
//!   pages        |  0.7  |  1.2  |   2   |   4   |  0.5, until they are served again
//!   small pages                  | . . . | . . . |
//!   counted          ----    ----    ----    ----
//! ```

use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustbalance_load::{Browser, Circuits, Failure, Plan};
use sha2::{Digest as _, Sha256};

use super::NAME;
use super::figures::{FULL_AFTER, LIMIT_USED, OF_WHAT_FITS};
use super::plan::{AFTERWARDS, CrowdCase, OBJECTS};
use super::service::{CrowdService, OBJECT, PAGE, SMALL_PAGE, SentBytes, SiteFile};
use super::tally::{self, Attempt, has_full_link};
use crate::bench::Level;
use crate::browsers;
use crate::cost::{BUSY, machine_busy, percent_of_machine};
use crate::sample::{STUCK, Values};
use crate::threads::sleep_until;

/// Occasional small pages a second.
const SMALL_RATE: f64 = 0.5;
/// The time between two questions for the status, and between two checks for a recovery.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A trial that has begun.
struct CrowdTrial<'a> {
    service: &'a CrowdService<'a>,
    begun: Instant,
    /// The visits that have ended; written by the thread of each [`Arrivals`].
    attempts: Mutex<Vec<Attempt>>,
}

/// Visitors who come for one file at a fixed rate.
struct Arrivals {
    file: SiteFile,
    per_second: f64,
    /// Since the trial's beginning.
    span: Range<Duration>,
    /// Whether they follow a crowd, and so stop coming once they are served.
    ends_at_recovery: bool,
}

/// The counters at one instant.
struct Counters {
    read_at: Instant,
    machine_busy: Duration,
    sent: SentBytes,
    /// No number if a guard has not answered.
    limited_bytes: f64,
}

/// Runs the trial of a service, and returns the figures of each load.
///
/// # Errors
/// When visitors cannot be sent, a page has a wrong byte, or a smoke run gets no page.
pub(crate) fn run(service: &CrowdService<'_>, level: Level) -> Result<Vec<Values>> {
    let plan = service.plan;
    let trial = &CrowdTrial { service, begun: Instant::now(), attempts: Mutex::default() };
    let all_arrivals = trial.arrivals();
    let steps = 0..plan.loads.len();
    let (mut figures, full_after) = std::thread::scope(|scope| -> Result<_> {
        let senders = all_arrivals.iter().map(|arrivals| scope.spawn(|| trial.send(arrivals)));
        let senders = Vec::from_iter(senders);
        let poll = || Vec::from_iter(steps.clone().map(|step| trial.wait_for_full_link(step)));
        let poller = scope.spawn(poll);
        let figures = Vec::from_iter(steps.clone().map(|step| trial.watch(step)));
        senders.into_iter().try_for_each(|sender| sender.join().expect("no sender panics"))?;
        Ok((figures, poller.join().expect("the poller does not panic")))
    })?;
    let attempts = trial.attempts();
    std::fs::write(service.logs.join("visits.log"), tally::list(&attempts))?;
    let is_damaged = |attempt: &Attempt| attempt.outcome == Err(Failure::WrongHash);
    ensure!(!attempts.iter().any(is_damaged), "a page arrived damaged");
    ensure!(level != Level::Smoke || attempts.iter().any(Attempt::is_served), "no page arrived");
    for (step, (values, full_after)) in figures.iter_mut().zip(full_after).enumerate() {
        let mut span = plan.timing.span(step);
        values.extend(tally::count(plan, step, &attempts));
        values.extend(full_after.map(|time| (FULL_AFTER, time.as_secs_f64())));
        if all_arrivals.iter().any(|one| one.ends_at_recovery && one.span.start == span.end) {
            values.extend(tally::recovery_figures(&attempts, span.end));
            span.end = trial.begun.elapsed();
        }
        let stuck = service.check.stuck_during(&(trial.begun + span.start..trial.begun + span.end));
        values.insert(STUCK, stuck as f64);
    }
    Ok(figures)
}

impl CrowdTrial<'_> {
    /// Returns all visitors of the trial.
    fn arrivals(&self) -> Vec<Arrivals> {
        let plan = self.service.plan;
        let file = if plan.case == CrowdCase::Browsers { OBJECT } else { PAGE };
        let fixed =
            |file, per_second, span| Arrivals { file, per_second, span, ends_at_recovery: false };
        let mut all = Vec::new();
        for (step, load) in plan.loads.iter().enumerate() {
            let span = plan.timing.span(step);
            all.push(fixed(file, load * plan.capacity(), span.clone()));
            if !plan.is_crowd(*load) {
                continue;
            }
            all.push(fixed(SMALL_PAGE, SMALL_RATE, span.clone()));
            if step + 1 == plan.loads.len() {
                let span = span.end..span.end + plan.timing.afterwards;
                let per_second = AFTERWARDS * plan.capacity();
                all.push(Arrivals { file, per_second, span, ends_at_recovery: true });
            }
        }
        all
    }

    /// Sends visitors at their time, and returns when the last one has left. Moves the calling
    /// thread into the clients' network namespace.
    fn send(&self, arrivals: &Arrivals) -> Result<()> {
        let CrowdService { plan, onion, clients, socks, .. } = self.service;
        let Arrivals { file, per_second, span, ends_at_recovery } = arrivals;
        let load = Plan {
            circuits: Circuits::Fresh,
            duration: span.end - span.start,
            timeout: plan.timing.patience,
            expect_sha256: Some(Sha256::digest(file.content()).into()),
            ..browsers::plan(socks, &format!("http://{onion}{}", file.path), *per_second)?
        };
        let stop = async {
            while !ends_at_recovery || tally::recovery(&self.attempts(), span.start).is_none() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let assets = vec![OBJECT.path.parse()?; OBJECTS - 1];
        let browser =
            Browser { assets, pages: 1, pause: Duration::ZERO, websocket: None, download: None };
        sleep_until(self.begun + span.start);
        browsers::send(&clients[0], load, (*file == OBJECT).then_some(browser), stop, |sample| {
            self.attempts.lock().unwrap_or_else(PoisonError::into_inner).push(Attempt {
                is_small: *file == SMALL_PAGE,
                number: (sample.intended.as_secs_f64() * per_second).round() as usize,
                begun: span.start + sample.intended,
                ended: span.start + sample.ended,
                bytes: sample.bytes,
                outcome: sample.outcome,
            });
        })
    }

    /// Waits for the end of a load. Returns how busy the CPUs and the links were while it counted.
    fn watch(&self, step: usize) -> Values {
        let plan = self.service.plan;
        let span = plan.timing.counted_span(step);
        let [first, last] = [span.start, span.end].map(|time| {
            sleep_until(self.begun + time);
            Counters {
                read_at: Instant::now(),
                machine_busy: machine_busy(),
                sent: self.service.sent_bytes(),
                limited_bytes: self.service.limited_bytes().map_or(f64::NAN, |bytes| bytes as f64),
            }
        });
        let seconds = (last.read_at - first.read_at).as_secs_f64();
        let busy =
            percent_of_machine(last.machine_busy.saturating_sub(first.machine_busy), seconds);
        let limit_bytes = f64::from(plan.limit_bytes_per_second()) * seconds;
        let all = (last.sent.all - first.sent.all) as f64;
        let to_guards = (last.sent.guards - first.sent.guards) as f64;
        let to_first_guard = (last.sent.first_guard - first.sent.first_guard) as f64;
        let of_what_fits = tally::count(plan, step, &self.attempts())[OF_WHAT_FITS];
        let load = plan.loads[step];
        eprintln!(
            "{NAME}: {plan}, {load} times: {of_what_fits:.0} % of what fits, CPUs {busy:.0} % busy"
        );
        if let Some(status) = self.service.status() {
            // The figures do not depend on this file.
            let path = self.service.logs.join(format!("status-{load}.json"));
            let _ = std::fs::write(path, status.to_string());
        }
        Values::from([
            (BUSY, busy),
            (LIMIT_USED, 100.0 * (last.limited_bytes - first.limited_bytes) / limit_bytes),
            ("sent_mbit", all * 8e-6 / seconds),
            ("sent_to_first_guard_percent", 100.0 * to_first_guard / all),
            ("sent_past_the_guards_percent", 100.0 * (all - to_guards) / all),
        ])
    }

    /// Returns the time from a load's beginning until the status has a full link, if it gets one.
    fn wait_for_full_link(&self, step: usize) -> Option<Duration> {
        let span = self.service.plan.timing.span(step);
        let mut due = span.start;
        while due < span.end {
            sleep_until(self.begun + due);
            if self.service.status().is_some_and(|status| has_full_link(&status)) {
                return Some(self.begun.elapsed() - span.start);
            }
            due = self.begun.elapsed() + POLL_INTERVAL;
        }
        None
    }

    /// Returns the visits that have ended, in the order of their beginning.
    fn attempts(&self) -> Vec<Attempt> {
        let mut attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner).clone();
        attempts.sort_by_key(|attempt| attempt.begun);
        attempts
    }
}
