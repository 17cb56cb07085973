//! What the black-box tests share besides the kit: clients that behave in given ways, and machines
//! to install on. It has no tests of its own.

#![expect(clippy::missing_errors_doc, reason = "an error here is a text for a test to show")]

pub mod arti_client;
pub mod browser;
pub mod client_hello;
pub mod controller;
pub mod daemon;
pub mod descriptors;
pub mod embedded;
pub mod far;
pub mod introducer;
pub mod machine;
pub mod observer;
pub mod offline;
pub mod onionbalance;
pub mod pod;
pub mod python;
pub mod recovery;
pub mod rough;
pub mod seccomp;
pub mod spellings;
pub mod spread;
pub mod upgrading;

use std::net::TcpListener;
use std::time::Duration;

/// Returns the CPU time that a process has had, finer than the ticks of `/proc/PID/stat`.
pub fn cpu_time(pid: u32) -> Duration {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid.cast_signed()));
    clock.and_then(nix::time::ClockId::now).expect("the process runs").into()
}

/// Returns the output of `rustbalance status` with each folded sentence on one line.
pub fn unfolded(status: &str) -> String {
    status.replace("\n  ", " ")
}

/// Returns a listener of the test, and a table `[[listen]]` with the same address.
pub fn occupied_address() -> (TcpListener, String) {
    let address = kit::free_address();
    let listener = TcpListener::bind(address).expect("the port is free");
    (listener, format!("[[listen]]\naddress = \"{address}\"\nvirtual = 80"))
}
