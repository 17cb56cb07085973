//! Kernel pipes that streams borrow to splice(2) bytes from one socket to another.
//!
//! Once a user's pipes total 64 MiB, the kernel makes new ones small (`fs.pipe-user-pages-soft`,
//! pipe(7)). Each pipe also costs two file descriptors. So all cores share one budget of pipes, and
//! a stream that gets no pipe copies its bytes instead.
//!
//! Each core caches one empty pipe. A stream that empties its pipe at once reuses that one, and so
//! touches no state that cores share.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustbalance_runtime::kernel_socket::Pipe;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;

use crate::limits;

/// Counts the open pipes of all cores, and stores the unused ones.
struct PipeBudget {
    /// The number of open pipes: lent to a stream, in `spare`, or cached by a core.
    open: AtomicUsize,
    spare: Mutex<SparePipes>,
}

/// Empty pipes that any core may take.
struct SparePipes {
    pipes: Vec<CountedPipe>,
    /// When creating a pipe last failed, or gave a pipe that was too small.
    failed_at: Option<Instant>,
}

/// A pipe that counts against a budget until it is closed.
struct CountedPipe {
    pipe: Pipe,
    budget: &'static PipeBudget,
}

/// The budget of the process.
static BUDGET: PipeBudget = PipeBudget::new();

thread_local! {
    /// The empty pipe that this core caches.
    static CACHED: Cell<Option<CountedPipe>> = const { Cell::new(None) };
}

/// A pipe that a stream has borrowed. When dropped, it is kept for reuse if it is empty, and closed
/// otherwise.
pub(crate) struct LentPipe {
    /// The pipe; `None` only during the drop.
    pipe: Option<CountedPipe>,
    /// The number of bytes in the pipe. The borrower keeps this up to date.
    pub(crate) filled_bytes: usize,
}

impl LentPipe {
    /// Borrows an empty pipe. Returns `None` if the budget is used up, or if the kernel gives no
    /// pipe of a useful size.
    pub(crate) fn take() -> Option<LentPipe> {
        let shared = || BUDGET.take(limits::SPLICE_PIPE_BYTES, clock::now());
        Some(LentPipe { pipe: Some(CACHED.take().or_else(shared)?), filled_bytes: 0 })
    }

    pub(crate) fn pipe(&self) -> Option<&Pipe> {
        self.pipe.as_ref().map(|counted| &counted.pipe)
    }
}

impl Drop for LentPipe {
    fn drop(&mut self) {
        let Some(pipe) = self.pipe.take().filter(|_| self.filled_bytes == 0) else { return };
        // Cache this pipe, and move the one cached before to the spare pipes. `try_with` fails in a
        // thread that is ending, which closes the pipe.
        if let Ok(Some(previous)) = CACHED.try_with(|cached| cached.replace(Some(pipe))) {
            let budget = previous.budget;
            let mut spare = budget.spare.lock();
            if spare.pipes.len() < limits::SPLICE_PIPES_SPARE_MAX {
                spare.pipes.push(previous);
            }
        }
    }
}

impl Drop for CountedPipe {
    fn drop(&mut self) {
        self.budget.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl PipeBudget {
    /// Creates a budget with no open pipe.
    const fn new() -> PipeBudget {
        let spare = SparePipes { pipes: Vec::new(), failed_at: None };
        PipeBudget { open: AtomicUsize::new(0), spare: Mutex::new(spare) }
    }

    /// Returns a spare pipe, or creates one with a capacity of `bytes`.
    fn take(&'static self, bytes: usize, now: Instant) -> Option<CountedPipe> {
        let pause = Duration::from_millis(limits::SPLICE_PIPE_RETRY_MS);
        {
            let mut spare = self.spare.lock();
            if !spare.pipes.is_empty() || spare.failed_at.is_some_and(|at| now < at + pause) {
                return spare.pipes.pop();
            }
        }
        let increment = |open: usize| (open < limits::SPLICE_PIPES_MAX).then_some(open + 1);
        self.open.try_update(Ordering::Relaxed, Ordering::Relaxed, increment).ok()?;
        match Pipe::new(bytes) {
            Ok(pipe) if pipe.bytes() >= limits::SPLICE_PIPE_BYTES_MIN => {
                Some(CountedPipe { pipe, budget: self })
            }
            _ => {
                self.open.fetch_sub(1, Ordering::Relaxed);
                self.spare.lock().failed_at = Some(now);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{CACHED, LentPipe, PipeBudget};
    use crate::limits;

    /// Pipes of this size leave room below the user's limit for other tests.
    const BYTES: usize = limits::SPLICE_PIPE_BYTES_MIN;

    /// A pipe of a budget.
    fn lend(budget: &'static PipeBudget) -> Option<LentPipe> {
        Some(LentPipe { pipe: Some(budget.take(BYTES, clock::now())?), filled_bytes: 0 })
    }

    #[test]
    fn all_cores_together_have_one_budget() {
        static BUDGET: PipeBudget = PipeBudget::new();
        let core =
            || (0..limits::SPLICE_PIPES_MAX).map_while(|_| lend(&BUDGET)).collect::<Vec<_>>();
        let cores = [(); 4].map(|()| std::thread::spawn(core));
        let lent: Vec<_> =
            cores.into_iter().flat_map(|one| one.join().expect("no panic")).collect();
        assert_eq!(lent.len(), limits::SPLICE_PIPES_MAX);
        drop(lent);
        let open = || BUDGET.open.load(Ordering::Relaxed);
        assert_eq!(open(), limits::SPLICE_PIPES_SPARE_MAX + 1, "this core keeps one");
        let other = std::thread::spawn(core).join().expect("no panic");
        assert_eq!(other.len(), limits::SPLICE_PIPES_MAX - 1, "another gets all the rest");
    }

    #[test]
    fn a_pipe_with_bytes_in_it_is_not_used_again() {
        static BUDGET: PipeBudget = PipeBudget::new();
        drop(lend(&BUDGET).expect("there are descriptors"));
        let mut kept = LentPipe::take().expect("this core has kept it");
        assert_eq!(BUDGET.open.load(Ordering::Relaxed), 1);
        kept.filled_bytes = 1;
        drop(kept);
        assert!(CACHED.take().is_none());
        assert_eq!(BUDGET.open.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_pipe_of_one_page_is_closed_and_the_kernel_is_asked_again_later() {
        static BUDGET: PipeBudget = PipeBudget::new();
        let now = clock::now();
        assert!(BUDGET.take(1, now).is_none());
        assert_eq!(BUDGET.open.load(Ordering::Relaxed), 0);
        assert!(BUDGET.take(BYTES, now).is_none());
        let later = now + Duration::from_millis(limits::SPLICE_PIPE_RETRY_MS);
        assert!(BUDGET.take(BYTES, later).is_some());
    }
}
