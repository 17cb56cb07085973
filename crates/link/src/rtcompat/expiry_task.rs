//! Ends arti's task that expires one circuit, once that task can only spin.
//!
//! tor-circmgr 0.47 asks again and again whether the circuit had expired at the task's *first*
//! deadline (`spawn_expiration_task` in its `mgr.rs`). If the deadline has moved since, the answer
//! never changes, and from the new deadline on the task sleeps for zero time in a loop. The first
//! such sleep ends the task here. arti expires the circuit before its next directory request.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::Location;
use std::pin::Pin;
use std::task::Poll;

use futures::task::FutureObj;

/// The line of `mgr.rs` that spawns the task. The file's other task builds a circuit, and must go
/// on after a sleep for zero time. `tests/long/rest.rs` fails if another arti spins elsewhere.
const SPAWN_LINE: u32 = 1849;

tokio::task_local! {
    /// Set while an expiry task is polled: whether it has begun a sleep for zero time.
    static IS_OVERDUE: Cell<bool>;
}

/// Whether `caller` is the place that spawns an expiry task.
pub(super) fn is_spawned_by(caller: &Location<'_>) -> bool {
    let file = caller.file();
    caller.line() == SPAWN_LINE && file.contains("tor-circmgr") && file.ends_with("src/mgr.rs")
}

/// Runs `task` until it ends, or sleeps for zero time.
pub(super) fn until_overdue(mut task: FutureObj<'static, ()>) -> impl Future<Output = ()> {
    let polled = poll_fn(move |cx| {
        let progress = Pin::new(&mut task).poll(cx);
        if IS_OVERDUE.with(Cell::get) {
            tracing::debug!("a directory circuit is overdue, and expires with the next request");
            return Poll::Ready(());
        }
        progress
    });
    IS_OVERDUE.scope(Cell::new(false), polled)
}

/// Records that the calling task sleeps for zero time. Does nothing in any other kind of task.
pub(super) fn note_zero_sleep() {
    let _ = IS_OVERDUE.try_with(|is_overdue| is_overdue.set(true));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tor_rtcompat::SleepProvider as _;

    use super::until_overdue;
    use crate::CoreRuntime;

    #[tokio::test]
    async fn the_task_runs_until_its_first_sleep_for_zero_time() {
        let (woken, wakes) = std::sync::mpsc::sync_channel(4);
        let task = Box::new(async move {
            for ms in [2, 1, 0, 0] {
                CoreRuntime.sleep(Duration::from_millis(ms)).await;
                woken.send(ms).expect("the test keeps the receiver");
            }
        });
        until_overdue(task.into()).await;
        assert_eq!(Vec::from_iter(wakes), [2, 1]);
    }
}
