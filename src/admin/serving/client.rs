//! The client's side of the admin socket, for `rustbalance status` and others: it speaks the API of
//! [`super::http`]. Blocks.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::status::{EventStatus, ProcessStatus, PublishedStatus, TurboStatus, VerifiedStatus};
use super::{
    BackendRequest, CircuitId, ClusterAnswer, ClusterOrder, SecretText, SwapAnswer, SwapRequest,
    TurboOrder, VaultAnswer, VaultOrder, VerdictRequest,
};
use crate::limits;

pub use crate::compat::admin::client::*;

/// More lines than an answer's head has.
const HEADERS_MAX: usize = 32;

/// The service has so much more time to say that something takes too long.
const MARGIN_SECONDS: u64 = 5;

/// What is wrong with a request (RFC 9457), as far as it is shown.
#[derive(serde::Deserialize)]
struct ProblemDetails {
    /// In a sentence.
    detail: String,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// No process listens.
    #[error(
        "no RustBalance answers on {path} ({source}); is it running, and is this its socket? Name \
         it with --socket, or the configuration with --config"
    )]
    NotListening {
        /// The socket.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// The socket belongs to another user.
    #[error(
        "may not ask on {path} ({source}): run this as the user who runs RustBalance, or as root"
    )]
    NotAllowed {
        /// The socket.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// The process that listens does not answer.
    #[error(
        "no answer on {path} within {seconds} s: its control core is busy or stuck; see its log"
    )]
    Silent {
        /// The socket.
        path: PathBuf,
        /// How long was waited, in seconds.
        seconds: u64,
    },
    /// The connection failed.
    #[error("the conversation on {path} failed: {source}")]
    Io {
        /// The socket.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// The service refuses the request.
    #[error("RustBalance on {path} says no: {text}")]
    Refused {
        /// The socket.
        path: PathBuf,
        /// What it said.
        text: String,
    },
    /// The answer is not in our form.
    #[error("the answer on {path} makes no sense ({source}): is it another version?")]
    Answer {
        /// The socket.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: serde_json::Error,
    },
}

/// Ask for the status.
///
/// # Errors
/// [`AskError`].
pub fn status(path: &Path) -> Result<ProcessStatus, AskError> {
    get(path, "/api/v1/status")
}

/// Ask for the published descriptors.
///
/// # Errors
/// [`AskError`].
pub fn descriptors(path: &Path) -> Result<Vec<PublishedStatus>, AskError> {
    get(path, "/api/v1/descriptors")
}

/// Have the HSDirs of each service, or of the one with this name, asked what they hold. Takes as
/// long as Tor takes, at most [`limits::VERIFY_SECONDS_WAIT_MAX`] and a little.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when there is no such service.
pub fn verify(path: &Path, service: Option<&str>) -> Result<Vec<VerifiedStatus>, AskError> {
    let body = json!({ "service": service });
    call(path, "POST /api/v1/descriptors/verify", &body, limits::HTTP_VERIFY_SECONDS_MAX)
}

/// Take backends out or put them back; returns how many the request named.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when there is no such backend.
pub fn order_backend(path: &Path, request: &BackendRequest) -> Result<u64, AskError> {
    let answer: Value = post(path, "/api/v1/backends/order", request)?;
    serde_json::from_value(answer["changed"].clone())
        .map_err(|source| AskError::Answer { path: path.to_owned(), source })
}

/// Close a client's circuit.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when it is not open.
pub fn close_circuit(path: &Path, circuit: CircuitId) -> Result<(), AskError> {
    let body = json!({ "circuit": circuit.to_string() });
    post(path, "/api/v1/circuits/close", &body).map(|_: Value| ())
}

/// Set a verdict on a client's circuit; its lifetime is sent in whole seconds.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when the service holds as many verdicts as it may.
pub fn set_verdict(path: &Path, request: &VerdictRequest) -> Result<(), AskError> {
    let body = json!({
        "circuit": request.circuit.to_string(),
        "verdict": request.verdict,
        "seconds": request.lifetime.as_secs(),
    });
    post(path, "/api/v1/circuits/verdict", &body).map(|_: Value| ())
}

