//! Asks the running process to *seal* (encrypt) its key files. `rustbalance vault seal` calls
//! [`ask`], which sends one line of JSON to the admin socket, and then the passphrase:
//!
//! ```text
//!   {"command":"seal","bytes":13}
//! ```
//!
//! The process does the work, so that root's command opens no file in the state directory. The
//! request is not part of the HTTP API, whose server would keep the passphrase in its buffers.

use std::path::Path;

use serde_json::json;

use super::client::{AskError, send_line};
use crate::{SecretText, limits};

/// The result of `vault seal`. Each text is a sentence for the operator.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SealAnswer {
    /// Nothing has changed, because the request had no passphrase and a key needs one.
    pub wants_passphrase: bool,
    /// How the keys of each service that was sealed are stored now.
    pub sealed: Vec<String>,
    /// Why a plain key is still on this machine's disk.
    pub failures: Vec<String>,
    /// Where else plain keys may be.
    pub warnings: Vec<String>,
}

/// Has the process whose admin socket is at `path` seal its plain keys. Blocks for seconds.
///
/// # Errors
/// [`AskError::Refused`] when no key is plain and `passphrase` opens no sealed file, or the process
/// is of an earlier release.
pub fn ask(path: &Path, passphrase: Option<&SecretText>) -> Result<SealAnswer, AskError> {
    let passphrase = passphrase.map(|text| text.expose().as_bytes());
    let line = format!("{}\n", json!({ "command": "seal", "bytes": passphrase.map(<[u8]>::len) }));
    send_line(path, &line, passphrase.unwrap_or_default(), limits::UNLOCK_SECONDS_MAX)
}
