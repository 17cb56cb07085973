//! Faults on demand, for tests: only in programs that are built with the feature `fault-injection`,
//! which no release is.
//!
//! `RUSTBALANCE_FAULT=tune-killed:NUMBER` kills the process before its write of that number, to
//! disk or to the kernel.

use std::sync::atomic::{AtomicU32, Ordering};

use nix::sys::signal::{Signal, raise};

/// Kills the process where a test has asked for that.
pub(super) fn killed_here() {
    static PASSED: AtomicU32 = AtomicU32::new(0);
    let number = PASSED.fetch_add(1, Ordering::Relaxed) + 1;
    let fault = std::env::var("RUSTBALANCE_FAULT").unwrap_or_default();
    let asked = fault.strip_prefix("tune-killed:").and_then(|asked| asked.parse().ok());
    if asked == Some(number) {
        raise(Signal::SIGKILL).expect("a process may end itself");
    }
}
