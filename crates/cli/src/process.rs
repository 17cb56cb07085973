//! Process-wide actions, which belong in the binary and not in the library: switching core dumps
//! off, raising the limit of open files, installing a TLS provider, and starting the new process of
//! an upgrade.

use std::ffi::OsString;
use std::process::{Command, ExitStatus};

use nix::sys::prctl::set_dumpable;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use rustbalance_node::{PassedSockets, Running, binary};
use rustbalance_runtime::memory::with_huge_pages;
use tokio::sync::mpsc;

use crate::passed;

/// Switches core dumps off, because a dump would contain the master key. Call this before any
/// command reads a key.
///
/// # Errors
/// If the kernel refuses; the caller must then not read any key.
pub(crate) fn no_core_dumps() -> std::io::Result<()> {
    // `RLIMIT_CORE` keeps the kernel from writing a core file. Clearing the dumpable flag also
    // stops dumps to a handler in `core_pattern`, and ptrace by other processes.
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    set_dumpable(false)?;
    Ok(())
}

/// Sets a private umask, and raises the limit of open files.
pub(crate) fn prepare() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
        && let Err(error) = setrlimit(Resource::RLIMIT_NOFILE, hard, hard)
    {
        tracing::warn!("cannot raise the limit of open files from {soft} to {hard}: {error}");
    }
}

/// Starts the successor of an upgrade: the binary that is now installed at this program's path,
/// with the same arguments. The successor inherits `sockets` and the unlocked keys. Returns whether
/// `exit_sender` will be sent the successor's exit status.
pub(crate) fn start_successor(
    running: &Running,
    sockets: &PassedSockets,
    exit_sender: mpsc::Sender<ExitStatus>,
) -> bool {
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_else(|| "rustbalance".into());
    let mut command = Command::new(&program);
    command
        .args(successor_arguments(arguments))
        .arg(TAKE_OVER)
        // The new process has to feed systemd's watchdog under its own PID.
        .env_remove("WATCHDOG_PID");
    let prepared = binary::open_keys(running)
        .and_then(|keys| passed::pass_to_successor(&mut command, sockets, keys));
    // This process has switched huge pages off. The child must not inherit that setting.
    let started = prepared.and_then(|()| with_huge_pages(|| command.spawn()));
    let mut child = match started {
        Ok(child) => child,
        Err(error) => {
            tracing::error!("cannot start {}: {error}{NOT_STARTED_SUFFIX}", program.display());
            return false;
        }
    };
    // The child outlives this process, unless it fails.
    let waiter_thread = std::thread::Builder::new().name("successor".to_owned()).spawn(move || {
        if let Ok(status) = child.wait() {
            tracing::warn!("{SUCCESSOR_ENDED}: {status}");
            let _ = exit_sender.blocking_send(status);
        }
    });
    waiter_thread
        .inspect_err(|error| tracing::warn!("no thread waits for the new process: {error}"))
        .is_ok()
}

/// Whether the log line `event` is one of the failure messages of [`start_successor`]. The line may
/// come from an older release; every release uses the same texts.
pub(crate) fn is_successor_failure(event: &str) -> bool {
    event.starts_with(SUCCESSOR_ENDED)
        || event.starts_with("cannot start ") && event.ends_with(NOT_STARTED_SUFFIX)
}

/// Returns the arguments without `--take-over`, and without `--passphrase-fd`, whose descriptor has
/// been read already.
fn successor_arguments(mut arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut kept = Vec::new();
    while let Some(argument) = arguments.next() {
        let has_fd = argument.as_encoded_bytes().starts_with(b"--passphrase-fd=");
        if argument == "--passphrase-fd" {
            // Skip the flag's value too.
            arguments.next();
        } else if !has_fd && argument != TAKE_OVER {
            kept.push(argument);
        }
    }
    kept
}

const TAKE_OVER: &str = "--take-over";
/// The beginning of the log line about a successor that has exited.
const SUCCESSOR_ENDED: &str = "the process that was started to take over has ended";
/// The end of the log line about a successor that could not be started.
const NOT_STARTED_SUFFIX: &str = "; going on";

#[cfg(test)]
mod tests {
    use super::successor_arguments;

    #[test]
    fn a_successor_gets_no_descriptor_of_a_passphrase() {
        let pass = |text: &str| {
            let arguments = successor_arguments(text.split(' ').map(Into::into));
            let text = arguments.iter().map(|argument| argument.to_string_lossy().into_owned());
            text.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(pass("run --config a --take-over"), "run --config a");
        assert_eq!(pass("run --passphrase-fd 3 --config a"), "run --config a");
        assert_eq!(pass("run --passphrase-fd=3 --config a"), "run --config a");
    }
}
