//! The blocking client of the admin socket, for `rustbalance status` and the other commands. It
//! calls the API of [`super::http`]. In every function, `path` is the path of the admin socket.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::requests::{BackendRequest, VaultAnswer, VaultCommand, VerdictRequest};
use super::status::{EventStatus, FullStatus, PublishedStatus, TurboStatus, VerifiedStatus};
use super::{CircuitId, ClusterAnswer, ClusterCommand, SwapAnswer, SwapRequest, TurboCommand};
use crate::traffic::{AdmissionRequest, BusyCircuit, ServiceAdmission};
use crate::{
    ClientsAnswer, ClientsCommand, ClusterVaultAnswer, ClusterVaultCommand, SecretText, limits,
};

/// Size of the parser's header array; no answer of the server has this many headers.
const HEADERS_MAX: usize = 32;

/// Added to each time limit, so that the server can report its own time-out first.
const MARGIN_SECONDS: u64 = 5;

/// The field of an HTTP error body (RFC 9457) that is shown to the user.
#[derive(serde::Deserialize)]
struct ProblemDetails {
    detail: String,
}

/// Why a request on the admin socket failed.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// No process listens on the socket.
    #[error(
        "no RustBalance answers on {path} ({source}); is it running? If so, give its socket with \
         --socket, or its configuration with --config"
    )]
    NotListening {
        /// The socket.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The socket belongs to another user.
    #[error(
        "no access to {path} ({source}); run this as the user who runs RustBalance, or as root"
    )]
    NotAllowed {
        /// The socket.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The process that listens does not answer.
    #[error("no answer on {path} within {seconds} s: RustBalance is busy or stuck; see its log")]
    Silent {
        /// The socket.
        path: PathBuf,
        /// The time limit, in seconds.
        seconds: u64,
    },
    /// The connection failed.
    #[error("the connection to {path} failed: {source}")]
    Io {
        /// The socket.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The running process refuses the request.
    #[error("RustBalance on {path} refused the request: {text}")]
    Refused {
        /// The socket.
        path: PathBuf,
        /// The server's reason.
        text: String,
    },
    /// The answer cannot be parsed.
    #[error("cannot parse the answer on {path} ({source}); RustBalance may run another version")]
    Answer {
        /// The socket.
        path: PathBuf,
        /// The parser's error.
        #[source]
        source: serde_json::Error,
    },
}

/// Ask for the status.
pub fn status(path: &Path) -> Result<FullStatus, AskError> {
    get(path, "/api/v1/status")
}

/// Ask for the status with a line of JSON instead of HTTP, which every release of the server
/// answers. [`status`] does not work with release 23b8155, which has no HTTP API on its socket.
pub fn status_of_any_version(path: &Path) -> Result<Value, AskError> {
    let answer = exchange(path, [br#"{"command":"status"}"#, b"\n"], limits::ADMIN_SECONDS_MAX)?;
    serde_json::from_slice(&answer).map_err(unparsable(path))
}

/// Ask for the published descriptors.
pub fn descriptors(path: &Path) -> Result<Vec<PublishedStatus>, AskError> {
    get(path, "/api/v1/descriptors")
}

/// Have the server ask the HSDirs of `service` which descriptors they hold; `None` means all
/// services. Blocks for at most [`limits::VERIFY_SECONDS_WAIT_MAX`] plus a margin.
///
/// # Errors
/// [`AskError::Refused`] when there is no such service.
pub fn verify(path: &Path, service: Option<&str>) -> Result<Vec<VerifiedStatus>, AskError> {
    let body = json!({ "service": service });
    send_json(path, "POST /api/v1/descriptors/verify", &body, limits::HTTP_VERIFY_SECONDS_MAX)
}

/// Take backends out of service or put them back; returns how many backends match `request`.
///
/// # Errors
/// [`AskError::Refused`] when there is no such backend.
pub fn order_backend(path: &Path, request: &BackendRequest) -> Result<u64, AskError> {
    let answer: Value = post(path, "/api/v1/backends/order", request)?;
    serde_json::from_value(answer["changed"].clone()).map_err(unparsable(path))
}

/// Returns at most `count` circuits: those with the most streams and the most bytes.
pub fn busiest_circuits(path: &Path, count: u16) -> Result<Vec<BusyCircuit>, AskError> {
    get(path, &format!("/api/v1/circuits?count={count}"))
}

/// Tightens or resets the admission of new clients.
pub fn command_admission(
    path: &Path,
    request: &AdmissionRequest,
) -> Result<Vec<ServiceAdmission>, AskError> {
    let (route, mut body) = match request.limits {
        Some(limits) => ("/api/v1/admission/tighten", json!(limits)),
        None => ("/api/v1/admission/reset", json!({})),
    };
    body["service"] = json!(request.service);
    post(path, route, &body)
}

/// Close a client's circuit.
///
/// # Errors
/// [`AskError::Refused`] when the circuit is not open.
pub fn close_circuit(path: &Path, circuit: CircuitId) -> Result<(), AskError> {
    let body = json!({ "circuit": circuit.to_string() });
    post(path, "/api/v1/circuits/close", &body).map(|_: Value| ())
}

/// Set the verdict on a client's circuit: normal, preferred or banned. The verdict's lifetime is
/// sent in whole seconds.
///
/// # Errors
/// [`AskError::Refused`] when the service has no room for another verdict.
pub fn set_verdict(path: &Path, request: &VerdictRequest) -> Result<(), AskError> {
    let body = json!({
        "circuit": request.circuit.to_string(),
        "verdict": request.verdict,
        "seconds": request.lifetime.as_secs(),
    });
    post(path, "/api/v1/circuits/verdict", &body).map(|_: Value| ())
}

/// Ask for the recent log events whose sequence number is above `after`, oldest first.
pub fn events(path: &Path, after: u64) -> Result<Vec<EventStatus>, AskError> {
    get(path, &format!("/api/v1/events?after={after}"))
}

/// Returns the log's filter directives, after setting them to `new_directives` if that is given.
///
/// # Errors
/// [`AskError::Refused`] when the directives are invalid, or the server has no access to its log.
pub fn log_level(path: &Path, new_directives: Option<&str>) -> Result<String, AskError> {
    let body = json!({ "level": new_directives });
    let answer: Value = match new_directives {
        Some(_) => send_json(path, "PUT /api/v1/log", &body, limits::ADMIN_SECONDS_MAX)?,
        None => get(path, "/api/v1/log")?,
    };
    serde_json::from_value(answer["level"].clone()).map_err(unparsable(path))
}

/// Change the number of in-process instances. Returns the status with the new target number,
/// without waiting until that number is reached.
///
/// # Errors
/// [`AskError::Refused`] when the server refuses; nothing has changed then.
pub fn order_turbo(path: &Path, command: TurboCommand) -> Result<TurboStatus, AskError> {
    let body = match command {
        TurboCommand::Reset => return post(path, "/api/v1/turbo/reset", &json!({})),
        TurboCommand::On => json!({ "enabled": true }),
        TurboCommand::Off => json!({ "enabled": false }),
        TurboCommand::Set(instances) => json!({ "instances": instances }),
    };
    send_json(path, "PUT /api/v1/turbo", &body, limits::ADMIN_SECONDS_MAX)
}

/// Replace a published instance with a standby: an instance whose introduction points are not
/// published yet. Does not wait for new descriptors.
///
/// # Errors
/// [`AskError::Refused`] when the server refuses; nothing has changed then.
pub fn swap(path: &Path, request: &SwapRequest) -> Result<SwapAnswer, AskError> {
    post(path, "/api/v1/hydra/swap", request)
}

/// Lock, unlock or remove sealed (encrypted) keys. Waits for the result; unlocking takes a second
/// for each service.
///
/// # Errors
/// [`AskError::Refused`] when the server refuses; nothing has changed then.
pub fn order_vault(path: &Path, command: &VaultCommand) -> Result<VaultAnswer, AskError> {
    match command {
        VaultCommand::Unlock { passphrase: Some(passphrase) } => unlock(path, passphrase),
        command => send_json(path, "POST /api/v1/vault/order", command, limits::UNLOCK_SECONDS_MAX),
    }
}

/// Create, join or leave a cluster. Waits for the result.
///
/// # Errors
/// [`AskError::Refused`] when the server refuses; nothing has changed then.
pub fn order_cluster(path: &Path, command: &ClusterCommand) -> Result<ClusterAnswer, AskError> {
    send_json(path, "POST /api/v1/cluster/order", command, limits::CLUSTER_COMMAND_SECONDS_MAX)
}

/// Lock or wipe the keys of all nodes, or approve a node's request for keys. Waits for the result.
pub fn command_cluster_vault(
    path: &Path,
    command: &ClusterVaultCommand,
) -> Result<ClusterVaultAnswer, AskError> {
    send_json(path, "POST /api/v1/cluster/vault", command, limits::CLUSTER_COMMAND_SECONDS_MAX)
}

/// List, add or remove authorized clients.
pub fn command_clients(path: &Path, command: &ClientsCommand) -> Result<ClientsAnswer, AskError> {
    post(path, "/api/v1/clients/order", command)
}

/// Send a `GET` that the server answers at once.
pub(super) fn get<T: DeserializeOwned>(path: &Path, target: &str) -> Result<T, AskError> {
    send_http(path, &format!("GET {target}"), "", limits::ADMIN_SECONDS_MAX)
}

/// Send a `POST` that the server answers at once.
fn post<T: DeserializeOwned>(
    path: &Path,
    target: &str,
    body: &impl Serialize,
) -> Result<T, AskError> {
    send_json(path, &format!("POST {target}"), body, limits::ADMIN_SECONDS_MAX)
}

/// Send an API request with a JSON body, and parse the answer. `request` is the HTTP method and the
/// URL path, such as `PUT /api/v1/log`. `seconds` is the time limit.
fn send_json<T: DeserializeOwned>(
    path: &Path,
    request: &str,
    body: &impl Serialize,
    seconds: u64,
) -> Result<T, AskError> {
    // The body may hold a cluster ticket, which is secret.
    let body = serde_json::to_string(body).map(Zeroizing::new);
    let body = body.map_err(unparsable(path))?;
    send_http(path, request, &body, seconds)
}

/// Send an HTTP request, and parse the answer. No single read or write waits longer than `seconds`.
fn send_http<T: DeserializeOwned>(
    path: &Path,
    request: &str,
    body: &str,
    seconds: u64,
) -> Result<T, AskError> {
    let answer_error = unparsable(path);
    // An HTTP/1.0 answer is not chunked: it ends with the connection.
    let head = format!("{request} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
    let answer = exchange(path, [head.as_bytes(), body.as_bytes()], seconds)?;
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let head_length = match response.parse(&answer) {
        Ok(httparse::Status::Complete(length)) => length,
        Ok(httparse::Status::Partial) => {
            return Err(answer_error(serde_json::Error::custom("the HTTP header is incomplete")));
        }
        Err(error) => return Err(answer_error(serde_json::Error::custom(error))),
    };
    let body = &answer[head_length..];
    match response.code {
        Some(200) => serde_json::from_slice(body).map_err(answer_error),
        _ => {
            let problem: ProblemDetails = serde_json::from_slice(body).map_err(answer_error)?;
            Err(AskError::Refused { path: path.to_owned(), text: problem.detail })
        }
    }
}

/// Unlock sealed keys: send a JSON line, followed by the passphrase.
fn unlock(path: &Path, passphrase: &SecretText) -> Result<VaultAnswer, AskError> {
    let passphrase = passphrase.expose().as_bytes();
    let line = format!("{}\n", json!({ "command": "unlock", "bytes": passphrase.len() }));
    send_line(path, &line, passphrase, limits::UNLOCK_SECONDS_MAX)
}

/// Send a JSON `line` with its line feed, followed by the bytes of `secret`, and parse the answer.
/// `seconds` is the time limit.
pub(super) fn send_line<T: DeserializeOwned>(
    path: &Path,
    line: &str,
    secret: &[u8],
    seconds: u64,
) -> Result<T, AskError> {
    let answer = exchange(path, [line.as_bytes(), secret], seconds)?;
    let answer: Value = serde_json::from_slice(&answer).map_err(unparsable(path))?;
    match answer.get("error").and_then(Value::as_str) {
        Some(text) => Err(AskError::Refused { path: path.to_owned(), text: text.to_owned() }),
        None => serde_json::from_value(answer).map_err(unparsable(path)),
    }
}

/// Connect to the socket, send the two parts of `request` (such as a head and a body), and return
/// the whole answer. `seconds` is the time limit of each read and write, without the margin.
pub(super) fn exchange(
    path: &Path,
    request: [&[u8]; 2],
    seconds: u64,
) -> Result<Vec<u8>, AskError> {
    let timeout = Duration::from_secs(seconds + MARGIN_SECONDS);
    let send_and_read = || {
        let mut stream = connect(path, timeout)?;
        // One write: the server may refuse the first part and close before it reads the rest.
        stream.write_all(&Zeroizing::new(request.concat()))?;
        let mut answer = Vec::new();
        let mut stream = stream.take(limits::ADMIN_ANSWER_BYTES_MAX as u64);
        match stream.read_to_end(&mut answer) {
            // After such an early close the kernel reports a reset, though the answer has arrived.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset && !answer.is_empty() => {}
            read => drop(read?),
        }
        if answer.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(answer) }
    };
    send_and_read().map_err(|source| explain(path, timeout, source))
}

/// Connect to the socket. `timeout` is the time limit of each later read and write.
pub(super) fn connect(path: &Path, timeout: Duration) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(path)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

/// Returns a function that converts a JSON error to [`AskError::Answer`].
pub(super) fn unparsable(path: &Path) -> impl Fn(serde_json::Error) -> AskError {
    move |source| AskError::Answer { path: path.to_owned(), source }
}

/// Returns the [`AskError`] for an I/O error on the socket.
pub fn explain(path: &Path, timeout: Duration, source: io::Error) -> AskError {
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
