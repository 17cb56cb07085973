//! The CPU of the threads inside a RustBalance process.

use std::time::Duration;

use crate::sample::Values;

/// The CPU time that the threads of a process have used so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Inside {
    /// That of all data cores' threads.
    data: Duration,
    /// That of all other threads.
    control: Duration,
}

impl Inside {
    /// Reads the threads of the process `pid`.
    pub(crate) fn look(pid: u32) -> Inside {
        let mut inside = Inside::default();
        for (name, seconds) in rustbalance_lab::measure::thread_cpu_seconds(pid) {
            let sum =
                if name.starts_with("data-") { &mut inside.data } else { &mut inside.control };
            *sum += Duration::from_secs_f64(seconds);
        }
        inside
    }

    /// Returns the control core's part of the CPU since an earlier look.
    pub(crate) fn since(&self, earlier: &Inside) -> Values {
        let control = self.control.saturating_sub(earlier.control).as_secs_f64();
        let all = control + self.data.saturating_sub(earlier.data).as_secs_f64();
        Values::from([("control_core_percent", 100.0 * control / all.max(1e-9))])
    }
}
