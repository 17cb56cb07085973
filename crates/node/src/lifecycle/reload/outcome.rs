//! Records for the status how the last reload has ended.

use rustbalance_status::ReloadStatus;
use rustbalance_types::clock::{self, rfc3339};

use crate::error::{Error, ErrorKind};
use crate::wiring::Components;

impl Components {
    /// Records a reload that has succeeded, and has left the keys `needs_restart` unapplied.
    pub(crate) fn note_reload(&self, needs_restart: Vec<String>) {
        let mut status = ReloadStatus::default();
        status.needs_restart = needs_restart;
        *self.reload_status.lock() = status;
    }

    /// Records a reload that has failed. A restart that was pending still is.
    pub(crate) fn note_failed_reload(&self, error: &Error) {
        let mut status = self.reload_status.lock();
        status.failed_at = Some(rfc3339(clock::wall()));
        status.problem = match error.kind() {
            // The message may name an authorized client, and the status names none.
            ErrorKind::Key => Some("a key or a client's file is refused; see the log".to_owned()),
            _ => error.problems().first().cloned(),
        };
    }
}
