//! Visits an onion service as a client does, and reports each step: the work of
//! `rustbalance probe`. `rustbalance_node` calls [`run`], on the control core of a running process
//! or with a Tor stack of the command's own. The publisher uses only its steps (`take_over`).
//!
//! ```text
//!   directory --> all HSDirs --> puzzle --> rendezvous point --> introduction --> rendezvous
//!                                  ^                                                |    |
//!                                  '---------- a step fails: the next point --------'    v
//!                                     the untried points <-- first byte <-- stream <-----'
//! ```
//!
//! Its circuits have the lowest priority under the rate limit, below those of this process's
//! clients.

mod hsdirs;
mod instance;
mod stream;
pub(crate) mod take_over;
mod target;
pub(crate) mod visit;

use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _};
use rand::seq::SliceRandom as _;
use rustbalance_runtime as runtime;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use rustbalance_types::clock;
pub use rustbalance_types::probe_report::{ProbeReport, ProbeStep, ProbeStepKind};
use rustbalance_types::secret::SecretBytes;
use tor_netdir::{MdReceiver as _, Timeliness};

pub use self::target::{ProbeAddress, ProbePath, ProbeTarget, ProbeTargetError};
use crate::client::rendezvous::{DescribedService, NumberedPoint, raised_effort};
use crate::client::steps::{StepError, StepFailure, StepLog, milliseconds, redacted_ascii};
use crate::limits;
use crate::puzzle::v1;

/// The arguments of a probe besides its target.
#[derive(Debug)]
pub struct ProbeOptions {
    /// The secret key of an authorized client.
    pub client_key: Option<SecretBytes<32>>,
    /// Whether a puzzle may be compiled to machine code, which solves it faster.
    pub may_compile: bool,
    /// When the probe began. The time until [`run`] is reported as the step `directory`.
    pub began: Instant,
}

/// Waits, with a time limit, until the directory of a newly started Tor stack is current and
/// complete. A directory counts as usable before that, but a hash ring that lacks some relays
/// leads to the wrong HSDirs.
pub async fn wait_for_directory(pool: &CircuitPool, target: &ProbeTarget) {
    let is_complete = || {
        pool.directory().netdir(Timeliness::Timely).is_ok_and(|netdir| {
            let relays_min = netdir.n_missing() * limits::CLIENT_PROBE_RELAYS_PER_MISSING_MIN;
            clock::wall() < netdir.lifetime().valid_until() && netdir.relays().count() >= relays_min
        })
    };
    let wait_max = Duration::from_secs(limits::CLIENT_PROBE_DIRECTORY_SECONDS_MAX);
    let deadline = clock::now() + wait_max.min(target.time_limit() / 4);
    while !is_complete() && clock::now() < deadline {
        runtime::sleep(Duration::from_millis(limits::CLIENT_PROBE_DIRECTORY_POLL_MS)).await;
    }
}

/// Visits `target` with circuits from `pool`. Ends within the target's time limit.
pub async fn run(pool: &CircuitPool, target: &ProbeTarget, options: ProbeOptions) -> ProbeReport {
    let ProbeOptions { client_key, may_compile, began } = options;
    let log = StepLog::new(began, target.time_limit());
    let fetched = hsdirs::fetch(pool, &log, target.address.onion, client_key).boxed_local().await;
    let (descriptor, keys) = match fetched {
        Ok(fetched) => fetched,
        Err(failure) => return report(&log, target, clock::since(began), Err(failure)),
    };
    let service = DescribedService {
        pool,
        purpose: Purpose::Poll,
        descriptor: Some(&descriptor),
        keys: &keys,
        may_compile,
    };
    let mut points: Vec<NumberedPoint<'_>> =
        (1..=usize::from(limits::INTRO_POINTS_MAX)).zip(descriptor.intro_points()).collect();
    points.shuffle(&mut rand::rng());
    let effort = v1::suggested_effort(&descriptor, clock::wall());
    let attempt =
        |index: usize, effort: u32| service.join(&log, points[index], effort).boxed_local();
    let (joined, attempts) = try_points(&log, points.len(), effort, attempt).await;
    let outcome = match joined {
        Ok(circuit) => stream::request(&log, &circuit, target).boxed_local().await,
        Err(failure) => Err(failure),
    };
    let time_to_outcome = clock::since(began);
    // Check the untried points too, unless the service suggests an effort. Such a service is
    // overloaded, and each check would cost a solution.
    if effort.unwrap_or(0) == 0 {
        let untried = futures::stream::iter(points.iter().copied().skip(attempts));
        let check = |point| check_point(&service, &log, point).boxed_local();
        untried.for_each_concurrent(limits::CLIENT_PROBE_POINTS_AT_ONCE_MAX, check).await;
    }
    report(&log, target, time_to_outcome, outcome)
}

/// Returns the report of a probe that could not get a Tor directory. `cause` says why.
pub fn without_directory(target: &ProbeTarget, began: Instant, cause: String) -> ProbeReport {
    let log = StepLog::new(began, target.time_limit());
    let failed = Err(StepError::Failed(cause));
    let outcome = log.note(ProbeStepKind::Directory, None, began, failed);
    report(&log, target, clock::since(began), outcome)
}

