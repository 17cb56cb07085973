//! Lets tests simulate a crash of `tune apply` or `tune rollback`. Compiled only with the feature
//! `fault-injection`, which release builds do not have.
//!
//! `change` calls [`crash_point`] before each write to disk or to the kernel. With
//! `RUSTBALANCE_FAULT=tune-killed:N`, the Nth call kills the process.

use std::sync::atomic::{AtomicU32, Ordering};

use nix::sys::signal::{Signal, raise};

/// Counts this call, and raises SIGKILL if it is the call that `RUSTBALANCE_FAULT` names.
pub(super) fn crash_point() {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let call_number = CALLS.fetch_add(1, Ordering::Relaxed) + 1;
    let fault = std::env::var("RUSTBALANCE_FAULT").unwrap_or_default();
    let fatal_call = fault.strip_prefix("tune-killed:").and_then(|text| text.parse().ok());
    if fatal_call == Some(call_number) {
        raise(Signal::SIGKILL).expect("a process may end itself");
    }
}
