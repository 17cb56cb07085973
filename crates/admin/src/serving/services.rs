//! The admin socket's requests that add, remove and list services at run time. This file has both
//! the server's and the client's side. A request is one line of JSON, and `<-` marks its answer:
//!
//! ```text
//!   {"command":"add_service","service":{...},"key":"ED25519-V3:...","clients":[...]}
//!                                              <-  {"name":"...","onion":"...","key":"..."}
//!   {"command":"remove_service","service":"NAME or ADDRESS"}    <-  {}
//!   {"command":"list_services"}                <-  [{"name":"...","onion":"...","reachable":true}]
//!   {"command":"inherit_services"}             <-  {"bytes":N}, and N bytes of JSON
//!   {"command":"inherit_bound_services"}       <-  the same
//! ```
//!
//! The new process of an upgrade sends `inherit_services` to the old process, to get the added
//! services and their keys. A service is *bound* if a controller has added it on the control port,
//! and it ends when that controller disconnects. Bound services have a separate request, which an
//! earlier release never sends. Such a release does not take the controllers' connections over, so
//! it would never end these services.
//!
//! These requests are not part of the HTTP API, because they carry master keys. An HTTP server
//! would leave copies of the keys in its buffers, and the dashboard's token must give no access to
//! the keys. The server in this file wipes its buffers. The client wipes its request and the
//! complete answer. But the answer's buffer is reallocated as it grows, and its earlier allocations
//! are not wiped.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::client::{AskError, exchange, explain, unparsable};
use crate::{SecretText, limits};

/// A service to add.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddRequest {
    /// The settings, as in a `[[service]]` table of the configuration.
    pub service: Value,
    /// The master key as tor's control port prints it; without one, a new key is made.
    pub key: Option<SecretText>,
    /// The public keys of authorized clients, as in `.auth` files.
    #[serde(default)]
    pub clients: Vec<String>,
}

/// A service that was added at run time, as an answer describes it.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListedService {
    /// The service's name.
    pub name: String,
    /// The onion address.
    pub onion: String,
    /// Whether the service has been published.
    pub reachable: bool,
    /// The generated master key; only in the answer to the request that generated it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<SecretText>,
}

/// An added service, as it is handed to the new process of an upgrade.
#[derive(Debug, Serialize, Deserialize)]
pub struct InheritedService {
    /// The settings, in a form that only the crate `node` reads.
    pub definition: Value,
    /// The master key.
    pub key: SecretText,
}

/// Why a request about added services was refused. A refused request changes nothing.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ServiceRefused(pub String);

/// Manages the services that are added at run time. The running process implements this trait, and
/// the server calls it.
pub trait ServiceCommands: Send + Sync {
    /// Add a service.
    fn add(&self, request: AddRequest)
    -> BoxFuture<'static, Result<ListedService, ServiceRefused>>;

    /// Remove the service with this name or address.
    fn remove(&self, service: String) -> BoxFuture<'static, Result<(), ServiceRefused>>;

    /// List the services.
    fn list(&self) -> Vec<ListedService>;

    /// Return the bound services if `is_bound`, and otherwise the other added services, with their
    /// keys, for the new process of an upgrade. Fails unless an upgrade has begun.
    fn hand_over(&self, is_bound: bool) -> Result<Vec<InheritedService>, ServiceRefused>;
}

/// A request line.
#[derive(Serialize, Deserialize)]
#[serde(tag = "command", deny_unknown_fields)]
enum ServiceLine {
    #[serde(rename = "add_service")]
    Add(AddRequest),
    #[serde(rename = "remove_service")]
    Remove { service: String },
    #[serde(rename = "list_services")]
    List,
    #[serde(rename = "inherit_services")]
    Inherit,
    #[serde(rename = "inherit_bound_services")]
    InheritBound,
}

/// The fields that tell what kind of request or answer a line is. The line may also contain a
/// master key; parsing only these fields makes no copy of that key.
#[derive(Deserialize)]
struct LineHead {
    command: Option<String>,
    error: Option<String>,
    bytes: Option<usize>,
}

// ---------- the server ----------

