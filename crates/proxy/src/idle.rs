//! Says when a stream has been without bytes for too long.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use rustbalance_runtime::{self as runtime, Sleep, time};

/// The idle timer of one stream.
pub(crate) struct Idle {
    /// How long it may be.
    longest: Duration,
    /// When bytes were moved last.
    last: Instant,
    /// When to check. It is not moved with each byte: when it fires, the time without bytes is
    /// computed.
    timer: Sleep,
}

impl Idle {
    /// Counts the time without bytes from now on.
    pub(crate) fn new(longest: Duration) -> Idle {
        let last = time::now();
        Idle { longest, last, timer: runtime::sleep_until(last + longest) }
    }

    /// Bytes were moved.
    pub(crate) fn note(&mut self) {
        self.last = time::now();
    }

    /// Ready when there were none for too long.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(Pin::new(&mut self.timer).poll(cx));
            let until = self.last + self.longest;
            if time::now() >= until {
                return Poll::Ready(());
            }
            self.timer.reset(until);
        }
    }
}

/// How long a stream may be without bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// While both sides may send; `None` for ever.
    pub(crate) idle: Option<Duration>,
    /// Once one side has ended.
    pub(crate) half_close: Duration,
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::{Duration, Instant};

    use rustbalance_runtime::testing::{on_ring, spin_until};
    use rustbalance_runtime::time;

    use super::Idle;

    #[test]
    fn it_ends_even_when_the_batch_began_before_the_timer_was_due() {
        on_ring(|| async {
            let longest = Duration::from_millis(5);
            let begun = time::now();
            let mut idle = Idle::new(longest);
            spin_until(begun + 2 * longest);
            poll_fn(|cx| idle.poll(cx)).await;
            assert!(begun.elapsed() >= 2 * longest);
        });
    }

    #[test]
    fn bytes_put_it_off() {
        on_ring(|| async {
            let longest = Duration::from_millis(20);
            let mut idle = Idle::new(longest);
            let begun = Instant::now();
            for _ in 0..5 {
                rustbalance_runtime::sleep(longest / 2).await;
                idle.note();
            }
            let quiet = time::now();
            assert!(quiet >= begun + 5 * (longest / 2));
            poll_fn(|cx| idle.poll(cx)).await;
            assert!(Instant::now() >= quiet + longest);
        });
    }
}
