//! Checks that this program supports the subprotocols that the consensus requires of clients, or
//! recommends (tor-spec, "Subprotocol versioning").
//!
//! A program that lacks a required subprotocol must not use the network: no [`crate::stack`] is
//! created, and `rustbalance_node` ends the process. A missing recommended subprotocol causes a
//! warning.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use rustbalance_types::clock::{self, rfc3339};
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

/// Returns the required or recommended subprotocols that this program lacks. Returns `None` if it
/// lacks none, or if the consensus is ignored: because it predates this version of arti, or is too
/// old at `now`.
fn missing_protocols(
    (valid_after, lists): &(SystemTime, Arc<ProtoStatuses>),
    now: SystemTime,
) -> Option<ProtocolSupportError> {
    let released = SystemTime::UNIX_EPOCH + Duration::from_secs(ARTI_RELEASED_SECONDS);
    let obeyed_until = *valid_after + Duration::from_secs(limits::PROTOCOLS_OBEYED_SECONDS);
    let is_obeyed = *valid_after >= released && now < obeyed_until;
    lists.client().check_protocols(&supported()).err().filter(|_| is_obeyed)
}

/// Check the newest consensus, which may come from the cache of an earlier run. Returns the
/// recommended subprotocols that this program lacks.
///
/// # Errors
/// When this program lacks a required subprotocol.
pub(crate) fn check(directory: &dyn NetDirProvider) -> Result<Option<Protocols>, StackError> {
    let Some(statuses) = directory.protocol_statuses() else { return Ok(None) };
    match missing_protocols(&statuses, clock::wall()) {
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

/// Check every new consensus, and warn of missing recommended subprotocols. Returns only when a
/// consensus requires a subprotocol that this program lacks.
pub(crate) async fn watch(directory: &dyn NetDirProvider) -> StackError {
    let mut events = directory.events();
    let mut last_warned_of = None;
    loop {
        let missing_recommended = match check(directory) {
            Ok(missing_recommended) => missing_recommended,
            Err(error) => return error,
        };
        if let Some(missing) =
            missing_recommended.as_ref().filter(|_| missing_recommended != last_warned_of)
        {
            tracing::warn!(
                "the consensus recommends the subprotocols {missing}, which this version does not \
                 have: upgrade RustBalance before the Tor network requires them"
            );
        }
        last_warned_of = missing_recommended;
        if events.next().await.is_none() {
            return std::future::pending().await;
        }
    }
}
