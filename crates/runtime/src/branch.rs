//! Keeps a large, rarely woken future out of the polls of its task.
//!
//! `join!` and `select!` poll all their branches whenever one is woken. A branch that waits for
//! dozens of things then costs microseconds in each poll, and several times that on a core that has
//! just slept, whose caches are cold.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;
use pin_project_lite::pin_project;

pin_project! {
    /// The future of [`when_woken`].
    struct WhenWoken<F> {
        #[pin]
        future: F,
        waker: Arc<BranchWaker>,
    }
}

struct BranchWaker {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

/// Runs `future`, but polls it only at first and after its own waker was called. Unlike a spawned
/// task it may borrow, it ends when it is dropped, and its panic is the caller's.
pub fn when_woken<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let waker = BranchWaker { is_woken: AtomicBool::new(true), task: AtomicWaker::new() };
    WhenWoken { future, waker: Arc::new(waker) }
}

impl<F: Future> Future for WhenWoken<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        this.waker.task.register(cx.waker());
        if !this.waker.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        this.future.poll(&mut Context::from_waker(&Waker::from(Arc::clone(this.waker))))
    }
}

impl Wake for BranchWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.swap(true, Ordering::AcqRel);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;

    use futures::FutureExt as _;
    use futures::channel::oneshot;

    use super::when_woken;

    #[test]
    fn a_branch_is_polled_for_its_own_wake_and_for_no_other() {
        let (sender, mut receiver) = oneshot::channel();
        let polls = Cell::new(0);
        let quiet = when_woken(poll_fn(|cx| {
            polls.update(|count| count + 1);
            receiver.poll_unpin(cx)
        }));
        let busy = async {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            sender.send(7)
        };
        let outputs = futures::executor::block_on(futures::future::join(quiet, busy));
        assert_eq!((outputs, polls.get()), ((Ok(7), Ok(())), 2));
    }
}
