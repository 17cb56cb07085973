//! Measures each core's lag: how long a spawned task waits before it runs.
//!
//! Every second the control core spawns a *probe*, an empty task, on each core.
//!
//! The lag reveals a core that is overloaded, that shares its CPU with other processes, or that
//! hangs. The measurement is cheap: besides the probe, only the control core and the status report
//! lock a core's record of its lag.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;
use rustbalance_types::clock;
use rustbalance_types::histogram::{Durations, Histogram};
use rustbalance_types::sync::Mutex;

use crate::core::{CoreHandle, CoreSet};
use crate::limits;

/// How long the probes of one core waited before they ran.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// The waiting times of the probes that have run.
    waits: Histogram,
    /// If a probe has not run yet: when it was spawned.
    pending_since: Mutex<Option<Instant>>,
}

impl CoreHandle {
    /// Spawn an empty task on the core, and record how long the task waits. Does nothing while an
    /// earlier probe still waits.
    fn probe(&self) {
        let now = clock::now();
        if self.lag.pending_since.lock().is_some() {
            return;
        }
        *self.lag.pending_since.lock() = Some(now);
        let lag = Arc::clone(&self.lag);
        // A failed spawn is ignored: the core has ended and left its set.
        self.spawn(async move {
            *lag.pending_since.lock() = None;
            lag.waits.note(clock::since(now));
        });
    }

    /// Returns the histogram of the probes' waiting times.
    pub fn waits(&self) -> Durations {
        self.lag.waits.read()
    }

    /// Returns how long the pending probe has waited; zero if no probe is pending.
    pub fn waiting(&self) -> Duration {
        self.lag.pending_since.lock().map_or(Duration::ZERO, clock::since)
    }

    /// CPU time of the core's thread so far.
    pub fn cpu_time(&self) -> Option<Duration> {
        clock_gettime(clock_of(self.thread)).ok().map(Duration::from)
    }
}

/// Returns the CPU-time clock of a thread of this process, encoded as by pthread_getcpuclockid(3):
/// the inverted thread ID in the high bits, and Linux's `CPUCLOCK_PERTHREAD_MASK` and
/// `CPUCLOCK_SCHED` in the low bits.
fn clock_of(thread: Pid) -> ClockId {
    ClockId::from_raw((!thread.as_raw() << 3) | 0b110)
}

impl CoreSet {
    /// Measure the lag of every core, for as long as the future is polled.
    pub async fn watch_lag(&self) {
        loop {
            crate::sleep_aligned(Duration::from_millis(limits::LAG_POLL_MS)).await;
            self.cores().iter().for_each(CoreHandle::probe);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use rustbalance_types::clock;

    use crate::{CoreId, CoreSet, Driver};

    #[test]
    fn a_core_that_is_busy_lags_and_its_cpu_time_is_seen_from_elsewhere() {
        let group = Arc::<CoreSet>::default();
        let (entered, has_entered) = sync_channel(1);
        let (end, ends) = tokio::sync::oneshot::channel::<()>();
        let core = {
            let group = group.clone();
            std::thread::spawn(move || {
                Driver::new().expect("a driver can be made").block_on(async {
                    entered.send(group.enter(CoreId::data(0))).expect("the test receives");
                    let _ = ends.await;
                });
            })
        };
        let handle = has_entered.recv().expect("the core starts");
        let (begin, begins) = sync_channel::<()>(0);
        let work = Duration::from_millis(30);
        handle.spawn(async move {
            begins.recv().expect("the test sends");
            let begun = clock::now();
            while clock::since(begun) < work {
                std::hint::spin_loop();
            }
        });
        handle.probe();
        handle.probe();
        assert_eq!(handle.waits().count(), 0);
        while handle.waiting() == Duration::ZERO {
            std::thread::yield_now();
        }
        let cpu = handle.cpu_time().expect("the thread lives");
        begin.send(()).expect("the task receives");
        while handle.waits().count() == 0 {
            std::thread::yield_now();
        }
        let waits = handle.waits();
        assert!(waits.count() == 1 && waits.sum_ms >= 30, "{waits:?}");
        assert_eq!(handle.waiting(), Duration::ZERO);
        let spent = handle.cpu_time().expect("the thread lives") - cpu;
        assert!(spent > Duration::ZERO, "{spent:?}");
        end.send(()).expect("the core receives");
        core.join().expect("no panic");
    }
}
