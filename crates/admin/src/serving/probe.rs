//! The client's side of the admin socket's request for a probe, with which the running process
//! visits an onion service over its own links. The request is one line of JSON:
//!
//! ```text
//!   {"command":"probe","target":{"address":"...","path":"/","seconds":120},"client_key":false}
//! ```
//!
//! With `"client_key":true`, the 32 bytes of a client's secret key follow the line. The request is
//! not part of the HTTP API: an HTTP server would keep that key in its buffers, and the dashboard's
//! token must not make the process build circuits to an address of the holder's choice.

use std::path::Path;
use std::time::Duration;

use rustbalance_types::probe_report::ProbeReport;
use rustbalance_types::secret::SecretBytes;
use serde_json::{Value, json};

use super::client::{AskError, exchange};
use crate::limits;

/// Why the process has made no probe.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ProbeRefused(pub String);

/// Has the process whose admin socket is at `path` visit `target`. Blocks until the probe ends.
/// `time_limit` is the time limit that `target` sets for the probe.
///
/// # Errors
/// [`AskError::Refused`] when the process makes no probe now, or is of an earlier release.
pub fn ask(
    path: &Path,
    target: &impl serde::Serialize,
    time_limit: Duration,
    client_key: Option<&SecretBytes<32>>,
) -> Result<ProbeReport, AskError> {
    let line = json!({ "command": "probe", "target": target, "client_key": client_key.is_some() });
    let line = format!("{line}\n");
    let key: &[u8] = match client_key {
        Some(key) => key.expose(),
        None => &[],
    };
    let seconds = time_limit.as_secs() + limits::ADMIN_SECONDS_MAX;
    let answer = exchange(path, [line.as_bytes(), key], seconds)?;
    let answer_error = |source| AskError::Answer { path: path.to_owned(), source };
    let answer: Value = serde_json::from_slice(&answer).map_err(answer_error)?;
    if let Some(text) = answer.get("error").and_then(Value::as_str) {
        return Err(AskError::Refused { path: path.to_owned(), text: text.to_owned() });
    }
    serde_json::from_value(answer).map_err(answer_error)
}
