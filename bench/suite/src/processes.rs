//! Waits, and processes that are known only by their ids. A failure is an error, never a panic.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Result;
use kit::{Found, Lab, Signal};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;

/// A start or an event that waits longer than this for anything has failed.
pub(crate) const WAIT_SECONDS_MAX: u64 = 240;

/// Waits for a step of a start or of an event.
pub(crate) fn wait<F: Found>(what: &str, mut condition: impl FnMut() -> F) -> Result<F::Value> {
    kit::wait_until(what, WAIT_SECONDS_MAX, || condition().found())
}

/// Starts a server that forks, and returns its id. It ends with `lab`, by SIGTERM: the SIGKILL of a
/// [`kit::Program`] would leave its workers behind.
pub(crate) fn start_server(lab: &Lab, command: &mut Command, log: &Path) -> Result<u32> {
    let log = File::options().create(true).append(true).open(log)?;
    let pid = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?.id();
    lab.keep(pid).map(|()| pid)
}

/// Sends a signal to a process, which may have ended.
pub(crate) fn signal(pid: u32, signal: Signal) -> Result<()> {
    Ok(nix::sys::signal::kill(Pid::from_raw(pid.try_into()?), signal)?)
}

/// Waits until a process has ended, with all its threads: only then are its files closed.
pub(crate) fn wait_for_end(pid: u32) -> Result<()> {
    let threads = || std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    wait("the process ends", || kit::has_ended(pid) && threads() <= 1)
}

/// Lets this process and its children have all the descriptors that they may.
pub(crate) fn raise_file_limit() {
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        // A load that lacks descriptors fails with an error of its own.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}
