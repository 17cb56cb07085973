//! How late a core runs what it is given.
//!
//! ```text
//!   control core, every second --> an empty task for each core --> it runs --> how long it waited
//! ```
//!
//! A core that has much to do, whose CPU other processes use, or that hangs, shows here. The price
//! is one empty task a second for each core. That task, the control core and status share a lock,
//! which nothing else takes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;
use rustbalance_types::histogram::Durations;

use crate::core::{CoreGroup, CoreHandle};
use crate::limits;

impl CoreHandle {
    /// Give the core an empty task, and note how long it waits. Does nothing while one waits.
    fn probe(&self) {
        let now = Instant::now();
        if self.lag.waiting().is_some() {
            return;
        }
        *self.lag.waiting() = Some(now);
        let lag = Arc::clone(&self.lag);
        // A core that has ended runs nothing, and is in no group any more.
        self.spawn(async move {
            *lag.waiting() = None;
            lag.waits.note(now.elapsed());
        });
    }

    /// How long the core let its empty tasks wait.
    pub fn waits(&self) -> Durations {
        self.lag.waits.read()
    }

    /// How long an empty task has waited for the core, if one does now.
    pub fn waiting(&self) -> Duration {
        self.lag.waiting().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// CPU time of the core's thread so far.
    pub fn cpu_time(&self) -> Option<Duration> {
        clock_gettime(clock_of(self.thread)).ok().map(Duration::from)
    }
}

/// The clock that counts the CPU time of a thread of this process, as pthread_getcpuclockid(3)
/// makes it: the thread's number with its bits inverted, and below it `CPUCLOCK_PERTHREAD_MASK` and
/// `CPUCLOCK_SCHED` of Linux.
fn clock_of(thread: Pid) -> ClockId {
    ClockId::from_raw((!thread.as_raw() << 3) | 0b110)
}

impl CoreGroup {
    /// Measure the lag of every core, for as long as the future is polled.
    pub async fn watch_lag(&self) {
        loop {
            crate::sleep(Duration::from_millis(limits::LAG_POLL_MS)).await;
            self.cores().iter().for_each(CoreHandle::probe);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::{Duration, Instant};

    use crate::{CoreGroup, CoreId, Driver};

    #[test]
    fn a_core_that_is_busy_lags_and_its_cpu_time_is_seen_from_elsewhere() {
        let group = CoreGroup::new();
        let (entered, has_entered) = sync_channel(1);
        let (end, ends) = tokio::sync::oneshot::channel::<()>();
        let core = {
            let group = group.clone();
            std::thread::spawn(move || {
                Driver::new().expect("a driver can be made").block_on(async {
                    entered.send(group.enter(CoreId::data(0))).expect("it waits");
                    let _ = ends.await;
                });
            })
        };
        let handle = has_entered.recv().expect("it enters");
        let (begin, begins) = sync_channel::<()>(0);
        let work = Duration::from_millis(30);
        handle.spawn(async move {
            begins.recv().expect("it is told");
            let begun = Instant::now();
            while begun.elapsed() < work {
                std::hint::spin_loop();
            }
        });
        handle.probe();
        handle.probe();
        assert_eq!(handle.waits().count(), 0);
        while handle.waiting() == Duration::ZERO {
            std::thread::yield_now();
        }
        let cpu = handle.cpu_time().expect("the kernel counts it");
        begin.send(()).expect("it listens");
        while handle.waits().count() == 0 {
            std::thread::yield_now();
        }
        let waits = handle.waits();
        assert!(waits.count() == 1 && waits.sum_ms >= 30, "{waits:?}");
        assert_eq!(handle.waiting(), Duration::ZERO);
        let spent = handle.cpu_time().expect("the kernel counts it") - cpu;
        assert!(spent > Duration::ZERO, "{spent:?}");
        end.send(()).expect("it waits");
        core.join().expect("no panic");
    }
}
