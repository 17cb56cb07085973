//! The commands with which the new process of an upgrade directs the old process's drain.
//!
//! An old process keeps its streams beyond `drain_s` only after [`DrainCommand::KeepStreams`], and
//! only while that connection is open. So it never serves for long without a new process that
//! passes the operator's commands on.

use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{MsgFlags, send};
use rustbalance_types::clock;
use serde::{Deserialize, Serialize};

use super::{OldProcess, Revocation, Unreached};
use crate::{StatusSource, limits};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A command of the new process about the old process's drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainCommand {
    /// Keep each stream for as long as it moves bytes. Comes before `{"handover":"published"}`.
    KeepStreams,
    /// Serve the further streams of an address with other ports, backends and circuit limits.
    Configure {
        /// The address.
        onion: String,
        /// A [`rustbalance_proxy::ProxySettings`].
        settings: serde_json::Value,
    },
    /// Remove every service but these.
    Retain {
        /// The addresses that stay.
        onions: Vec<String>,
        /// Whether a removed service refuses new streams and finishes its open ones. Otherwise it
        /// serves for `drain_s`.
        finishes_streams: bool,
    },
    /// Answer whether the process has keys that a lock is about to drop.
    HoldsKeys {
        /// The addresses whose keys are locked.
        onions: Vec<String>,
        /// Whether the credentials of the current time periods count too.
        all: bool,
    },
    /// End within `drain_s`, as after SIGTERM.
    Finish,
    /// End now.
    Stop {
        /// The reason, for the log.
        cause: String,
    },
    /// Never sent: the connection that has brought [`DrainCommand::KeepStreams`] has closed.
    #[serde(skip)]
    SuccessorEnded,
}

/// In the old process: reports [`DrainCommand::SuccessorEnded`] when it is dropped with the
/// connection.
pub(super) struct SuccessorWatch<'a> {
    source: &'a dyn StatusSource,
    has_asked_to_keep: bool,
}

impl SuccessorWatch<'_> {
    pub(super) fn new(source: &dyn StatusSource) -> SuccessorWatch<'_> {
        SuccessorWatch { source, has_asked_to_keep: false }
    }

    pub(super) fn note(&mut self, line: &Revocation) {
        self.has_asked_to_keep |= matches!(line, Revocation::Drain(DrainCommand::KeepStreams));
    }
}

impl Drop for SuccessorWatch<'_> {
    fn drop(&mut self) {
        if let Some(old) = self.source.succession().filter(|_| self.has_asked_to_keep) {
            old.command_drain(DrainCommand::SuccessorEnded);
        }
    }
}

impl OldProcess {
    /// Sends a command, and waits for its answer.
    ///
    /// # Errors
    /// [`Unreached`].
    pub async fn command_drain(self: Arc<Self>, command: DrainCommand) -> Result<(), Unreached> {
        self.send(Revocation::Drain(command)).await.map(drop)
    }

    /// Asks [`DrainCommand::HoldsKeys`]. A process that does not answer counts as holding the keys.
    /// Blocks.
    pub fn holds_keys(&self, onions: Vec<String>, all: bool) -> bool {
        let question = Revocation::Drain(DrainCommand::HoldsKeys { onions, all });
        self.send_blocking(&question).unwrap_or(true)
    }

    /// Ends the old process without a drain, and returns whether it has ended. Blocks until then,
    /// for a few seconds at most.
    pub fn stop(&self, cause: &str) -> bool {
        let command = DrainCommand::Stop { cause: cause.to_owned() };
        match self.send_blocking(&Revocation::Drain(command.clone())) {
            Ok(_) => {}
            Err(Unreached::Connection(_)) => self.send_unanswered(command),
            Err(Unreached::EarlierRelease) => return self.has_ended(),
        }
        let deadline = clock::now() + Duration::from_secs(limits::REVOCATION_SECONDS_MAX);
        while self.is_connected() && clock::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.has_ended()
    }

    /// Leaves a command for an old process that has failed to answer, in case it recovers.
    pub(super) fn send_unanswered(&self, command: DrainCommand) {
        let line = serde_json::to_string(&Revocation::Drain(command));
        let (Some(stream), Ok(line)) = (&self.stream, line) else { return };
        // The first line feed ends a line that was sent only in part.
        let line = format!("\n{line}\n");
        // Fails if the old process has ended, or has read nothing for long.
        let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
        let _ = send(stream.as_raw_fd(), line.as_bytes(), flags);
    }
}