/// Ask for the newest events whose number is above `after`, the oldest first.
///
/// # Errors
/// [`AskError`].
pub fn events(path: &Path, after: u64) -> Result<Vec<EventStatus>, AskError> {
    get(path, &format!("/api/v1/events?after={after}"))
}

/// Ask for the log's level, after it was set to `wanted` if something is.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when the directives are wrong, or no log can be changed.
pub fn log_level(path: &Path, wanted: Option<&str>) -> Result<String, AskError> {
    let body = json!({ "level": wanted });
    let answer: Value = match wanted {
        Some(_) => call(path, "PUT /api/v1/log", &body, limits::ADMIN_SECONDS_MAX)?,
        None => get(path, "/api/v1/log")?,
    };
    serde_json::from_value(answer["level"].clone())
        .map_err(|source| AskError::Answer { path: path.to_owned(), source })
}

/// Change the number of in-process instances; returns what is wanted from now on, without waiting.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when nothing has changed.
pub fn order_turbo(path: &Path, order: TurboOrder) -> Result<TurboStatus, AskError> {
    let wanted = match order {
        TurboOrder::Reset => return post(path, "/api/v1/turbo/reset", &json!({})),
        TurboOrder::On => json!({ "enabled": true }),
        TurboOrder::Off => json!({ "enabled": false }),
        TurboOrder::Set(instances) => json!({ "instances": instances }),
    };
    call(path, "PUT /api/v1/turbo", &wanted, limits::ADMIN_SECONDS_MAX)
}

/// Have a standby take the place of an instance; returns as soon as the order is taken.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when nothing has changed.
pub fn swap(path: &Path, request: &SwapRequest) -> Result<SwapAnswer, AskError> {
    post(path, "/api/v1/hydra/swap", request)
}

/// Lock, open or remove sealed keys. Opening takes a second for each service, and is waited for.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when nothing has changed.
pub fn order_vault(path: &Path, order: &VaultOrder) -> Result<VaultAnswer, AskError> {
    match order {
        VaultOrder::Unlock { passphrase: Some(passphrase) } => unlock(path, passphrase),
        order => call(path, "POST /api/v1/vault/order", order, limits::UNLOCK_SECONDS_MAX),
    }
}

/// Found a cluster, enter or leave one. Waits until it is done.
///
/// # Errors
/// [`AskError`]; [`AskError::Refused`] when nothing has changed.
pub fn order_cluster(path: &Path, order: &ClusterOrder) -> Result<ClusterAnswer, AskError> {
    call(path, "POST /api/v1/cluster/order", order, limits::CLUSTER_ORDER_SECONDS_MAX)
}

/// Lock or wipe the keys of all nodes, or approve a node's request. Waits until it is done.
#[cfg(feature = "cli")]
pub(crate) fn order_cluster_vault(
    path: &Path,
    order: &crate::admin::ClusterVaultOrder,
) -> Result<crate::admin::ClusterVaultAnswer, AskError> {
    call(path, "POST /api/v1/cluster/vault", order, limits::CLUSTER_ORDER_SECONDS_MAX)
}

/// List, add or remove authorized clients.
#[cfg(feature = "cli")]
pub(crate) fn order_clients(
    path: &Path,
    order: &crate::admin::ClientsOrder,
) -> Result<crate::admin::ClientsAnswer, AskError> {
    post(path, "/api/v1/clients/order", order)
}

/// Ask the API for something that is there at once.
fn get<T: DeserializeOwned>(path: &Path, target: &str) -> Result<T, AskError> {
    ask(path, &format!("GET {target}"), "", limits::ADMIN_SECONDS_MAX)
}

/// Have the API do something that is done at once.
fn post<T: DeserializeOwned>(
    path: &Path,
    target: &str,
    body: &impl Serialize,
) -> Result<T, AskError> {
    call(path, &format!("POST {target}"), body, limits::ADMIN_SECONDS_MAX)
}

