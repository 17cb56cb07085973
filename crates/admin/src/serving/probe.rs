//! Asks the running process for a *probe*: a visit to an onion service, over the process's own
//! links. `rustbalance probe` calls [`ask`], which sends one line of JSON to the admin socket:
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
use serde_json::json;

use super::client::{AskError, send_line};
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
    send_line(path, &line, key, seconds)
}
