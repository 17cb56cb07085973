//! The subprotocols that the consensus requires of clients, or recommends (tor-spec, "Subprotocol
//! versioning").
//!
//! A program that lacks a required subprotocol must not use the network: no [`crate::stack`] is
//! created, and `rustbalance_node` ends the process. A missing recommended subprotocol causes a
//! warning.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use rustbalance_types::clock::rfc3339;
use tor_netdir::NetDirProvider;
use tor_netdoc::doc::netstatus::{ProtoStatuses, ProtocolSupportError};
use tor_protover::Protocols;

use crate::error::StackError;
use crate::limits;

/// When arti 0.47 was released, in seconds since the epoch (2026-10-01). An earlier consensus may
/// require subprotocols that have since been removed, and is not obeyed (proposal 297).
const ARTI_RELEASED_SECONDS: u64 = 1_790_812_800;

/// Returns the subprotocols that arti's crates support, combined as in arti-client.
fn supported() -> Protocols {
    tor_proto::supported_client_protocols()
        .union(&tor_netdoc::supported_protocols())
        .union(&tor_dirmgr::supported_client_protocols())
        .union(&tor_hsclient::supported_hsclient_protocols())
}

/// Returns the subprotocols in a consensus's lists that this program lacks, if the consensus is to
/// be obeyed at `now`.
fn lacking(
    (valid_after, lists): &(SystemTime, Arc<ProtoStatuses>),
    now: SystemTime,
) -> Option<ProtocolSupportError> {
    let released = SystemTime::UNIX_EPOCH + Duration::from_secs(ARTI_RELEASED_SECONDS);
    let ends = *valid_after + Duration::from_secs(limits::PROTOCOLS_OBEYED_SECONDS);
    let is_obeyed = *valid_after >= released && now < ends;
    lists.client().check_protocols(&supported()).err().filter(|_| is_obeyed)
}

/// Check the last consensus, which may be that of an earlier run; returns the recommended
/// subprotocols that this program lacks.
///
/// # Errors
/// When it lacks a required one.
pub(crate) fn check(directory: &dyn NetDirProvider) -> Result<Option<Protocols>, StackError> {
    let Some(statuses) = directory.protocol_statuses() else { return Ok(None) };
    match lacking(&statuses, SystemTime::now()) {
        Some(ProtocolSupportError::MissingRequired(missing)) => Err(StackError::Manager {
            action: "use the Tor network",
            problem: format!(
                "the consensus of {} requires the subprotocols {missing}, which this version does \
                 not have; upgrade RustBalance",
                rfc3339(statuses.0)
            ),
        }),
        Some(ProtocolSupportError::MissingRecommended(missing)) => Ok(Some(missing)),
        _ => Ok(None),
    }
}

/// Check every consensus, until one requires a subprotocol that this program lacks.
pub(crate) async fn watch(directory: &dyn NetDirProvider) -> StackError {
    let mut events = directory.events();
    let mut warned_of = None;
    loop {
        let recommended = match check(directory) {
            Ok(recommended) => recommended,
            Err(error) => return error,
        };
        if let Some(missing) = recommended.as_ref().filter(|_| recommended != warned_of) {
            tracing::warn!(
                "the consensus recommends the subprotocols {missing}, which this version does not \
                 have: upgrade RustBalance before the Tor network requires them"
            );
        }
        warned_of = recommended;
        if events.next().await.is_none() {
            return std::future::pending().await;
        }
    }
}
