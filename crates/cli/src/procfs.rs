//! Inspects another process through `/proc`, for commands such as `rustbalance upgrade` that have
//! to identify the running service. That process may be of any RustBalance version.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use clap::Parser as _;
use nix::sys::signal::Signal;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};

use crate::args::RunArgs;

/// The command line of a process that runs a service.
#[derive(clap::Parser)]
enum RunLine {
    Run(RunArgs),
}

/// A process id in our PID namespace; 0 for a process outside of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessId(pub(crate) i32);

impl ProcessId {
    /// Returns the process that listens on a unix socket.
    pub(crate) fn listening_on(socket: &Path) -> io::Result<ProcessId> {
        Ok(ProcessId(getsockopt(&UnixStream::connect(socket)?, PeerCredentials)?.pid()))
    }

    /// Returns all processes that this user can see.
    pub(crate) fn all() -> impl Iterator<Item = ProcessId> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.map(ProcessId)
    }

    /// Returns the parent of this process.
    pub(crate) fn own_parent() -> ProcessId {
        ProcessId(nix::unistd::getppid().as_raw())
    }

    /// Whether the process exists and is no zombie.
    pub(crate) fn is_alive(self) -> bool {
        self.status_field("State").is_some_and(|state| !state.starts_with(['Z', 'X']))
    }

    /// Whether the process is PID 1 of its namespace, so that its exit ends the whole namespace.
    pub(crate) fn is_init(self) -> bool {
        self.status_field("NSpid")
            .is_some_and(|ids| ids.split_whitespace().next_back() == Some("1"))
    }

    /// Whether the process has a handler for `signal`.
    pub(crate) fn catches(self, signal: Signal) -> bool {
        let mask = self.status_field("SigCgt").and_then(|mask| u64::from_str_radix(&mask, 16).ok());
        mask.is_some_and(|mask| mask & (1 << (signal as u64 - 1)) != 0)
    }

    /// Returns the effective user id.
    pub(crate) fn uid(self) -> Option<u32> {
        self.status_field("Uid")?.split_whitespace().nth(1)?.parse().ok()
    }

    /// Returns the child processes, whichever thread has started them.
    pub(crate) fn children(self) -> impl Iterator<Item = ProcessId> {
        ProcessId::all().filter(move |child| child.status_field("PPid") == Some(self.to_string()))
    }

    /// Returns the process's arguments, if it is a `rustbalance run`. Paths stay relative if the
    /// process's working directory is unreadable, as it is for every user but root.
    pub(crate) fn run_args(self) -> Option<RunArgs> {
        let line = fs::read(self.proc_path("cmdline")).ok()?;
        let words = line.strip_suffix(&[0])?.split(|byte| *byte == 0);
        let words = words.map(|word| OsString::from(OsStr::from_bytes(word)));
        let RunLine::Run(mut args) = RunLine::try_parse_from(words).ok()?;
        let directory = fs::read_link(self.proc_path("cwd")).unwrap_or_default();
        let onionbalance = args.onionbalance.iter_mut().flatten();
        for path in args.config.iter_mut().chain(&mut args.state_dir).chain(onionbalance) {
            *path = directory.join(&path);
        }
        Some(args)
    }

    /// Returns the value of a line of `/proc/PID/status`.
    fn status_field(self, name: &str) -> Option<String> {
        let status = fs::read(self.proc_path("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        Some(value.trim().to_owned())
    }

    fn proc_path(self, name: &str) -> PathBuf {
        format!("/proc/{self}/{name}").into()
    }
}

impl fmt::Display for ProcessId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}
