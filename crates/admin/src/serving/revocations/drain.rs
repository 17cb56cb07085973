//! Sends each [`DrainCommand`] over the connection for revocations, and notices that
//! connection's end.

use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{MsgFlags, send};
use rustbalance_types::clock;

use super::{DrainCommand, OldProcess, Revocation, Unreached};
use crate::limits;
use crate::serving::upgrade::Succession;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// In the old process: calls [`Succession::successor_ended`] when it is dropped with the
/// connection.
pub(super) struct SuccessorWatch<'a> {
    old: &'a dyn Succession,
    has_asked_to_keep: bool,
}

impl SuccessorWatch<'_> {
    pub(super) fn new(old: &dyn Succession) -> SuccessorWatch<'_> {
        SuccessorWatch { old, has_asked_to_keep: false }
    }

    pub(super) fn note(&mut self, line: &Revocation) {
        self.has_asked_to_keep |= matches!(line, Revocation::Drain(DrainCommand::KeepStreams));
    }
}

impl Drop for SuccessorWatch<'_> {
    fn drop(&mut self) {
        if self.has_asked_to_keep {
            self.old.successor_ended();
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
            Err(Unreached::Refused) => return self.has_ended(),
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
