//! Builds one circuit to a rendezvous point or an HSDir, with several attempts if necessary.
//!
//! The next attempt begins when one fails or is late. The first circuit that is built wins, and the
//! others close.
//!
//! C tor makes at most `hs_service_max_rdv_failures` + 1 attempts. It begins the next attempt after
//! its circuit build timeout plus one second (`hs_circuit.c`, `circuituse.c`). This module does the
//! same, but keeps a late attempt running beside the next: on a slow link the late attempt still
//! finishes first. Circuits through the guards are rate-limited, and each attempt first waits for
//! that limit.

use std::pin::pin;
use std::time::Duration;

use futures::future::{FusedFuture as _, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use rustbalance_runtime as runtime;
use rustbalance_types::sync::Mutex;

/// The expected build time of a core's first circuit: a second on the public network.
const FIRST_ESTIMATE: Duration = Duration::from_secs(1);
/// The extra time that C tor allows for the hop to the rendezvous point.
pub(crate) const LAST_HOP_TIME: Duration = Duration::from_secs(1);
/// The maximum number of *free* retries, which are allowed in addition to
/// `CircuitAttempts::retries`. A retry is free if the attempt before it failed before reaching the
/// rendezvous point. The point has not seen that attempt, and the retry may use another guard.
const FREE_RETRIES_MAX: u32 = 4;

/// How long the circuits of one core take to build: the smoothed mean and deviation of RFC 6298.
#[derive(Debug)]
pub struct BuildTimes(Mutex<SmoothedTime>);

#[derive(Debug)]
struct SmoothedTime {
    mean: Duration,
    deviation: Duration,
}

impl Default for BuildTimes {
    fn default() -> BuildTimes {
        BuildTimes(Mutex::new(SmoothedTime { mean: FIRST_ESTIMATE, deviation: FIRST_ESTIMATE / 4 }))
    }
}

impl BuildTimes {
    /// Records the time of a build.
    pub fn note(&self, time: Duration) {
        let mut times = self.0.lock();
        times.deviation = (3 * times.deviation + times.mean.abs_diff(time)) / 4;
        times.mean = (7 * times.mean + time) / 8;
    }

    /// Returns the time after which an attempt counts as late.
    pub fn late_after(&self) -> Duration {
        let SmoothedTime { mean, deviation } = *self.0.lock();
        mean + 4 * deviation + LAST_HOP_TIME
    }
}

/// The attempts at one circuit: how many, how far apart, and how each is made.
pub struct CircuitAttempts<Wait, Build, E> {
    /// How many attempts may follow the first.
    pub retries: u32,
    /// How long an attempt may run before the next attempt begins beside it.
    pub late_after: Duration,
    /// Waits until the rate limit allows an attempt. If the wait fails, that attempt is not made.
    pub wait_for_rate_limit: Wait,
    /// Makes the attempt with the given number, counted from 0.
    pub build: Build,
    /// Whether an error occurred before the circuit reached the rendezvous point.
    pub is_before_point: fn(&E) -> bool,
}

impl<Wait, Build, E> CircuitAttempts<Wait, Build, E> {
    /// Runs the attempts. Returns the first circuit that is built, or the last error.
    pub async fn first_built<T, WaitFuture, BuildFuture>(self) -> Result<T, E>
    where
        Wait: Fn() -> WaitFuture,
        WaitFuture: Future<Output = Result<(), E>>,
        Build: Fn(u32) -> BuildFuture,
        BuildFuture: Future<Output = Result<T, E>>,
    {
        // Returns a future that completes when an attempt may begin, after `delay` at the earliest.
        let start_after = |delay: Duration| {
            let rate_limit = (self.wait_for_rate_limit)();
            let start = async move {
                if !delay.is_zero() {
                    runtime::sleep(delay).await;
                }
                rate_limit.await
            };
            start.fuse()
        };
        // `next_start` is terminated while no further attempt is planned.
        let mut next_start = pin!(start_after(Duration::ZERO));
        let mut running = FuturesUnordered::new();
        let mut begun = 0;
        let mut free_retries = 0;
        loop {
            let error = tokio::select! {
                biased;
                Some(built) = running.next() => match built {
                    Ok(circuit) => return Ok(circuit),
                    Err(error) => {
                        let is_free =
                            free_retries < FREE_RETRIES_MAX && (self.is_before_point)(&error);
                        free_retries += u32::from(is_free);
                        if begun <= self.retries + free_retries {
                            next_start.set(start_after(Duration::ZERO));
                        }
                        error
                    }
                },
                start = &mut next_start => match start {
                    Ok(()) => {
                        running.push((self.build)(begun));
                        begun += 1;
                        if begun <= self.retries + free_retries {
                            next_start.set(start_after(self.late_after));
                        }
                        continue;
                    }
                    Err(error) => error,
                },
            };
            if running.is_empty() && next_start.is_terminated() {
                return Err(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::time::Duration;

    use super::{BuildTimes, CircuitAttempts, FREE_RETRIES_MAX, LAST_HOP_TIME};

    /// The outcome of an attempt.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Fate {
        Built,
        Failed,
        Refused,
        Silent,
        /// The attempt succeeds once the next has begun.
        Late,
        /// The attempt fails once the next has begun.
        LateFailure,
        /// The attempt gets no turn.
        NoTurn,
    }
    use Fate::{Built, Failed, Late, LateFailure, NoTurn, Refused, Silent};

    /// The number of the attempt that wins, and how many were made.
    async fn attempt(retries: u32, fates: &[Fate]) -> (Result<u32, Fate>, usize) {
        let (made, another) = (&Cell::new(0), &tokio::sync::Notify::new());
        let wait_for_rate_limit =
            || ready(if fates[made.get()] == NoTurn { Err(NoTurn) } else { Ok(()) });
        let build = |number| {
            let fate = fates[made.replace(made.get() + 1)];
            another.notify_waiters();
            let next = another.notified();
            async move {
                match fate {
                    Built => {}
                    Late => next.await,
                    LateFailure => {
                        next.await;
                        return Err(Failed);
                    }
                    Silent => pending().await,
                    _ => return Err(fate),
                }
                Ok(number)
            }
        };
        let late_after = Duration::from_millis(5);
        let is_before_point = |fate: &Fate| *fate == Refused;
        let won =
            CircuitAttempts { retries, late_after, wait_for_rate_limit, build, is_before_point }
                .first_built()
                .await;
        (won, made.get())
    }

    #[tokio::test]
    async fn there_is_one_attempt_more_than_the_failures_that_the_consensus_allows() {
        assert_eq!(attempt(1, &[Built, Built]).await, (Ok(0), 1));
        assert_eq!(attempt(1, &[Failed, Built]).await, (Ok(1), 2));
        assert_eq!(attempt(1, &[Failed, Failed, Built]).await, (Err(Failed), 2));
        assert_eq!(attempt(2, &[Failed, Failed, Built]).await, (Ok(2), 3));
        assert_eq!(attempt(1, &[NoTurn, Built]).await, (Err(NoTurn), 0));
        assert_eq!(attempt(1, &[Failed, NoTurn]).await, (Err(NoTurn), 1));
    }

    #[tokio::test]
    async fn a_late_attempt_goes_on_beside_the_next() {
        assert_eq!(attempt(1, &[Silent, Built]).await, (Ok(1), 2));
        assert_eq!(attempt(1, &[Late, Silent]).await, (Ok(0), 2));
    }

    /// If each of the two events began an attempt of its own, their number would double each time.
    #[tokio::test]
    async fn an_attempt_that_is_late_and_then_fails_is_replaced_once() {
        let fates = [LateFailure, LateFailure, LateFailure, Failed, Built];
        assert_eq!(attempt(3, &fates).await, (Err(Failed), 4));
    }

    #[tokio::test]
    async fn a_few_refusals_of_a_guard_do_not_count() {
        assert_eq!(attempt(1, &[Refused, Refused, Failed, Built]).await, (Ok(3), 4));
        assert_eq!(attempt(1, &[Refused; 10]).await, (Err(Refused), 2 + FREE_RETRIES_MAX as usize));
    }

    #[test]
    fn an_attempt_is_late_a_second_after_nearly_all_others_have_ended() {
        let times = BuildTimes::default();
        (0..100).for_each(|_| times.note(Duration::from_millis(300)));
        assert!(times.late_after() < Duration::from_millis(310) + LAST_HOP_TIME);
        (0..20).for_each(|turn| times.note(Duration::from_secs(2 + turn % 2)));
        assert!(times.late_after() > Duration::from_secs(3) + LAST_HOP_TIME);
    }
}
