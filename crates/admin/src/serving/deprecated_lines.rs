//! The deprecated JSON request lines of the admin socket: `descriptor`, `verify`, `backend` and
//! `circuit`.
//!
//! The `rustbalance` subcommands of release 23b8155, and scripts that were written for it, send
//! these lines instead of HTTP requests. The socket's server passes each line to [`answer`], which
//! calls the [`StatusSource`] and answers in the form that release 23b8155 parses. Do not add lines
//! here: a new request belongs in the HTTP API.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::requests::{BackendRequest, VerdictRequest};
use super::revocations::{self, Unreached};
use super::{CircuitId, StatusSource};
use crate::status::HeldState;
use crate::{Verdict, limits};

/// The `command` field, which every line has.
#[derive(Deserialize)]
struct AnyLine {
    command: String,
}

/// The line `verify`.
#[derive(Deserialize)]
struct VerifyLine {
    /// The name of a service; `None` for all services.
    service: Option<String>,
}

/// The line `circuit`. It has either `close`, or the other three fields.
#[derive(Deserialize)]
struct CircuitLine {
    /// The id of the circuit to close.
    close: Option<String>,
    /// The id of a circuit that gets a verdict.
    circuit: Option<String>,
    /// Whether that circuit is normal, preferred or banned.
    #[serde(default)]
    verdict: Verdict,
    /// How long the verdict holds.
    #[serde(default)]
    seconds: u64,
}

/// Why a line is refused; the client receives the message.
#[derive(Debug, thiserror::Error)]
enum LineRefused {
    /// A field is missing, or has the wrong type.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The circuit id is malformed.
    #[error(transparent)]
    MalformedCircuitId(#[from] rustbalance_types::stream::NoCircuitId),
    /// No service has this name.
    #[error("there is no service {0}")]
    UnknownService(String),
    /// No backend has this address.
    #[error(transparent)]
    Backend(#[from] crate::traffic::TrafficRefused),
    /// No open circuit has this id.
    #[error("there is no open circuit {0}")]
    UnknownCircuit(String),
    /// The verdict would hold for too long.
    #[error("{0} seconds are too long: at most {most}", most = limits::VERDICT_SECONDS_MAX)]
    LifetimeTooLong(u64),
    /// There is no room for the verdict.
    #[error("the table of circuit verdicts is full")]
    VerdictTableFull,
    /// After an upgrade the circuit may belong to the old process, which was not reached.
    #[error(transparent)]
    OldProcessUnreached(#[from] Unreached),
}

/// Returns the answer to a deprecated line; `None` for every other line. `verify` takes up to
/// [`limits::VERIFY_SECONDS_WAIT_MAX`].
pub(super) async fn answer(line: &[u8], source: &dyn StatusSource) -> Option<Value> {
    let AnyLine { command } = serde_json::from_slice(line).ok()?;
    let answer = match command.as_str() {
        "descriptor" => serde_json::to_value(source.descriptors()).map_err(LineRefused::from),
        "verify" => verify(line, source).await,
        "backend" => backend(line, source).await,
        "circuit" => circuit(line, source).await,
        _ => return None,
    };
    Some(answer.unwrap_or_else(|refused| json!({ "error": refused.to_string() })))
}

/// Ask the HSDirs which descriptors they hold.
async fn verify(line: &[u8], source: &dyn StatusSource) -> Result<Value, LineRefused> {
    let VerifyLine { service } = serde_json::from_slice(line)?;
    let mut results = source.verify(service.clone()).await;
    if let Some(name) = service.filter(|_| results.is_empty()) {
        return Err(LineRefused::UnknownService(name));
    }
    // Release 23b8155 reports every descriptor that we did not publish as `foreign`. It does not
    // know the state `unclaimed`, which means that an unreachable node of our cluster may have
    // published the descriptor.
    let checks = results.iter_mut().filter_map(|verified| verified.verification.as_mut());
    for hsdir in checks.flat_map(|check| &mut check.hsdirs) {
        if hsdir.state == HeldState::Unclaimed {
            hsdir.state = HeldState::Foreign;
        }
    }
    Ok(serde_json::to_value(results)?)
}

/// Take backends out of service, or put them back.
async fn backend(line: &[u8], source: &dyn StatusSource) -> Result<Value, LineRefused> {
    let request: BackendRequest = serde_json::from_slice(line)?;
    Ok(json!({ "changed": super::revocations::command_backend(source, request).await? }))
}

/// Close a client's circuit, or set a verdict on it.
async fn circuit(line: &[u8], source: &dyn StatusSource) -> Result<Value, LineRefused> {
    let CircuitLine { close, circuit, verdict, seconds } = serde_json::from_slice(line)?;
    if let Some(id) = close {
        let circuit: CircuitId = id.parse()?;
        let was_open = revocations::close_circuit(source, circuit).await?;
        if !was_open {
            return Err(LineRefused::UnknownCircuit(id));
        }
        return Ok(json!({ "closed": true }));
    }
    let circuit = circuit.unwrap_or_default().parse()?;
    if seconds > limits::VERDICT_SECONDS_MAX {
        return Err(LineRefused::LifetimeTooLong(seconds));
    }
    let request = VerdictRequest { circuit, verdict, lifetime: Duration::from_secs(seconds) };
    // `set_verdict` returns `false` if the circuit is closed, or if a service's table of verdicts
    // is full. Release 23b8155 reports success for a closed circuit. So report an error only if
    // some service's table has ever been full.
    let table_was_full =
        || source.status().services.iter().any(|service| service.circuits.not_remembered_total > 0);
    let is_set = revocations::set_verdict(source, &request).await?;
    if !is_set && table_was_full() {
        return Err(LineRefused::VerdictTableFull);
    }
    Ok(json!({ "said": true }))
}

#[cfg(test)]
mod tests;