/// Send a request of the API with a body, get the answer.
fn call<T: DeserializeOwned>(
    path: &Path,
    request: &str,
    body: &impl Serialize,
    seconds: u64,
) -> Result<T, AskError> {
    // A ticket may be in it.
    let body = serde_json::to_string(body).map(Zeroizing::new);
    let body = body.map_err(|source| AskError::Answer { path: path.to_owned(), source })?;
    ask(path, request, &body, seconds)
}

/// Send a request, get the answer. No single read or write waits longer than `seconds`.
fn ask<T: DeserializeOwned>(
    path: &Path,
    request: &str,
    body: &str,
    seconds: u64,
) -> Result<T, AskError> {
    let answer_error = |source| AskError::Answer { path: path.to_owned(), source };
    // To version 1.0 the answer is in one piece, up to the end of the connection.
    let head = format!("{request} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
    let answer = exchange(path, [head.as_bytes(), body.as_bytes()], seconds)?;
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let length = match response.parse(&answer) {
        Ok(httparse::Status::Complete(length)) => length,
        Ok(httparse::Status::Partial) => {
            return Err(answer_error(serde_json::Error::custom("it ends in its head")));
        }
        Err(error) => return Err(answer_error(serde_json::Error::custom(error))),
    };
    let body = &answer[length..];
    match response.code {
        Some(200) => serde_json::from_slice(body).map_err(answer_error),
        _ => {
            let problem: ProblemDetails = serde_json::from_slice(body).map_err(answer_error)?;
            Err(AskError::Refused { path: path.to_owned(), text: problem.detail })
        }
    }
}

/// Open sealed keys with a passphrase: a line, and the passphrase behind it.
fn unlock(path: &Path, passphrase: &SecretText) -> Result<VaultAnswer, AskError> {
    let passphrase = passphrase.expose().as_bytes();
    let line = format!("{}\n", json!({ "command": "unlock", "bytes": passphrase.len() }));
    let answer = exchange(path, [line.as_bytes(), passphrase], limits::UNLOCK_SECONDS_MAX)?;
    let answer_error = |source| AskError::Answer { path: path.to_owned(), source };
    let answer: Value = serde_json::from_slice(&answer).map_err(answer_error)?;
    match answer.get("error").and_then(Value::as_str) {
        Some(text) => Err(AskError::Refused { path: path.to_owned(), text: text.to_owned() }),
        None => serde_json::from_value(answer).map_err(answer_error),
    }
}

/// Send the parts of a request, get everything that comes back.
fn exchange(path: &Path, request: [&[u8]; 2], seconds: u64) -> Result<Vec<u8>, AskError> {
    let timeout = Duration::from_secs(seconds + MARGIN_SECONDS);
    let talk = || {
        let mut stream = UnixStream::connect(path)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        // In one piece: what is refused by its first part is answered before the rest is read.
        stream.write_all(&Zeroizing::new(request.concat()))?;
        let mut answer = Vec::new();
        let mut stream = stream.take(limits::ADMIN_ANSWER_BYTES_MAX as u64);
        match stream.read_to_end(&mut answer) {
            // The same: the kernel says that something was not read.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset && !answer.is_empty() => {}
            read => drop(read?),
        }
        match answer.is_empty() {
            true => Err(io::ErrorKind::UnexpectedEof.into()),
            false => Ok(answer),
        }
    };
    talk().map_err(|source| explain(path, timeout, source))
}

/// What an error of the system means here.
pub(crate) fn explain(path: &Path, timeout: Duration, source: io::Error) -> AskError {
    let path = path.to_owned();
    match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
            AskError::NotListening { path, source }
        }
        io::ErrorKind::PermissionDenied => AskError::NotAllowed { path, source },
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            AskError::Silent { path, seconds: timeout.as_secs() }
        }
        _ => AskError::Io { path, source },
    }
}
