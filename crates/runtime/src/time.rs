//! The cached time, sleeps and timeouts, for tasks on any thread.
//!
//! A data core has its own timers and a cached clock; other threads use tokio's timers. Every crate
//! calls these functions instead of tokio's, so that the same code runs on a data core, on the
//! control core, and in a test.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use pin_project_lite::pin_project;
use rustbalance_types::clock;

use crate::timers::{self, Timer};

thread_local! {
    /// The cached time: this data core's last reading of the clock.
    static NOW: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns a data core's last reading of [`clock::now`]. Any other thread reads the clock.
///
/// A data core runs its ready tasks in batches, and reads the clock only between them, because arti
/// asks for the time several times for each cell. So the result is never ahead of the clock, and
/// lags by at most one batch, which is short compared with any round trip through Tor.
#[inline]
pub fn cached_now() -> Instant {
    NOW.get().unwrap_or_else(clock::now)
}

/// Returns the time from the first call of this function until [`cached_now`]. Unlike an `Instant`,
/// the result can be stored in an atomic integer.
pub fn uptime() -> Duration {
    static FIRST_CALL_AT: LazyLock<Instant> = LazyLock::new(clock::now);
    cached_now().saturating_duration_since(*FIRST_CALL_AT)
}

/// The cached clock of a data core; dropping it ends the caching.
pub(crate) struct Clock(());

impl Clock {
    /// Start caching: from now on [`cached_now`] does not read the clock on this thread.
    pub(crate) fn start() -> Clock {
        let clock = Clock(());
        clock.read();
        clock
    }

    /// Read the system's clock, and cache the result for [`cached_now`].
    pub(crate) fn read(&self) -> Instant {
        let now = clock::now();
        NOW.set(Some(now));
        now
    }
}

impl Drop for Clock {
    fn drop(&mut self) {
        NOW.set(None);
    }
}

/// A future that is ready at a deadline. On a data core it is not ready before [`cached_now`] has
/// reached the deadline. It may be polled and dropped on any core.
#[derive(Debug)]
pub struct Sleep(TimerKind);

#[derive(Debug)]
enum TimerKind {
    /// A timer in a data core's timing wheel.
    Core(Timer),
    Tokio(Pin<Box<tokio::time::Sleep>>),
    /// No timer: the sleep is ready at once.
    Expired,
}

/// The timeout expired before the future was ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the time is over")]
pub struct Elapsed;

/// Sleep until `at`.
pub fn sleep_until(at: Instant) -> Sleep {
    if timers::exist_on_this_thread() {
        return Sleep(TimerKind::Core(Timer::new(at)));
    }
    Sleep(TimerKind::Tokio(Box::pin(tokio::time::sleep_until(at.into()))))
}

/// Sleep for `duration`.
pub fn sleep(duration: Duration) -> Sleep {
    // The cap keeps the sum from overflowing `Instant`. No process runs this long.
    const DURATION_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
    sleep_until(clock::now() + duration.min(DURATION_MAX))
}

/// The pause of a polling loop. It ends on a grid that all such loops have in common, so that they
/// share one wake-up. The first pause, and one after a late poll, lasts between a half and one and
/// a half intervals.
pub fn sleep_aligned(interval: Duration) -> Sleep {
    // Callers compare the time since an earlier poll with a multiple of the interval. On an exact
    // grid, jitter would decide such a comparison.
    sleep(aligned_pause(clock::boot_time(), interval + interval / 100))
}

fn aligned_pause(now: Duration, interval: Duration) -> Duration {
    let excess = (now + interval / 2).as_nanos() % interval.as_nanos().max(1);
    interval + interval / 2 - Duration::from_nanos(excess as u64)
}

/// Returns a sleep that is ready at its first poll. `sleep(Duration::ZERO)`, in contrast, waits for
/// the next millisecond tick of the timers.
pub fn no_sleep() -> Sleep {
    Sleep(TimerKind::Expired)
}

impl Sleep {
    /// Move the deadline to `at`.
    pub fn reset(&mut self, at: Instant) {
        match &mut self.0 {
            TimerKind::Core(timer) => timer.reset(at),
            TimerKind::Tokio(sleep) => sleep.as_mut().reset(at.into()),
            TimerKind::Expired => *self = sleep_until(at),
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if let TimerKind::Core(timer) = &self.0
            && !timers::exist_on_this_thread()
        {
            // The sleep was moved to a thread without a timing wheel, so use tokio's timer.
            *self = sleep_until(timer.at);
        }
        match &mut self.0 {
            TimerKind::Core(timer) => Pin::new(timer).poll(cx),
            TimerKind::Tokio(sleep) => sleep.as_mut().poll(cx),
            TimerKind::Expired => Poll::Ready(()),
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
    /// The future of [`timeout`]. It is a struct because an `async fn` would store the inner
    /// future twice: as an argument, and while awaiting it.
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
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{aligned_pause, cached_now, sleep, sleep_until};
    use crate::testing::{on_ring, spin_until};
    use crate::{Driver, Io};

    #[test]
    fn an_aligned_pause_ends_at_the_multiple_that_is_nearest_to_a_whole_interval() {
        let pause_ms =
            |now_ms| aligned_pause(Duration::from_millis(now_ms), Duration::from_secs(1));
        let expected = [1000, 998, 501, 1500, 1001].map(Duration::from_millis);
        assert_eq!([7000, 7002, 7499, 7500, 7999].map(pause_ms), expected);
    }

    /// A task that waits for [`cached_now`] in a loop around a sleep would wait for ever: the batch
    /// goes on only when the loop has ended.
    #[test]
    fn a_timer_is_not_ready_before_the_batchs_clock_is_there() {
        on_ring(|| async {
            let at = cached_now() + Duration::from_millis(3);
            let mut timer = sleep_until(at);
            spin_until(at + Duration::from_millis(3));
            let ready = poll_fn(|cx| Poll::Ready(Pin::new(&mut timer).poll(cx).is_ready()));
            assert!(!ready.await && cached_now() < at);
            timer.await;
            assert!(cached_now() >= at);
        });
    }

    #[test]
    fn a_batch_has_one_time_and_the_next_has_another() {
        let driver = Driver::for_data_core(Io::Epoll).expect("descriptors are left");
        driver.block_on(async {
            let first = cached_now();
            spin_until(first + Duration::from_millis(2));
            assert_eq!(cached_now(), first);
            assert!(cached_now() < clock::now());
            sleep(Duration::from_millis(3)).await;
            assert!(cached_now() >= first + Duration::from_millis(3));
        });
        let before = cached_now();
        assert!(clock::since(before) < Duration::from_secs(1));
        assert!(cached_now() >= before);
    }
}
