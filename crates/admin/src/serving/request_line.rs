//! The requests of the admin socket that begin with a line of JSON, for its client and its server.

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{AddRequest, limits};

/// The first line of a request.
#[derive(Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub(super) enum RequestLine {
    /// Return the whole status, for scripts without an HTTP client.
    Status,
    /// Read the configuration again.
    Reload,
    /// Unlock the sealed keys. A passphrase of so many bytes follows the line.
    Unlock {
        bytes: usize,
    },
    /// Seal the plain key files. A passphrase of so many bytes may follow the line.
    Seal {
        bytes: Option<usize>,
    },
    /// Visit an onion service as a client.
    Probe {
        target: serde_json::Value,
        /// Whether the 32 bytes of a client's secret key follow the line.
        #[serde(default)]
        client_key: bool,
    },
    AddService(AddRequest),
    RemoveService(RemoveRequest),
    ListServices,
    /// Begin an upgrade; see [`super::upgrade`].
    Handover {
        /// The new process's settings for links, if it can take over this process's links.
        links: Option<String>,
    },
    /// Send the added services and their keys to the new process: `{"bytes":N}`, and N bytes.
    InheritServices,
    /// The same for the services that end with a controller's connection. Only a new process that
    /// takes those connections over asks for them.
    InheritBoundServices,
    /// Send this process's links to the new process.
    Links,
    /// Send the control port's connections to the new process, at the end of the upgrade.
    Controllers,
    /// Send the dashboard's logins and counts to the new process; see [`super::http::Dashboard`].
    Dashboard,
    /// Accept the commands that the new process forwards; see [`super::revocations`].
    Revocations,
    /// Keep sending the counts of visits to the new process; see [`super::visits`].
    Visits,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveRequest {
    /// The service's name or address.
    pub(super) service: String,
}

/// Returns `value` as JSON. The buffer is never reallocated, which would leave a copy of a key in
/// freed memory. If the buffer is too small, it is wiped, and encoding restarts with a larger one.
pub(super) fn encode(value: impl Serialize) -> Zeroizing<Vec<u8>> {
    let mut capacity = limits::ADMIN_REQUEST_BYTES_MAX;
    loop {
        let mut buffer = Zeroizing::new(vec![0; capacity]);
        let mut rest = &mut buffer[..];
        match serde_json::to_writer(&mut rest, &value) {
            Err(error) if error.is_io() => capacity *= 2,
            _ => {
                let length = capacity - rest.len();
                buffer.truncate(length);
                return buffer;
            }
        }
    }
}
