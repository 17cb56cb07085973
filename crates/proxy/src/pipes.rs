//! Pipes that streams borrow while bytes are in them.
//!
//! A user may have 64 MiB in pipes before the kernel makes new ones small
//! (`fs.pipe-user-pages-soft`, pipe(7)), and a pipe costs two descriptors. So all cores share one
//! budget, and a stream that gets no pipe copies instead. Each core keeps one empty pipe to itself,
//! so a stream whose sink keeps up touches nothing that cores share.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustbalance_runtime::kernel_socket::Pipe;

use crate::limits;

/// The pipes of all cores.
struct PipeBudget {
    /// Pipes that are open: lent, spare, or kept by a core.
    open: AtomicUsize,
    spare: Mutex<SparePipes>,
}

/// Empty pipes that no core keeps.
struct SparePipes {
    pipes: Vec<CountedPipe>,
    /// When the kernel last gave a small pipe, or none.
    refused_at: Option<Instant>,
}

/// A pipe that counts against a budget until it is closed.
struct CountedPipe {
    pipe: Pipe,
    budget: &'static PipeBudget,
}

/// That of the process.
static BUDGET: PipeBudget = PipeBudget::new();

thread_local! {
    /// The empty pipe that this core keeps.
    static KEPT: Cell<Option<CountedPipe>> = const { Cell::new(None) };
}

/// A borrowed pipe; is used again after its drop, unless there are bytes in it.
pub(crate) struct LentPipe {
    /// The pipe; there until this is dropped.
    pipe: Option<CountedPipe>,
    /// Bytes that are in it.
    pub(crate) holds: usize,
}

impl LentPipe {
    /// An empty one; `None` when the budget is used up, or the kernel gives none of a useful size.
    pub(crate) fn take() -> Option<LentPipe> {
        let shared = || BUDGET.take(limits::SPLICE_PIPE_BYTES, Instant::now());
        Some(LentPipe { pipe: Some(KEPT.take().or_else(shared)?), holds: 0 })
    }

    pub(crate) fn pipe(&self) -> Option<&Pipe> {
        self.pipe.as_ref().map(|counted| &counted.pipe)
    }
}

impl Drop for LentPipe {
    fn drop(&mut self) {
        let Some(pipe) = self.pipe.take().filter(|_| self.holds == 0) else { return };
        // A thread that is ending keeps no pipe.
        if let Ok(Some(before)) = KEPT.try_with(|kept| kept.replace(Some(pipe))) {
            let budget = before.budget;
            let mut spare = budget.spare();
            if spare.pipes.len() < limits::SPLICE_PIPES_SPARE_MAX {
                spare.pipes.push(before);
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
    /// No pipe is open.
    const fn new() -> PipeBudget {
        let spare = SparePipes { pipes: Vec::new(), refused_at: None };
        PipeBudget { open: AtomicUsize::new(0), spare: Mutex::new(spare) }
    }

    /// A spare pipe, or a new one for `bytes`.
    fn take(&'static self, bytes: usize, now: Instant) -> Option<CountedPipe> {
        let pause = Duration::from_millis(limits::SPLICE_PIPE_RETRY_MS);
        {
            let mut spare = self.spare();
            if !spare.pipes.is_empty() || spare.refused_at.is_some_and(|at| now < at + pause) {
                return spare.pipes.pop();
            }
        }
        let more = |open: usize| (open < limits::SPLICE_PIPES_MAX).then_some(open + 1);
        self.open.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).ok()?;
        match Pipe::new(bytes) {
            Ok(pipe) if pipe.bytes() >= limits::SPLICE_PIPE_BYTES_MIN => {
                Some(CountedPipe { pipe, budget: self })
            }
            _ => {
                self.open.fetch_sub(1, Ordering::Relaxed);
                self.spare().refused_at = Some(now);
                None
            }
        }
    }

    fn spare(&self) -> MutexGuard<'_, SparePipes> {
        self.spare.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;
    use std::time::{Duration, Instant};

    use super::{KEPT, LentPipe, PipeBudget};
    use crate::limits;

    /// Pipes of this size leave room below the user's limit for other tests.
    const BYTES: usize = limits::SPLICE_PIPE_BYTES_MIN;

    /// A pipe of a budget.
    fn lend(budget: &'static PipeBudget) -> Option<LentPipe> {
        Some(LentPipe { pipe: Some(budget.take(BYTES, Instant::now())?), holds: 0 })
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
        kept.holds = 1;
        drop(kept);
        assert!(KEPT.take().is_none());
        assert_eq!(BUDGET.open.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_pipe_of_one_page_is_closed_and_the_kernel_is_asked_again_later() {
        static BUDGET: PipeBudget = PipeBudget::new();
        let now = Instant::now();
        assert!(BUDGET.take(1, now).is_none());
        assert_eq!(BUDGET.open.load(Ordering::Relaxed), 0);
        assert!(BUDGET.take(BYTES, now).is_none());
        let later = now + Duration::from_millis(limits::SPLICE_PIPE_RETRY_MS);
        assert!(BUDGET.take(BYTES, later).is_some());
    }
}
