//! Runs jobs at the same time.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use anyhow::Result;

/// Calls `job` for each item, in a thread each, and returns the results in order.
pub(crate) fn side_by_side<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    job: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.into_iter().map(|item| scope.spawn(|| job(item))));
        threads.into_iter().map(|thread| thread.join().expect("no job panics")).collect()
    })
}

/// As [`side_by_side`], for jobs that can fail. Returns when all of them have ended.
pub(crate) fn try_side_by_side<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    job: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    side_by_side(items, job).into_iter().collect()
}

/// Runs `count` jobs on at most `at_once` threads. No job begins after one has failed.
pub(crate) fn all_at_once(
    count: usize,
    at_once: usize,
    job: impl Fn(usize) -> Result<()> + Sync,
) -> Result<()> {
    let next = AtomicUsize::new(0);
    let results = side_by_side(0..at_once.min(count), |_| {
        let jobs = std::iter::repeat_with(|| next.fetch_add(1, Relaxed));
        jobs.take_while(|at| *at < count)
            .try_for_each(&job)
            .inspect_err(|_| next.store(count, Relaxed))
    });
    results.into_iter().collect()
}

/// Sleeps until `time`, if that is still to come.
pub(crate) fn sleep_until(time: Instant) {
    kit::pause(time.saturating_duration_since(Instant::now()));
}

#[cfg(test)]
mod tests {
    use super::{AtomicUsize, Relaxed, all_at_once};

    #[test]
    fn every_job_runs_once_and_an_error_is_told() {
        let ran = AtomicUsize::new(0);
        let count = |_| {
            ran.fetch_add(1, Relaxed);
            Ok(())
        };
        all_at_once(100, 8, count).expect("no job fails");
        assert_eq!(ran.load(Relaxed), 100);
        let one_fails = |at| if at == 5 { anyhow::bail!("five") } else { Ok(()) };
        assert!(all_at_once(100, 8, one_fails).is_err());
    }
}
