//! The view inside a RustBalance process: its own status, and the CPU of its threads.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::sample::Values;

/// The status of the process that runs with this configuration.
///
/// # Errors
/// When it does not answer.
pub(crate) fn status(rustbalance: &Path, config: &Path) -> Result<Value> {
    let output = std::process::Command::new(rustbalance)
        .args(["status", "--json", "--config"])
        .arg(config)
        .output()
        .context("cannot run rustbalance status")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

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
