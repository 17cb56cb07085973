//! The timer that detects when a stream has carried no bytes for too long, and its timeouts.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use rustbalance_runtime::{self as runtime, Sleep, time};

/// The idle timer of one stream.
pub(crate) struct IdleTimer {
    /// The longest allowed time without bytes.
    timeout: Duration,
    /// When bytes were last transferred.
    last_transfer: Instant,
    /// Fires at the next check. For speed it is not reset at each transfer; the idle time is
    /// computed when it fires.
    timer: Sleep,
}

impl IdleTimer {
    /// Starts the timer.
    pub(crate) fn new(timeout: Duration) -> IdleTimer {
        let last_transfer = time::cached_now();
        IdleTimer { timeout, last_transfer, timer: runtime::sleep_until(last_transfer + timeout) }
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Restarts the idle time, because bytes were transferred.
    pub(crate) fn restart(&mut self) {
        self.last_transfer = time::cached_now();
    }

    /// Ready when no bytes were transferred within the timeout.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(Pin::new(&mut self.timer).poll(cx));
            let until = self.last_transfer + self.timeout;
            if time::cached_now() >= until {
                return Poll::Ready(());
            }
            self.timer.reset(until);
        }
    }
}

/// The idle timeouts of a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleTimeouts {
    /// The timeout while both sides may send; `None` for no timeout.
    pub(crate) idle: Option<Duration>,
    /// The timeout after one side has ended.
    pub(crate) half_close: Duration,
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use rustbalance_runtime::testing::{on_ring, spin_until};
    use rustbalance_runtime::time;
    use rustbalance_types::clock;

    use super::IdleTimer;

    #[test]
    fn it_ends_even_when_the_batch_began_before_the_timer_was_due() {
        on_ring(|| async {
            let timeout = Duration::from_millis(5);
            let begun = time::cached_now();
            let mut idle = IdleTimer::new(timeout);
            spin_until(begun + 2 * timeout);
            poll_fn(|cx| idle.poll(cx)).await;
            assert!(clock::since(begun) >= 2 * timeout);
        });
    }

    #[test]
    fn bytes_put_it_off() {
        on_ring(|| async {
            let timeout = Duration::from_millis(20);
            let mut idle = IdleTimer::new(timeout);
            let begun = clock::now();
            for _ in 0..5 {
                rustbalance_runtime::sleep(timeout / 2).await;
                idle.restart();
            }
            let quiet = time::cached_now();
            assert!(quiet >= begun + 5 * (timeout / 2));
            poll_fn(|cx| idle.poll(cx)).await;
            assert!(clock::now() >= quiet + timeout);
        });
    }
}
