//! Sleeping and deadlines, on the calling core's driver.
//!
//! Every crate calls these functions and not a runtime's own, so that the same code runs on a data
//! core's ring, on the control core, and in a test.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use pin_project_lite::pin_project;

use crate::timers::{self, Timer};

thread_local! {
    /// The cached time: this data core's last reading of the clock.
    static NOW: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the time at which the calling core's batch began; cached, because arti asks several
/// times for each cell. On a thread that is not a data core, reads the clock. The result is never
/// ahead of the clock, and lags by at most one batch of tasks, which is small compared with any
/// round trip through Tor.
pub fn now() -> Instant {
    NOW.get().unwrap_or_else(Instant::now)
}

/// Returns [`now`] as the time since the first call, which fits an atomic integer.
pub fn uptime() -> Duration {
    static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);
    now().saturating_duration_since(*BEGUN)
}

/// The cached clock of a data core; dropping it ends the caching.
pub(crate) struct Clock(());

impl Clock {
    /// Start caching: from now on [`now`] does not read the clock on this thread.
    pub(crate) fn start() -> Clock {
        let clock = Clock(());
        clock.read();
        clock
    }

    pub(crate) fn read(&self) -> Instant {
        let now = Instant::now();
        NOW.set(Some(now));
        now
    }
}

impl Drop for Clock {
    fn drop(&mut self) {
        NOW.set(None);
    }
}

/// A future that is ready at a deadline; on a data core, not before [`now`] has reached the
/// deadline. It may be polled and dropped on any core.
#[derive(Debug)]
pub struct Sleep(TimerKind);

#[derive(Debug)]
enum TimerKind {
    Core(Timer),
    Tokio(Pin<Box<tokio::time::Sleep>>),
    Over,
}

/// The timeout expired before the future was ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the time is over")]
pub struct Elapsed;

/// Sleep until `at`.
pub fn sleep_until(at: Instant) -> Sleep {
    if timers::are_here() {
        return Sleep(TimerKind::Core(Timer::new(at)));
    }
    Sleep(TimerKind::Tokio(Box::pin(tokio::time::sleep_until(at.into()))))
}

/// Sleep for `duration`.
pub fn sleep(duration: Duration) -> Sleep {
    // Longer than any process runs; `Instant` has a maximum.
    const YEARS: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
    sleep_until(Instant::now() + duration.min(YEARS))
}

/// Returns a sleep that is ready at its first poll. `sleep(Duration::ZERO)`, in contrast, waits for
/// the timers' next tick.
pub fn no_sleep() -> Sleep {
    Sleep(TimerKind::Over)
}

impl Sleep {
    /// Move the deadline to `at`.
    pub fn reset(&mut self, at: Instant) {
        match &mut self.0 {
            TimerKind::Core(timer) => timer.reset(at),
            TimerKind::Tokio(sleep) => sleep.as_mut().reset(at.into()),
            TimerKind::Over => *self = sleep_until(at),
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if let TimerKind::Core(timer) = &self.0
            && !timers::are_here()
        {
            // The sleep was moved to a thread without our timers: use tokio's.
            let at = timer.at();
            self.0 = TimerKind::Tokio(Box::pin(tokio::time::sleep_until(at.into())));
        }
        match &mut self.0 {
            TimerKind::Core(timer) => Pin::new(timer).poll(cx),
            TimerKind::Tokio(sleep) => sleep.as_mut().poll(cx),
            TimerKind::Over => Poll::Ready(()),
        }
    }
}

/// Wait for `future`, for at most `duration`.
///
/// # Errors
/// [`Elapsed`] if `duration` passes first; the future is then dropped.
pub fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    Timeout { future, sleep: sleep(duration) }
}

pin_project! {
    /// The future of [`timeout`]. An `async fn` would store the inner future twice: as an argument,
    /// and while awaiting it.
    #[derive(Debug)]
    pub struct Timeout<F> {
        #[pin]
        future: F,
        sleep: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(cx) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(this.sleep).poll(cx).map(|()| Err(Elapsed))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::Pin;
    use std::task::Poll;
    use std::time::{Duration, Instant};

    use super::{now, sleep, sleep_until};
    use crate::testing::{on_ring, spin_until};
    use crate::{Driver, Io};

    /// A task that waits for [`now`] in a loop around a sleep would wait for ever: the batch goes
    /// on only when the loop has ended.
    #[test]
    fn a_timer_is_not_ready_before_the_batchs_clock_is_there() {
        on_ring(|| async {
            let at = now() + Duration::from_millis(3);
            let mut timer = sleep_until(at);
            spin_until(at + Duration::from_millis(3));
            let ready = poll_fn(|cx| Poll::Ready(Pin::new(&mut timer).poll(cx).is_ready()));
            assert!(!ready.await && now() < at);
            timer.await;
            assert!(now() >= at);
        });
    }

    #[test]
    fn a_batch_has_one_time_and_the_next_has_another() {
        let driver = Driver::for_data_core(Io::Epoll).expect("descriptors are left");
        driver.block_on(async {
            let first = now();
            spin_until(first + Duration::from_millis(2));
            assert_eq!(now(), first);
            assert!(now() < Instant::now());
            sleep(Duration::from_millis(3)).await;
            assert!(now() >= first + Duration::from_millis(3));
        });
        let before = now();
        assert!(before.elapsed() < Duration::from_secs(1));
        assert!(now() >= before);
    }
}
