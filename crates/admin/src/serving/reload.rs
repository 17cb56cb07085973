//! Asks the running process to read its configuration again. `rustbalance reload` calls [`ask`],
//! which sends `{"command":"reload"}` to the admin socket.

use std::path::Path;

use super::client::{AskError, send_line};
use crate::{ReloadAnswer, limits};

/// Has the process whose admin socket is at `path` reload. Blocks while it opens sealed keys.
///
/// # Errors
/// [`AskError::Refused`] if the process cannot reload now, or is of an earlier release.
pub fn ask(path: &Path) -> Result<ReloadAnswer, AskError> {
    send_line(path, "{\"command\":\"reload\"}\n", &[], limits::UNLOCK_SECONDS_MAX)
}
