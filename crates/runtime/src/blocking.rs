//! A small thread pool for blocking jobs, which must not stall the threads that carry clients.
//! `rustbalance_link` runs arti's rare blocking calls here, and the passing of links to the new
//! process in an upgrade.
//!
//! When a job finds no free thread, one is started, up to [`limits::BLOCKING_THREADS_MAX`]. Threads
//! do not end.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use futures::channel::oneshot;
use rustbalance_types::repeats::Repeats;

use crate::{limits, pinning};

type Job = Box<dyn FnOnce() + Send>;

struct ThreadPool {
    jobs: VecDeque<Job>,
    idle_threads: usize,
    threads: usize,
}

/// The only pool of the process.
static POOL: Mutex<ThreadPool> =
    Mutex::new(ThreadPool { jobs: VecDeque::new(), idle_threads: 0, threads: 0 });

/// Signalled when there is a job.
static HAS_JOB: Condvar = Condvar::new();

/// Rate-limits the log message about a thread that could not be started.
static NO_THREAD_LOG: Repeats = Repeats::new();

fn pool() -> MutexGuard<'static, ThreadPool> {
    POOL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The body of a pool thread: run jobs, and wait for more.
fn run_jobs() {
    pinning::unpin_current_thread();
    let mut pool = pool();
    loop {
        pool = match pool.jobs.pop_front() {
            Some(job) => {
                drop(pool);
                job();
                self::pool()
            }
            None => {
                pool.idle_threads += 1;
                let mut woken = HAS_JOB.wait(pool).unwrap_or_else(PoisonError::into_inner);
                woken.idle_threads -= 1;
                woken
            }
        };
    }
}

/// Run `job` on a thread of the pool. The receiver gets the job's result, or the job's panic. The
/// receiver is cancelled if the pool has no thread and cannot start one.
pub fn spawn<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<std::thread::Result<T>> {
    let (sender, receiver) = oneshot::channel();
    let job = Box::new(move || {
        // The receiver may have been dropped.
        let _ = sender.send(std::panic::catch_unwind(AssertUnwindSafe(job)));
    });
    let mut pool = pool();
    if pool.idle_threads <= pool.jobs.len() && pool.threads < limits::BLOCKING_THREADS_MAX {
        match std::thread::Builder::new().name("blocking".to_owned()).spawn(run_jobs) {
            Ok(_) => pool.threads += 1,
            Err(error) => {
                if let Some(repeat_note) = NO_THREAD_LOG.say() {
                    tracing::error!("no thread for a blocking job: {error}{repeat_note}");
                }
            }
        }
    }
    if pool.threads > 0 {
        pool.jobs.push_back(job);
        HAS_JOB.notify_one();
    }
    receiver
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    #[test]
    fn jobs_are_answered_and_their_panics_handed_on() {
        let answers: Vec<_> = (0..20).map(|number| super::spawn(move || number * 2)).collect();
        for (number, answer) in answers.into_iter().enumerate() {
            let answer = block_on(answer).expect("there is a thread").expect("it does not panic");
            assert_eq!(answer, number * 2);
        }
        let panics = block_on(super::spawn(|| panic!("this is a test"))).expect("it is answered");
        assert!(panics.is_err());
        assert_eq!(block_on(super::spawn(|| 7)).expect("a thread").expect("no panic"), 7);
    }
}
