//! What the test programs share: RustBalance's processes with and without a lab, clients that
//! behave in given ways, and machines to install on. It has no tests of its own.

#![expect(clippy::missing_errors_doc, reason = "an error here is a text for a test to show")]

pub mod arti_client;
pub mod browser;
pub mod client_hello;
pub mod controller;
pub mod daemon;
pub mod directory;
pub mod disk;
pub mod drop_in;
pub mod embedded;
pub mod far;
pub mod instances;
pub mod introducer;
pub mod lies;
pub mod machine;
pub mod manual;
pub mod named;
pub mod nginx;
pub mod nodes;
pub mod observer;
pub mod offline;
pub mod over;
pub mod pod;
pub mod program;
pub mod python;
pub mod recovery;
pub mod renewal;
pub mod rough;
pub mod running;
pub mod service;
pub mod spellings;
pub mod spread;
pub mod upgrading;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

/// The binary that is tested: the one that `RUSTBALANCE_TEST_BINARY` names, or the one that cargo
/// has put one directory above the test programs.
pub fn binary() -> &'static str {
    static BINARY: OnceLock<String> = OnceLock::new();
    let built = |_| profile_dir().join("rustbalance").display().to_string();
    BINARY.get_or_init(|| std::env::var("RUSTBALANCE_TEST_BINARY").unwrap_or_else(built))
}

/// The CPU time that a process has had, finer than the ticks of `/proc/PID/stat`.
pub fn cpu_time(pid: u32) -> Duration {
    let pid = i32::try_from(pid).expect("pids are small");
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid));
    clock.and_then(nix::time::ClockId::now).expect("it runs").into()
}

/// The directory that test programs know as `CARGO_TARGET_TMPDIR`.
fn scratch() -> PathBuf {
    profile_dir().with_file_name("tmp")
}

/// `target/debug`, or its like.
fn profile_dir() -> PathBuf {
    let program = std::env::current_exe().expect("a test program is a file");
    let build = program.ancestors().find(|folder| folder.ends_with("build"));
    build.and_then(Path::parent).expect("Cargo keeps test programs below build/").to_owned()
}

/// Returns the output of `rustbalance status` with each folded sentence on one line.
pub fn unfolded(status: &str) -> String {
    status.replace("\n  ", " ")
}

/// Returns an address of loopback that stays free for a process that binds it later. A port that
/// the kernel chooses would not: any connection may get it as its source port.
pub fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], rustbalance_lab::free_port().expect("loopback has ports")).into()
}

/// Returns a listener of the test, and a table `[[listen]]` with the same address.
pub fn occupied_address() -> (TcpListener, String) {
    let address = free_address();
    let listener = TcpListener::bind(address).expect("the port is free");
    (listener, format!("[[listen]]\naddress = \"{address}\"\nvirtual = 80"))
}