/// Moves the steps of `log` into a report. A successful `outcome` has the HTTP status, if there is
/// one. `docs/reference/probe.md` describes the fields.
fn report(
    log: &StepLog,
    target: &ProbeTarget,
    time: Duration,
    outcome: Result<Option<u16>, StepFailure>,
) -> ProbeReport {
    let failure = outcome.as_ref().err();
    ProbeReport {
        address: target.address.to_string(),
        served: failure.is_none(),
        time_ms: milliseconds(time),
        failed_step: failure.map(|failure| failure.step),
        cause: failure.map(|failure| redacted_ascii(&failure.error.to_string())),
        http_status: outcome.as_ref().ok().copied().flatten(),
        steps: log.take_steps(),
    }
}

/// Tries the introduction points in turn, until an attempt succeeds. `attempt` gets the index of a
/// point and the effort to use. `points` is at least 1, and `effort` is `None` without a puzzle.
///
/// Returns the result and the number of attempts. If all attempts fail, the result is the first
/// failure at the furthest step that any attempt has reached.
async fn try_points<T, F: Future<Output = Result<T, StepFailure>>>(
    log: &StepLog,
    points: usize,
    effort: Option<u32>,
    attempt: impl Fn(usize, u32) -> F,
) -> (Result<T, StepFailure>, usize) {
    let mut effort = effort.map(|effort| effort.min(limits::CLIENT_PROBE_EFFORT_MAX));
    let mut furthest: Option<StepFailure> = None;
    let mut attempts = 0;
    loop {
        let result = attempt(attempts % points, effort.unwrap_or(0)).await;
        attempts += 1;
        let failure = match result {
            Ok(joined) => return (Ok(joined), attempts),
            Err(failure) => failure,
        };
        if failure.step == ProbeStepKind::Rendezvous {
            effort = effort.map(raised_effort);
        }
        let failure = match furthest.take() {
            Some(earlier) if earlier.step >= failure.step => earlier,
            _ => failure,
        };
        if attempts >= points.max(limits::CLIENT_PROBE_ATTEMPTS) || log.is_over() {
            return (Err(failure), attempts);
        }
        furthest = Some(failure);
    }
}

/// Checks that a point leads to a rendezvous, without opening a stream. Records all steps of that
/// check as one step in `log`.
async fn check_point(service: &DescribedService<'_>, log: &StepLog, point: NumberedPoint<'_>) {
    if log.is_over() {
        return;
    }
    let began = clock::now();
    let unreported = log.with_same_deadline();
    let result = match service.join(&unreported, point, 0).boxed_local().await {
        Ok(_circuit) => Ok(((), "leads to a rendezvous".to_owned())),
        Err(failure) if failure.step == ProbeStepKind::IntroductionPoint => Err(failure.error),
        Err(failure) => Err(StepError::Failed(format!("{}: {}", failure.step, failure.error))),
    };
    // The result of the probe does not depend on this point.
    let _ = log.note(ProbeStepKind::IntroductionPoint, Some(point.0), began, result);
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::ProbeStepKind::{IntroductionPoint, Rendezvous, RendezvousPoint};
    use super::{ProbeStepKind, StepError, StepFailure, StepLog, try_points};

    /// Lets the attempts fail at these steps, and the next one succeed. Returns the step that is
    /// blamed, and the point and the effort of each attempt.
    fn attempts(
        seconds: u64,
        points: usize,
        effort: Option<u32>,
        failures: &[ProbeStepKind],
    ) -> (Option<ProbeStepKind>, Vec<(usize, u32)>) {
        let log = StepLog::new(clock::now(), Duration::from_secs(seconds));
        let calls = RefCell::new(Vec::new());
        let attempt = |point: usize, effort: u32| {
            let step = failures.get(calls.borrow().len()).copied();
            calls.borrow_mut().push((point, effort));
            let failure = step.map(|step| StepFailure { step, error: StepError::NoAnswer });
            std::future::ready(failure.map_or(Ok(()), Err))
        };
        let (result, count) =
            futures::executor::block_on(try_points(&log, points, effort, attempt));
        assert_eq!(count, calls.borrow().len());
        (result.err().map(|failure| failure.step), calls.take())
    }

    #[test]
    fn attempts_are_bounded_by_the_points_and_by_the_time() {
        let refusals = [IntroductionPoint; 100];
        let (blamed, calls) = attempts(600, 3, None, &refusals);
        assert_eq!(blamed, Some(IntroductionPoint));
        assert_eq!(calls, [(0, 0), (1, 0), (2, 0), (0, 0), (1, 0), (2, 0)]);
        assert_eq!(attempts(600, 20, None, &refusals).1.len(), 20);
        assert_eq!(attempts(0, 20, None, &refusals).1.len(), 1);
        assert_eq!(attempts(600, 20, None, &refusals[..1]), (None, vec![(0, 0), (1, 0)]));
    }

    #[test]
    fn the_step_that_came_furthest_is_blamed() {
        let mut failures = [RendezvousPoint; 6];
        failures[1] = Rendezvous;
        failures[2] = IntroductionPoint;
        assert_eq!(attempts(600, 3, None, &failures).0, Some(Rendezvous));
    }

    #[test]
    fn the_effort_rises_only_with_a_puzzle_and_after_an_unanswered_introduction() {
        let efforts = |effort: Option<u32>| -> Vec<u32> {
            let (_, calls) = attempts(600, 3, effort, &[Rendezvous, IntroductionPoint, Rendezvous]);
            calls.into_iter().map(|(_, effort)| effort).collect()
        };
        assert_eq!(efforts(None), [0, 0, 0, 0]);
        assert_eq!(efforts(Some(0)), [0, 8, 8, 16]);
        assert_eq!(efforts(Some(u32::MAX)), [10_000; 4]);
    }
}
