//! Threads for blocking jobs, which must not stall the threads that carry clients.
//!
//! * [`spawn`] uses a small pool. `rustbalance_link` runs arti's rare blocking calls there, and the
//!   passing of links to another process.
//! * [`on_disk`] uses the one thread `disk`, which runs its jobs in order. It does the file
//!   operations of the data cores. It also writes arti's state, which arti itself would write while
//!   it holds a lock that data cores take. A disk that stalls holds up only this thread. Each
//!   caller bounds the jobs that it queues.
//! * [`for_tls`] uses a pool of its own for the TLS handshakes of links. Clients can cause many of
//!   these, and they delay no other job. Each connecting link queues one job at a time.
//!
//! When a job finds no free thread, one is started, up to the pool's limit. Threads do not end.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;

use futures::channel::oneshot;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::{Condvar, Mutex};

use crate::{limits, pinning};

type Job = Box<dyn FnOnce() + Send>;

struct ThreadPool {
    thread_name: &'static str,
    threads_max: usize,
    state: Mutex<ThreadPoolState>,
    /// Signalled when there is a job.
    has_job: Condvar,
}

struct ThreadPoolState {
    jobs: VecDeque<Job>,
    idle_threads: usize,
    threads: usize,
}

static BLOCKING: ThreadPool = ThreadPool::new("blocking", limits::BLOCKING_THREADS_MAX);
static DISK: ThreadPool = ThreadPool::new("disk", 1);
static TLS: ThreadPool = ThreadPool::new("tls", limits::BLOCKING_THREADS_MAX);

/// Rate-limits the log message about a thread that could not be started.
static NO_THREAD_LOG: Repeats = Repeats::new();

/// Run `job` on a thread of the pool. The receiver gets the job's result, or the job's panic. The
/// receiver is cancelled if the pool has no thread and cannot start one.
pub fn spawn<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<std::thread::Result<T>> {
    BLOCKING.spawn(job)
}

/// As [`spawn`], but on the thread `disk`, after all jobs that were queued there before. The job
/// also runs if the receiver is dropped.
pub fn on_disk<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<std::thread::Result<T>> {
    DISK.spawn(job)
}

/// As [`spawn`], but on one of the threads `tls`.
pub fn for_tls<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<std::thread::Result<T>> {
    TLS.spawn(job)
}

/// Blocks until the thread `disk` has run all jobs that were queued before the call.
pub fn wait_for_disk() {
    let (sender, receiver) = std::sync::mpsc::sync_channel::<()>(0);
    drop(on_disk(move || drop(sender)));
    // Returns when the sender is dropped.
    let _ = receiver.recv();
}

impl ThreadPool {
    const fn new(thread_name: &'static str, threads_max: usize) -> ThreadPool {
        let state = ThreadPoolState { jobs: VecDeque::new(), idle_threads: 0, threads: 0 };
        ThreadPool { thread_name, threads_max, state: Mutex::new(state), has_job: Condvar::new() }
    }

    fn spawn<T: Send + 'static>(
        &'static self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<std::thread::Result<T>> {
        let (sender, receiver) = oneshot::channel();
        let job = Box::new(move || {
            // The receiver may have been dropped.
            let _ = sender.send(std::panic::catch_unwind(AssertUnwindSafe(job)));
        });
        let mut state = self.state.lock();
        if state.idle_threads <= state.jobs.len() && state.threads < self.threads_max {
            let thread = std::thread::Builder::new().name(self.thread_name.to_owned());
            match thread.spawn(|| self.run_jobs()) {
                Ok(_) => state.threads += 1,
                Err(error) => {
                    if let Some(repeat_note) = NO_THREAD_LOG.allow() {
                        tracing::error!("no thread for a blocking job: {error}{repeat_note}");
                    }
                }
            }
        }
        if state.threads > 0 {
            state.jobs.push_back(job);
            // The woken thread needs the lock at once.
            drop(state);
            self.has_job.notify_one();
        }
        receiver
    }

    /// The body of a pool thread: run jobs, and wait for more.
    fn run_jobs(&self) {
        pinning::unpin_current_thread();
        let mut state = self.state.lock();
        loop {
            state = match state.jobs.pop_front() {
                Some(job) => {
                    drop(state);
                    job();
                    self.state.lock()
                }
                None => {
                    state.idle_threads += 1;
                    let mut woken = self.has_job.wait(state);
                    woken.idle_threads -= 1;
                    woken
                }
            };
        }
    }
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
