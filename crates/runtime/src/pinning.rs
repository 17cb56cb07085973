//! Pins a thread or a process to a CPU (`sched_setaffinity(2)`).
//!
//! Linux allocates a page on the NUMA node of the thread that first touches it. So a data core's
//! thread pins itself before it creates its io_uring and its buffers.

use std::sync::OnceLock;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

/// In `sched_getaffinity(2)` and `sched_setaffinity(2)`, ID 0 means the calling thread.
const CALLER: Pid = Pid::from_raw(0);

/// A thread could not be pinned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot pin to CPU {cpu}: the system refuses (cpuset, container?)")]
pub struct PinError {
    /// The CPU.
    pub(crate) cpu: usize,
}

/// The CPUs that this process may use, in order.
pub fn available_cores() -> Vec<usize> {
    let set = sched_getaffinity(CALLER).unwrap_or_default();
    (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu) == Ok(true)).collect()
}

/// The CPUs that the process could use before any of its threads was pinned.
static PROCESS_CORES: OnceLock<Vec<usize>> = OnceLock::new();

/// Note the CPUs of the process for [`unpin_current_thread`], before any thread is pinned.
pub fn remember_available_cores() {
    PROCESS_CORES.get_or_init(available_cores);
}

/// Let the calling thread, which may have inherited a pinned thread's CPU, run on every CPU that
/// the process may use.
pub fn unpin_current_thread() {
    let Some(cores) = PROCESS_CORES.get() else { return };
    let mut set = CpuSet::new();
    for core in cores {
        // Cannot fail: these CPU numbers were read from a `CpuSet`.
        let _ = set.set(*core);
    }
    if let Err(error) = sched_setaffinity(CALLER, &set) {
        tracing::debug!("a thread stays pinned: {error}");
    }
}

/// Pin the calling thread.
///
/// # Errors
/// [`PinError`]; the thread runs on, unpinned.
pub fn pin_current_thread(cpu: usize) -> Result<(), PinError> {
    pin(CALLER, cpu)
}

/// Pin a child process that has just started. Only its main thread is pinned; threads that it
/// starts later inherit the CPU.
///
/// # Errors
/// [`PinError`]; the process runs on, unpinned.
pub fn pin_process(pid: u32, cpu: usize) -> Result<(), PinError> {
    pin(Pid::from_raw(i32::try_from(pid).map_err(|_| PinError { cpu })?), cpu)
}

/// Pin the thread with this ID to one CPU.
fn pin(thread: Pid, cpu: usize) -> Result<(), PinError> {
    let mut set = CpuSet::new();
    let pinned = set.set(cpu).and_then(|()| sched_setaffinity(thread, &set));
    pinned.map_err(|_| PinError { cpu })
}

#[cfg(test)]
mod tests {
    use super::{available_cores, pin_current_thread};

    #[test]
    fn a_thread_can_be_pinned_where_it_may_run_and_nowhere_else() {
        let pinned = std::thread::spawn(|| {
            let first = available_cores()[0];
            pin_current_thread(first).expect("this CPU may be used");
            available_cores()
        });
        assert_eq!(pinned.join().expect("no panic").len(), 1);
        assert!(pin_current_thread(1023).is_err());
        assert!(pin_current_thread(usize::MAX).is_err(), "no panic");
    }
}
