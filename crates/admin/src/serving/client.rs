//! The blocking client of the admin socket, for `rustbalance status` and the other commands. It
//! calls the API of [`super::http`]. In every function, `path` is the path of the admin socket.
//!
//! A request that is the body of a route has the method `send`, which stands beside that route.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_status::hsdirs::{PublishedStatus, VerifiedStatus};
use rustbalance_status::{EventStatus, FullStatus, TurboStatus};
use rustbalance_types::probe_report::ProbeReport;
use rustbalance_types::secret::SecretBytes;
use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::request_line::{RemoveRequest, RequestLine, encode};
use crate::traffic::BusyCircuit;
use crate::{
    AddRequest, CircuitId, InheritedService, ListedService, ReloadAnswer, SealAnswer, SecretText,
    TurboCommand, VaultAnswer, limits,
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

/// The fields that tell what kind of answer a line is. The line may also contain a master key;
/// parsing only these fields makes no copy of that key.
#[derive(serde::Deserialize)]
struct AnswerHead {
    error: Option<String>,
    bytes: Option<usize>,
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

/// Ask for the status as plain JSON, in a way that every release answers.
pub fn status_of_any_version(path: &Path) -> Result<Value, AskError> {
    let answer = exchange(path, &[br#"{"command":"status"}"#, b"\n"], limits::ADMIN_SECONDS_MAX)?;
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

/// Returns at most `count` circuits: those with the most streams and the most bytes.
pub fn busiest_circuits(path: &Path, count: u16) -> Result<Vec<BusyCircuit>, AskError> {
    get(path, &format!("/api/v1/circuits?count={count}"))
}

/// Close a client's circuit. Returns its id as the list of circuits has it.
///
/// # Errors
/// [`AskError::Refused`] when the circuit is not open.
pub fn close_circuit(path: &Path, circuit: CircuitId) -> Result<CircuitId, AskError> {
    let body = json!({ "circuit": circuit.to_string() });
    post_for_circuit(path, "/api/v1/circuits/close", &body, circuit)
}

/// Sends a command about `circuit`. Returns the id in the answer, or `circuit` if it has none.
pub(super) fn post_for_circuit(
    path: &Path,
    route: &str,
    body: &Value,
    circuit: CircuitId,
) -> Result<CircuitId, AskError> {
    let answer: Value = post(path, route, body)?;
    Ok(answer["circuit"].as_str().and_then(|id| id.parse().ok()).unwrap_or(circuit))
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

/// Changes the number of instances. Returns the status with the new target number, without waiting
/// until that number is reached.
pub fn turbo(path: &Path, command: TurboCommand) -> Result<TurboStatus, AskError> {
    let body = match command {
        TurboCommand::Reset => return post(path, "/api/v1/turbo/reset", &json!({})),
        TurboCommand::On => json!({ "enabled": true }),
        TurboCommand::Off => json!({ "enabled": false }),
        TurboCommand::Set(instances) => json!({ "instances": instances }),
    };
    send_json(path, "PUT /api/v1/turbo", &body, limits::ADMIN_SECONDS_MAX)
}

/// Has the process read its configuration again. Blocks while it opens sealed keys.
pub fn reload(path: &Path) -> Result<ReloadAnswer, AskError> {
    send_line(path, &RequestLine::Reload, &[], limits::UNLOCK_SECONDS_MAX)
}

/// Has the process seal its plain keys, so that root's command opens no file in the state
/// directory. Blocks for seconds.
pub fn seal(path: &Path, passphrase: Option<&SecretText>) -> Result<SealAnswer, AskError> {
    let passphrase = passphrase.map(|text| text.expose().as_bytes());
    let line = RequestLine::Seal { bytes: passphrase.map(<[u8]>::len) };
    send_line(path, &line, passphrase.unwrap_or_default(), limits::UNLOCK_SECONDS_MAX)
}

/// Has the process unlock its sealed keys. Takes a second for each service.
pub(super) fn unlock(path: &Path, passphrase: &SecretText) -> Result<VaultAnswer, AskError> {
    let passphrase = passphrase.expose().as_bytes();
    let line = RequestLine::Unlock { bytes: passphrase.len() };
    send_line(path, &line, passphrase, limits::UNLOCK_SECONDS_MAX)
}

/// Has the process visit `target`, which sets the `time_limit`. Blocks until the probe ends.
pub fn probe(
    path: &Path,
    target: &impl Serialize,
    time_limit: Duration,
    client_key: Option<&SecretBytes<32>>,
) -> Result<ProbeReport, AskError> {
    let line = RequestLine::Probe { target: json!(target), client_key: client_key.is_some() };
    let key = client_key.map_or(&[][..], |key| key.expose());
    send_line(path, &line, key, time_limit.as_secs() + limits::ADMIN_SECONDS_MAX)
}

/// Adds a service.
pub fn add_service(path: &Path, request: AddRequest) -> Result<ListedService, AskError> {
    send_line(path, &RequestLine::AddService(request), &[], limits::ADMIN_SECONDS_MAX)
}

/// Removes an added service, by its name or address.
pub fn remove_service(path: &Path, service: &str) -> Result<(), AskError> {
    let line = RequestLine::RemoveService(RemoveRequest { service: service.to_owned() });
    send_line(path, &line, &[], limits::ADMIN_SECONDS_MAX).map(|_: Value| ())
}

/// Lists the added services.
pub fn list_services(path: &Path) -> Result<Vec<ListedService>, AskError> {
    send_line(path, &RequestLine::ListServices, &[], limits::ADMIN_SECONDS_MAX)
}

/// In an upgrade, gets added services and their keys from the old process. With `is_bound`, these
/// are the services that end with a controller's connection; otherwise they are all the others.
pub fn inherit_services(path: &Path, is_bound: bool) -> Result<Vec<InheritedService>, AskError> {
    let request =
        if is_bound { RequestLine::InheritBoundServices } else { RequestLine::InheritServices };
    let timeout = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
    let fetch = || -> io::Result<Vec<InheritedService>> {
        let mut stream = connect(path, timeout)?;
        stream.write_all(&[&encode(&request)[..], b"\n"].concat())?;
        let mut head = Vec::new();
        let mut byte = [0];
        while byte != *b"\n" && head.len() < limits::ADMIN_REQUEST_BYTES_MAX {
            stream.read_exact(&mut byte)?;
            head.extend(byte);
        }
        match serde_json::from_slice(&head)? {
            AnswerHead { bytes: Some(bytes @ ..=limits::ADMIN_ANSWER_BYTES_MAX), .. } => {
                let mut body = Zeroizing::new(vec![0; bytes]);
                stream.read_exact(&mut body)?;
                Ok(serde_json::from_slice(&body)?)
            }
            AnswerHead { error: Some(error), .. } => Err(io::Error::other(error)),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    };
    fetch().map_err(|source| explain(path, timeout, source))
}

/// Send a `GET` that the server answers at once.
fn get<T: DeserializeOwned>(path: &Path, target: &str) -> Result<T, AskError> {
    send_http(path, &format!("GET {target}"), "", limits::ADMIN_SECONDS_MAX)
}

/// Send a `POST` that the server answers at once.
pub(super) fn post<T: DeserializeOwned>(
    path: &Path,
    target: &str,
    body: &impl Serialize,
) -> Result<T, AskError> {
    send_json(path, &format!("POST {target}"), body, limits::ADMIN_SECONDS_MAX)
}

/// Send an API request with a JSON body, and parse the answer. `request` is the HTTP method and the
/// URL path, such as `PUT /api/v1/log`. `seconds` is the time limit.
pub(super) fn send_json<T: DeserializeOwned>(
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
    let answer = exchange(path, &[head.as_bytes(), body.as_bytes()], seconds)?;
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

/// Send `line`, followed by the bytes of `secret`, and parse the answer. `seconds` is the time
/// limit. The request and the answer are wiped, but not the allocations that the answer has
/// outgrown.
fn send_line<T: DeserializeOwned>(
    path: &Path,
    line: &RequestLine,
    secret: &[u8],
    seconds: u64,
) -> Result<T, AskError> {
    let refused = |text| AskError::Refused { path: path.to_owned(), text };
    let line = encode(line);
    let max = limits::ADMIN_REQUEST_BYTES_MAX;
    if line.len() >= max {
        return Err(refused(format!("a request has at most {max} bytes")));
    }
    let answer = Zeroizing::new(exchange(path, &[&line, b"\n", secret], seconds)?);
    if answer.starts_with(b"{")
        && let Ok(AnswerHead { error: Some(text), .. }) = serde_json::from_slice(&answer)
    {
        return Err(refused(text));
    }
    serde_json::from_slice(&answer).map_err(unparsable(path))
}

/// Connect to the socket, send the parts of `request` (such as a head and a body), and return
/// the whole answer. `seconds` is the time limit of each read and write, without the margin.
fn exchange(path: &Path, request: &[&[u8]], seconds: u64) -> Result<Vec<u8>, AskError> {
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
fn unparsable(path: &Path) -> impl Fn(serde_json::Error) -> AskError {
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
