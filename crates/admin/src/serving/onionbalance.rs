//! Serves the status in the format of OnionBalance's status socket, for existing monitoring tools.
//! A client connects to a unix socket; the server writes one JSON object, and closes the
//! connection.
//!
//! The JSON keys, their order, the format of the times (UTC) and the white space are the same as
//! OnionBalance's. Only instances with an onion address of their own are listed, so in-process
//! instances and managed C tor daemons are not.

use std::path::Path;
use std::time::Duration;

use rustbalance_status::{DescriptorStatus, FullStatus, InstanceStatus, ServiceStatus};
use serde::Serialize;
use serde_json::ser::Formatter;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::sync::watch;

use super::server::{SocketRole, serve_socket};
use super::{BindError, PathState};
use crate::Administered;
use crate::limits;

/// The whole answer. The fields of this file's types are in alphabetical order, as OnionBalance
/// sorts them.
#[derive(Serialize)]
struct OnionBalanceStatus {
    /// Services, in the order of the configuration.
    services: Vec<Frontend>,
}

/// One service; OnionBalance calls it a frontend.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Frontend {
    instances: Vec<Instance>,
    /// The onion address, with `.onion`.
    onion_address: String,
    /// When the uploads of the earlier time period's descriptor began.
    publish_attempt_first_descriptor: Option<String>,
    /// When the uploads of the later time period's descriptor began.
    publish_attempt_second_descriptor: Option<String>,
}

/// One instance of a service. OnionBalance writes different keys for the two variants.
#[derive(Serialize)]
#[serde(untagged)]
enum Instance {
    /// An instance whose descriptor was seen.
    #[serde(rename_all = "camelCase")]
    Seen {
        /// When the instance's descriptor was last received.
        descriptor_received: Option<String>,
        intro_points_num: u64,
        /// When the instance's introduction points last changed.
        intro_set_modified: String,
        /// The onion address, with `.onion`.
        onion_address: String,
    },
    /// An instance whose descriptor was never seen.
    #[serde(rename_all = "camelCase")]
    Unseen {
        /// The onion address, with `.onion`.
        onion_address: String,
        /// Null, since no descriptor was received; OnionBalance writes the key anyway.
        received: Option<String>,
    },
}

/// Serve the status until the future is dropped, which removes the socket.
///
/// `path_state` says whether an existing socket at `path` belongs to the old process of an upgrade,
/// and so may be replaced.
///
/// `resumed` signals that an upgrade has failed and that this process continues to serve. If the
/// socket file has been replaced or removed by then, this process binds `path` again. But it never
/// takes `path` from another process that listens there, such as OnionBalance itself.
///
/// # Errors
/// [`BindError`], if the first attempt to bind the socket fails.
pub async fn serve(
    path: &Path,
    path_state: PathState,
    process: &dyn Administered,
    resumed: watch::Receiver<()>,
) -> Result<(), BindError> {
    let send_status = |stream, _| {
        let text = answer(&process.status());
        async move {
            let deadline = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
            // An error is ignored: the client may have disconnected.
            let _ = tokio::time::timeout(deadline, write_and_close(stream, &text)).await;
        }
    };
    let role = SocketRole {
        name: "OnionBalance's status socket",
        key: "onionbalance_socket",
        state_after_upgrade: PathState::Free,
    };
    serve_socket(role, path, path_state, resumed, send_status).await
}

async fn write_and_close(mut stream: UnixStream, text: &[u8]) -> std::io::Result<()> {
    stream.write_all(text).await?;
    stream.shutdown().await
}

/// Returns the JSON text that each client receives.
fn answer(status: &FullStatus) -> Vec<u8> {
    let services = status.services.iter().map(convert_service).collect();
    let answer = OnionBalanceStatus { services };
    let mut text = Vec::new();
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, SpacedFormatter);
    answer.serialize(&mut serializer).expect("texts and numbers can be written to memory");
    text
}

fn convert_service(service: &ServiceStatus) -> Frontend {
    let mut descriptors: Vec<&DescriptorStatus> = service.descriptors.iter().collect();
    descriptors.sort_by_key(|descriptor| descriptor.period);
    let upload_time = |index: usize| {
        descriptors.get(index).map(|descriptor| convert_time(&descriptor.published_at))
    };
    Frontend {
        instances: service.instances.iter().filter_map(convert_instance).collect(),
        onion_address: service.onion.clone(),
        publish_attempt_first_descriptor: upload_time(0),
        publish_attempt_second_descriptor: upload_time(1),
    }
}

/// Converts an instance; `None` if it has no onion address.
fn convert_instance(instance: &InstanceStatus) -> Option<Instance> {
    let onion_address = instance.address.clone()?;
    let received = instance.received_at.as_deref().map(convert_time);
    Some(match instance.changed_at.as_deref() {
        Some(changed) => Instance::Seen {
            descriptor_received: received,
            intro_points_num: instance.intro_points,
            intro_set_modified: convert_time(changed),
            onion_address,
        },
        None => Instance::Unseen { onion_address, received },
    })
}

/// Converts a time of our status (RFC 3339, UTC) to OnionBalance's `YYYY-MM-DD hh:mm:ss`.
fn convert_time(rfc3339: &str) -> String {
    rfc3339.trim_end_matches('Z').replacen('T', " ", 1)
}

/// A JSON formatter that writes a space after each comma and colon.
struct SpacedFormatter;

impl Formatter for SpacedFormatter {
    fn begin_array_value<W>(&mut self, writer: &mut W, first: bool) -> std::io::Result<()>
    where
        W: ?Sized + std::io::Write,
    {
        if first { Ok(()) } else { writer.write_all(b", ") }
    }

    fn begin_object_key<W>(&mut self, writer: &mut W, first: bool) -> std::io::Result<()>
    where
        W: ?Sized + std::io::Write,
    {
        if first { Ok(()) } else { writer.write_all(b", ") }
    }

    fn begin_object_value<W>(&mut self, writer: &mut W) -> std::io::Result<()>
    where
        W: ?Sized + std::io::Write,
    {
        writer.write_all(b": ")
    }
}

#[cfg(test)]
mod tests;
