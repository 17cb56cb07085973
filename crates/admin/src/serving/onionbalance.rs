//! Status in OnionBalance's form, for the monitoring that reads it today: a unix socket that writes
//! one object of JSON to each client that connects, and closes.
//!
//! The keys, their order, the form of the times (UTC) and the white space are OnionBalance's. An
//! instance that was never heard of has `received` in place of three other keys. Instances
//! without an onion address of their own, in this process or run by it, are not in the list.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::ser::Formatter;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::sync::watch;

use super::server::serve_each;
use super::status::{DescriptorStatus, InstanceStatus, ProcessStatus, ServiceStatus};
use super::{AdminError, PathState, StatusSource};
use crate::limits;

/// The whole answer. Fields of these types are in the order of the alphabet, as OnionBalance sorts
/// them.
#[derive(Serialize)]
struct OnionBalanceStatus {
    /// Services, in the order of the configuration.
    services: Vec<Frontend>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Frontend {
    instances: Vec<Instance>,
    /// Its address, with `.onion`.
    onion_address: String,
    /// When the uploads of the earlier period's descriptor began.
    publish_attempt_first_descriptor: Option<String>,
    /// When the uploads of the later period's descriptor began.
    publish_attempt_second_descriptor: Option<String>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Instance {
    /// An instance whose descriptor was seen.
    #[serde(rename_all = "camelCase")]
    Seen {
        /// When its descriptor was received last.
        descriptor_received: Option<String>,
        intro_points_num: u64,
        /// When its introduction points last changed.
        intro_set_modified: String,
        /// Its address, with `.onion`.
        onion_address: String,
    },
    /// An instance whose descriptor was never seen.
    #[serde(rename_all = "camelCase")]
    Unseen {
        /// Its address, with `.onion`.
        onion_address: String,
        /// When its descriptor was received last: never, but the key is there.
        received: Option<String>,
    },
}

/// Answer for as long as the future is polled; the socket goes away with it.
///
/// `went_on` changes when this process goes on after an upgrade that has failed: a
/// socket that is not ours any more is made again, unless OnionBalance itself has it by then.
///
/// # Errors
/// [`AdminError`], at the start.
pub async fn serve(
    path: &Path,
    path_state: PathState,
    source: &Arc<dyn StatusSource>,
    went_on: watch::Receiver<()>,
) -> Result<(), AdminError> {
    let told = |stream| {
        let text = answer(&source.status());
        async move {
            let deadline = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
            // The client may have gone.
            let _ = tokio::time::timeout(deadline, tell(stream, &text)).await;
        }
    };
    let name = "the socket for OnionBalance's status";
    serve_each(path, path_state, went_on, PathState::Free, name, told).await
}

async fn tell(mut stream: UnixStream, text: &[u8]) -> std::io::Result<()> {
    stream.write_all(text).await?;
    stream.shutdown().await
}

fn answer(status: &ProcessStatus) -> Vec<u8> {
    let answer = OnionBalanceStatus { services: status.services.iter().map(frontend).collect() };
    let mut text = Vec::new();
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, Spaces);
    answer.serialize(&mut serializer).expect("texts and numbers can be written to memory");
    text
}

fn frontend(service: &ServiceStatus) -> Frontend {
    let mut descriptors: Vec<&DescriptorStatus> = service.descriptors.iter().collect();
    descriptors.sort_by_key(|descriptor| descriptor.period);
    let attempt = |number: usize| descriptors.get(number).map(|one| time(&one.published_at));
    Frontend {
        instances: service.instances.iter().filter_map(instance).collect(),
        onion_address: service.onion.clone(),
        publish_attempt_first_descriptor: attempt(0),
        publish_attempt_second_descriptor: attempt(1),
    }
}

/// One instance, if it has an address.
fn instance(instance: &InstanceStatus) -> Option<Instance> {
    let onion_address = instance.address.clone()?;
    let received = instance.received_at.as_deref().map(time);
    Some(match instance.changed_at.as_deref() {
        Some(changed) => Instance::Seen {
            descriptor_received: received,
            intro_points_num: instance.intro_points,
            intro_set_modified: time(changed),
            onion_address,
        },
        None => Instance::Unseen { onion_address, received },
    })
}

/// A time of our status (RFC 3339, UTC) as OnionBalance writes it.
fn time(rfc3339: &str) -> String {
    rfc3339.trim_end_matches('Z').replacen('T', " ", 1)
}

/// A blank after each comma and colon.
struct Spaces;

impl Formatter for Spaces {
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
