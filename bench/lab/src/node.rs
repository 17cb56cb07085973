//! One C tor process: its torrc, its start, its log.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, bail};

use crate::exit_handler::ExitHandler;
use crate::wait::{last_lines, wait_until};

/// What every node has in its torrc.
///
/// Relays answer within milliseconds while the machine is at rest. A client or a service that has
/// learned that gives up half of its circuits as soon as there is work. Without a time of its own
/// it waits 60 s for an answer that does not come; one on the public network, some 2 s.
///
/// Every relay is `Stable`: by their uptime only half of them might be, which is too few for the
/// introduction points of three nodes.
pub(crate) const COMMON: &str = "TestingTorNetwork 1
PathsNeededToBuildCircuits 0.67
TestingDirAuthVoteExit *
TestingDirAuthVoteHSDir *
TestingDirAuthVoteGuard *
AuthDirVoteStableGuaranteeMinUptime 0
AuthDirVoteStableGuaranteeMTBF 0
TestingMinExitFlagThreshold 0
V3AuthNIntervalsValid 2
ShutdownWaitLength 0
CookieAuthentication 1
SafeLogging 0
Sandbox 0
LearnCircuitBuildTimeout 0
CircuitBuildTimeout 10
";

/// The file with the warnings that tor prints before it has opened its log, as of a port in use.
const START_LOG: &str = "start.log";

/// A directory that tor accepts.
pub(crate) fn make_directory(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    crate::set_private(dir)
}

/// The log of the node in `dir`.
pub(crate) fn log(dir: &Path) -> PathBuf {
    dir.join("notice.log")
}

/// Write a torrc: what every node has, where its files are, and `own`.
pub(crate) fn write_torrc(dir: &Path, own: &str) -> Result<PathBuf> {
    let path = dir.join("torrc");
    let text = format!(
        "{COMMON}DataDirectory {}\nPidFile {}\nLog notice file {}\n{own}",
        dir.display(),
        dir.join("pid").display(),
        log(dir).display(),
    );
    std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// Start a `tor` with the torrc in `dir`.
pub(crate) fn start(exit_handler: &ExitHandler, mut tor: Command, dir: &Path) -> Result<Child> {
    let _ = std::fs::remove_file(log(dir));
    tor.arg("-f").arg(dir.join("torrc")).arg("--hush");
    let start_log = std::fs::File::create(dir.join(START_LOG))?;
    exit_handler.spawn(tor.stdout(start_log).stderr(Stdio::null()))
}

/// Wait until the node's log has `text`.
pub(crate) fn wait_for_log(dir: &Path, child: &mut Child, text: &str, seconds: u64) -> Result<()> {
    let path = log(dir);
    let found = wait_until(text, seconds, || {
        if std::fs::read_to_string(&path).is_ok_and(|log| log.contains(text)) {
            return Some(true);
        }
        child.try_wait().ok().flatten().map(|_| false)
    });
    match found {
        Ok(true) => Ok(()),
        Ok(false) => {
            let [early, late] = [dir.join(START_LOG), path].map(|log| last_lines(&log, 8));
            bail!("tor in {} ended:\n{early}\n{late}", dir.display())
        }
        Err(error) => {
            Err(error.context(format!("tor in {}:\n{}", dir.display(), last_lines(&path, 8))))
        }
    }
}
