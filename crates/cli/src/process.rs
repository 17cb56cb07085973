//! Process-wide actions, which belong in the binary and not in the library: switching core dumps
//! off, raising the limit of open files, installing a TLS provider, and starting the new process of
//! an upgrade.

use std::ffi::OsString;
use std::process::{Command, ExitStatus};

use nix::sys::prctl::set_dumpable;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use rustbalance_node::{PassedSockets, Running};
use rustbalance_runtime::memory::with_huge_pages;
use tokio::sync::mpsc;

use crate::passed;

/// Switches core dumps off, because a dump would contain the master key. Call this before any
/// command reads a key.
///
/// # Errors
/// If the kernel refuses; the caller must then not read any key.
pub(crate) fn no_core_dumps() -> std::io::Result<()> {
    // The limit prevents the kernel's core file. The dumpable flag also blocks a handler in
    // `core_pattern`, and ptrace by other processes.
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    set_dumpable(false)?;
    Ok(())
}

/// Sets a private umask, raises the limit of open files, and installs a TLS provider.
pub(crate) fn prepare() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
        && let Err(error) = setrlimit(Resource::RLIMIT_NOFILE, hard, hard)
    {
        tracing::warn!("cannot raise the limit of open files from {soft} to {hard}: {error}");
    }
    // An embedding program may have installed a provider already.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// Starts the binary that is now installed at this program's path, with the same arguments, to take
/// over from this process. Passes on the inherited sockets and the unlocked keys. Returns whether
/// `ended` will receive the new process's exit status.
pub(crate) fn start_successor(
    running: &Running,
    sockets: &PassedSockets,
    ended: mpsc::Sender<ExitStatus>,
) -> bool {
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_else(|| "rustbalance".into());
    let mut command = Command::new(&program);
    command
        .args(for_successor(arguments))
        .arg(TAKE_OVER)
        // The new process has to feed systemd's watchdog under its own PID.
        .env_remove("WATCHDOG_PID");
    let given = running.open_keys().and_then(|keys| passed::give(&mut command, sockets, keys));
    let started = given.and_then(|()| with_huge_pages(|| command.spawn()));
    let mut child = match started {
        Ok(child) => child,
        Err(error) => {
            tracing::error!("cannot start {}: {error}{NOT_STARTED}", program.display());
            return false;
        }
    };
    // The child outlives this process, unless it fails.
    let waiting = std::thread::Builder::new().name("successor".to_owned()).spawn(move || {
        if let Ok(status) = child.wait() {
            tracing::warn!("{SUCCESSOR_ENDED}: {status}");
            let _ = ended.blocking_send(status);
        }
    });
    waiting
        .inspect_err(|error| tracing::warn!("no thread waits for the new process: {error}"))
        .is_ok()
}

/// Whether `event` is a failure that [`start_successor`] has logged. Every release logs these
/// failures with the same text.
pub(crate) fn is_successor_failure(event: &str) -> bool {
    event.starts_with(SUCCESSOR_ENDED)
        || event.starts_with("cannot start ") && event.ends_with(NOT_STARTED)
}

/// Returns the arguments without `--take-over`, and without `--passphrase-fd`, whose descriptor has
/// been read already.
fn for_successor(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut is_value = false;
    let is_wanted = |argument: &OsString| {
        let was_value = std::mem::replace(&mut is_value, argument == PASSPHRASE_FD);
        let with_value = argument.as_encoded_bytes().starts_with(b"--passphrase-fd=");
        !(was_value || is_value || with_value || argument == TAKE_OVER)
    };
    arguments.filter(is_wanted).collect()
}

/// The flag that names the file descriptor of a passphrase.
const PASSPHRASE_FD: &str = "--passphrase-fd";
const TAKE_OVER: &str = "--take-over";
const SUCCESSOR_ENDED: &str = "the process that was started to take over has ended";
const NOT_STARTED: &str = "; going on";

#[cfg(test)]
mod tests {
    use super::for_successor;

    #[test]
    fn a_successor_gets_no_descriptor_of_a_passphrase() {
        let pass = |text: &str| {
            let arguments = for_successor(text.split(' ').map(Into::into));
            let text = arguments.iter().map(|argument| argument.to_string_lossy().into_owned());
            text.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(pass("run --config a --take-over"), "run --config a");
        assert_eq!(pass("run --passphrase-fd 3 --config a"), "run --config a");
        assert_eq!(pass("run --passphrase-fd=3 --config a"), "run --config a");
    }
}
