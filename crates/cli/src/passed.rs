//! File descriptors that `rustbalance run` inherits. systemd passes sockets (`sd_listen_fds(3)`).
//! In an upgrade, the old process passes these sockets on to its successor by the same protocol. It
//! adds one descriptor with the *unlocked keys*: the decrypted contents of encrypted key files.
//!
//! systemd sets `LISTEN_FDS` and `LISTEN_FDNAMES`, and puts the receiver's PID into `LISTEN_PID`.
//! The old process of an upgrade cannot know its successor's PID in advance. So it puts its own PID
//! there, and the successor compares that with the PID of its parent.

#![expect(
    unsafe_code,
    reason = "descriptors that have no owner yet, and the process's environment"
)]

use std::os::fd::{AsFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::process::Command;

use command_fds::{CommandFdExt as _, FdMapping};
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use rustbalance_node::{PassedSocket, PassedSockets};

/// The number of the first passed descriptor (`SD_LISTEN_FDS_START`).
const FIRST_FD: RawFd = 3;
const LISTEN_PID: &str = "LISTEN_PID";
const LISTEN_FDS: &str = "LISTEN_FDS";
const LISTEN_FDNAMES: &str = "LISTEN_FDNAMES";

/// The name of the descriptor that holds the unlocked keys. It cannot clash with a name from
/// systemd, because those contain no space.
const KEYS_FD_NAME: &str = "open keys";

/// The descriptors that this process has inherited.
pub(crate) struct PassedDescriptors {
    pub(crate) sockets: PassedSockets,
    /// The descriptor that holds the keys that the old process of an upgrade had unlocked.
    pub(crate) keys: Option<OwnedFd>,
    /// A warning for each descriptor that is not a usable socket.
    pub(crate) warnings: Vec<String>,
}

/// Takes ownership of the inherited descriptors. Removes the `LISTEN_*` variables and sets
/// close-on-exec, so that no child inherits them. `takes_over` says whether this process is the
/// successor in an upgrade.
///
/// Call this once, before any thread is started or any file is opened.
///
/// # Errors
/// A message, if the `LISTEN_*` variables do not match the open descriptors.
pub(crate) fn take(takes_over: bool) -> Result<PassedDescriptors, String> {
    let invalid_environment =
        |error: std::io::Error| format!("{LISTEN_PID} or {LISTEN_FDS} is wrong: {error}");
    let mut descriptors: Vec<(RawFd, String)> =
        with_names(sd_notify::listen_fds().map_err(invalid_environment)?).collect();
    if takes_over {
        descriptors.extend(from_predecessor());
    }
    // SAFETY: no other thread runs yet, so none reads the environment meanwhile.
    let unset = unsafe { sd_notify::listen_fds_with_names_and_unset_env() };
    // The call is only made to remove the variables. Its result is ignored, because it fails if the
    // variables were meant for another process.
    drop(unset);
    let mut sockets = Vec::new();
    let mut keys = None;
    let mut warnings = Vec::new();
    for (number, name) in descriptors {
        // SAFETY: the descriptor is open. Either `listen_fds` has just set its flags, or the old
        // process of an upgrade has passed it to this process (`pass_to_successor`). No other code
        // of this process owns the descriptor: it is inherited, and nothing was opened since.
        let fd = unsafe { OwnedFd::from_raw_fd(number) };
        let close_on_exec = fcntl(&fd, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC));
        close_on_exec.map_err(|error| format!("the descriptor {name:?} was passed: {error}"))?;
        if takes_over && name == KEYS_FD_NAME {
            keys = Some(fd);
            continue;
        }
        match PassedSocket::new(fd, name.clone()) {
            Ok(socket) => sockets.push(socket),
            Err(error) => warnings.push(format!("the descriptor {name:?} was passed: {error}")),
        }
    }
    Ok(PassedDescriptors { sockets: sockets.into(), keys, warnings })
}

/// Pairs each descriptor number with its name from `LISTEN_FDNAMES`, or with "unknown".
fn with_names(numbers: impl Iterator<Item = RawFd>) -> impl Iterator<Item = (RawFd, String)> {
    let names = std::env::var(LISTEN_FDNAMES).unwrap_or_default();
    let unknown = || "unknown".to_owned();
    let names: Vec<String> = match names.as_str() {
        "" => Vec::new(),
        names => names.split(':').map(str::to_owned).collect(),
    };
    numbers.zip(names.into_iter().chain(std::iter::repeat_with(unknown)))
}

/// Returns the numbers and names of the descriptors that the old process of an upgrade has passed.
fn from_predecessor() -> Vec<(RawFd, String)> {
    let variable = |key: &str| std::env::var(key).unwrap_or_default();
    if variable(LISTEN_PID) != nix::unistd::getppid().to_string() {
        return Vec::new();
    }
    let count = variable(LISTEN_FDS).parse().unwrap_or(0);
    with_names(FIRST_FD..).take(count).collect()
}

/// Sets up `command`, which starts the successor, to inherit the sockets and the unlocked keys.
///
/// # Errors
/// If a socket cannot be duplicated because the process is out of file descriptors.
pub(crate) fn pass_to_successor(
    command: &mut Command,
    sockets: &PassedSockets,
    keys: Option<OwnedFd>,
) -> std::io::Result<()> {
    let mut mappings = Vec::new();
    for (child_fd, socket) in (FIRST_FD..).zip(sockets.iter()) {
        let parent_fd = socket.as_fd().try_clone_to_owned()?;
        mappings.push(FdMapping { parent_fd, child_fd });
    }
    let mut names: Vec<&str> = sockets.iter().map(PassedSocket::name).collect();
    if let Some(parent_fd) = keys {
        let child_fd = (FIRST_FD..).nth(mappings.len()).unwrap_or(FIRST_FD);
        mappings.push(FdMapping { parent_fd, child_fd });
        names.push(KEYS_FD_NAME);
    }
    if mappings.is_empty() {
        return Ok(());
    }
    command.envs([
        (LISTEN_PID, std::process::id().to_string()),
        (LISTEN_FDS, mappings.len().to_string()),
        (LISTEN_FDNAMES, names.join(":")),
    ]);
    command.fd_mappings(mappings).map_err(std::io::Error::other)?;
    Ok(())
}
