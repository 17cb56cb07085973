//! Starts a long-lived task again after a panic, and records that in the core's `TaskPanics`.
//! The control core runs each of its lasting tasks through [`supervised`].
//!
//! This limits the harm of a bug, and excuses none: with `panic = "abort"` the process ends.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_types::clock;

use crate::executor::current_queue;
use crate::limits;
use crate::time::sleep;

/// Runs the future that `start` returns, and returns its output. After each panic it pauses, and
/// calls `start` again. `name` is the task's name in the log and the status.
pub async fn supervised<F: Future>(name: &'static str, mut start: impl FnMut() -> F) -> F::Output {
    let mut pause = Duration::ZERO;
    loop {
        let started_at = clock::now();
        let task = async {
            // On the heap, so that a caller's future does not grow with each layer around a task.
            let task = Box::pin(start());
            #[cfg(feature = "fault-injection")]
            let task = with_fault(task, pause.is_zero());
            task.await
        };
        if let Ok(output) = AssertUnwindSafe(task).catch_unwind().await {
            return output;
        }
        pause = next_pause(pause, clock::since(started_at));
        if let Some(queue) = current_queue() {
            let mut panics = queue.panics.lock();
            panics.restarted_total += 1;
            panics.last_restarted = Some(name);
        }
        tracing::error!("the task `{name}` has panicked, and starts again in {pause:?}");
        sleep(pause).await;
    }
}

/// Returns the pause that follows the `last` one, for a task that has panicked after `lifetime`.
fn next_pause(last: Duration, lifetime: Duration) -> Duration {
    let least = Duration::from_millis(limits::TASK_PAUSE_MS_MIN);
    let longest = Duration::from_millis(limits::TASK_PAUSE_MS_MAX);
    if lifetime > longest { least } else { (last * 2).clamp(least, longest) }
}

/// With `RUSTBALANCE_FAULT=tasks-died:FILE`, a task's first run panics once that file exists.
#[cfg(feature = "fault-injection")]
async fn with_fault<F: Future>(task: F, is_first_run: bool) -> F::Output {
    let fault = std::env::var("RUSTBALANCE_FAULT").unwrap_or_default();
    let Some(file) = fault.strip_prefix("tasks-died:").filter(|_| is_first_run) else {
        return task.await;
    };
    let appeared = async {
        while !std::path::Path::new(file).exists() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        output = task => output,
        () = appeared => panic!("a fault that a test has asked for"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{current_queue, limits, next_pause, supervised};
    use crate::Driver;
    use crate::executor::TaskPanics;

    #[test]
    fn a_task_that_panics_is_counted_and_runs_again_after_a_pause() {
        Driver::new().expect("descriptors are left").block_on(async {
            let mut starts = Vec::new();
            let output = supervised("test", || {
                starts.push(clock::now());
                let run = starts.len();
                assert!(run != 1, "a fault before the task exists");
                async move {
                    assert!(run != 2, "a fault in the task");
                    run
                }
            });
            assert_eq!(output.await, 3);
            let least = Duration::from_millis(limits::TASK_PAUSE_MS_MIN);
            assert!(starts[1] - starts[0] >= least && starts[2] - starts[1] >= 2 * least);
            let panics = *current_queue().expect("a core has a queue").panics.lock();
            let last_restarted = Some("test");
            assert_eq!(panics, TaskPanics { restarted_total: 2, last_restarted, ended_total: 0 });
        });
    }

    #[test]
    fn the_pause_doubles_up_to_a_minute_and_a_long_life_resets_it() {
        let next = |last: &Duration| Some(next_pause(*last, Duration::ZERO));
        let pauses = std::iter::successors(Some(Duration::ZERO), next).skip(1).take(10);
        let pauses = Vec::from_iter(pauses.map(|pause| pause.as_millis()));
        assert_eq!(pauses, [250, 500, 1000, 2000, 4000, 8000, 16000, 32000, 60000, 60000]);
        let after_an_hour = next_pause(Duration::from_secs(60), Duration::from_secs(3600));
        assert_eq!(after_an_hour.as_millis(), 250);
    }
}