/// Execute the request in `line`, and return the answer without a final line feed. Returns `None`
/// if `line` is not a request about services.
pub(super) async fn answer(
    line: &[u8],
    commands: &dyn ServiceCommands,
) -> Option<Zeroizing<Vec<u8>>> {
    let command = serde_json::from_slice::<LineHead>(line).ok()?.command?;
    if !command.ends_with("_service") && !command.ends_with("_services") {
        return None;
    }
    let with_length = |services: Vec<InheritedService>| {
        let body = encode(&services);
        let head = format!("{}\n", json!({ "bytes": body.len() }));
        Zeroizing::new([head.as_bytes(), &body].concat())
    };
    let answer = match serde_json::from_slice(line) {
        Ok(ServiceLine::Add(request)) => commands.add(request).await.map(|added| encode(&added)),
        Ok(ServiceLine::Remove { service }) => {
            commands.remove(service).await.map(|()| encode(&json!({})))
        }
        Ok(ServiceLine::List) => Ok(encode(&commands.list())),
        Ok(ServiceLine::Inherit) => commands.hand_over(false).map(with_length),
        Ok(ServiceLine::InheritBound) => commands.hand_over(true).map(with_length),
        Err(error) => Err(ServiceRefused(error.to_string())),
    };
    Some(answer.unwrap_or_else(|error| encode(&json!({ "error": error.0 }))))
}

/// Returns `value` as JSON. The buffer is never reallocated, which would leave a copy of a key in
/// freed memory. If the buffer is too small, it is wiped, and encoding restarts with a larger one.
fn encode(value: &impl Serialize) -> Zeroizing<Vec<u8>> {
    let mut capacity = limits::ADMIN_REQUEST_BYTES_MAX;
    loop {
        let mut buffer = Zeroizing::new(vec![0; capacity]);
        let mut rest = &mut buffer[..];
        match serde_json::to_writer(&mut rest, value) {
            Err(error) if error.is_io() => capacity *= 2,
            _ => {
                let length = capacity - rest.len();
                buffer.truncate(length);
                return buffer;
            }
        }
    }
}

// ---------- the client, for subcommands and for the new process of an upgrade ----------

/// Add a service to the process whose admin socket is at `path`. Blocks.
pub fn add(path: &Path, request: AddRequest) -> Result<ListedService, AskError> {
    ask(path, &ServiceLine::Add(request))
}

/// Remove an added service, by its name or address. Blocks.
pub fn remove(path: &Path, service: &str) -> Result<(), AskError> {
    ask(path, &ServiceLine::Remove { service: service.to_owned() }).map(|_: Value| ())
}

/// List the added services. Blocks.
pub fn list(path: &Path) -> Result<Vec<ListedService>, AskError> {
    ask(path, &ServiceLine::List)
}

/// In an upgrade, get the added services and their keys from the old process, whose admin socket is
/// at `path`: the bound ones if `is_bound`, and otherwise the others. The old process refuses
/// unless the upgrade has begun. Blocks.
pub fn inherit(path: &Path, is_bound: bool) -> Result<Vec<InheritedService>, AskError> {
    let request = if is_bound { ServiceLine::InheritBound } else { ServiceLine::Inherit };
    let timeout = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
    let fetch = || -> io::Result<Vec<InheritedService>> {
        let mut stream = UnixStream::connect(path)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(&[&encode(&request)[..], b"\n"].concat())?;
        let mut head = Vec::new();
        let mut byte = [0];
        while byte != *b"\n" && head.len() < limits::ADMIN_REQUEST_BYTES_MAX {
            stream.read_exact(&mut byte)?;
            head.extend(byte);
        }
        let LineHead { bytes, error, .. } = serde_json::from_slice(&head)?;
        match (bytes, error) {
            (Some(bytes @ ..=limits::ADMIN_ANSWER_BYTES_MAX), _) => {
                let mut body = Zeroizing::new(vec![0; bytes]);
                stream.read_exact(&mut body)?;
                Ok(serde_json::from_slice(&body)?)
            }
            // The old process knows the request and has refused it. Its refusals contain these
            // words.
            (_, Some(error)) if error.contains("added service") => Err(io::Error::other(error)),
            // An earlier release does not know the request, and passes no such services.
            (_, Some(_)) => Ok(Vec::new()),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    };
    fetch().map_err(|source| explain(path, timeout, source))
}

/// Send a request to the admin socket at `path`, and parse the answer.
fn ask<T: DeserializeOwned>(path: &Path, line: &ServiceLine) -> Result<T, AskError> {
    let refused = |text| AskError::Refused { path: path.to_owned(), text };
    let line = encode(line);
    if line.len() >= limits::ADMIN_REQUEST_BYTES_MAX {
        return Err(refused(format!(
            "a request has at most {} bytes",
            limits::ADMIN_REQUEST_BYTES_MAX
        )));
    }
    let answer = Zeroizing::new(exchange(path, [&line, b"\n"], limits::ADMIN_SECONDS_MAX)?);
    if answer.starts_with(b"{")
        && let Ok(LineHead { error: Some(text), .. }) = serde_json::from_slice(&answer)
    {
        return Err(refused(text));
    }
    serde_json::from_slice(&answer).map_err(unparsable(path))
}
