//! Checks that this program supports the subprotocols that the consensus requires of clients, or
//! recommends (tor-spec, "Subprotocol versioning").
//!
//! A program that lacks a required subprotocol must not use the network: no [`crate::stack`] is
//! created, and `rustbalance_node` ends the process. The next start finds the same in the cache,
//! and waits. A missing recommended subprotocol causes a warning.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use rustbalance_types::clock::{self, rfc3339};
use tor_netdir::NetDirProvider;
use tor_netdoc::doc::netstatus::{ProtoStatuses, ProtocolSupportError};
use tor_protover::Protocols;

use crate::config::ArtiSettings;
use crate::directory::database;
use crate::error::StackError;
use crate::limits;

/// When arti 0.47 was released, in seconds since the epoch (2026-10-01). An earlier consensus may
/// require subprotocols that have since been removed, and is not obeyed (proposal 297).
const ARTI_RELEASED_SECONDS: u64 = 1_790_812_800;

/// Subprotocols that a consensus asks for, and that this program lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingProtocols {
    /// As a consensus lists them, such as `Link=6`.
    pub names: String,
    /// The start of the consensus, if that requires them. `None` if it only recommends them.
    pub required_at: Option<SystemTime>,
}

impl fmt::Display for MissingProtocols {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let demand = match self.required_at {
            Some(at) => format!("of {} requires", rfc3339(at)),
            None => "recommends".to_owned(),
        };
        write!(
            formatter,
            "the consensus {demand} the subprotocols {}, which this version does not have; \
             upgrade RustBalance",
            self.names
        )
    }
}

/// Returns the subprotocols that arti's crates support, and those of onion services.
fn supported() -> Protocols {
    use tor_protover::named::{HSDIR_V3, HSINTRO_RATELIM, HSINTRO_V3, HSREND_V3};
    tor_proto::supported_client_protocols()
        .union(&tor_netdoc::supported_protocols())
        .union(&tor_dirmgr::supported_client_protocols())
        .union(&Protocols::from_iter([HSDIR_V3, HSINTRO_RATELIM, HSINTRO_V3, HSREND_V3]))
}

/// Returns the required or recommended subprotocols that this program lacks. Returns `None` if it
/// lacks none, or if the consensus is ignored: because it predates this version of arti, or is too
/// old at `now`.
fn missing_protocols(
    (valid_after, lists): &(SystemTime, Arc<ProtoStatuses>),
    now: SystemTime,
) -> Option<MissingProtocols> {
    let released = SystemTime::UNIX_EPOCH + Duration::from_secs(ARTI_RELEASED_SECONDS);
    let obeyed_until = *valid_after + Duration::from_secs(limits::PROTOCOLS_OBEYED_SECONDS);
    let is_obeyed = *valid_after >= released && now < obeyed_until;
    let error = lists.client().check_protocols(&supported()).err().filter(|_| is_obeyed)?;
    let (names, required_at) = match error {
        ProtocolSupportError::MissingRequired(names) => (names, Some(*valid_after)),
        ProtocolSupportError::MissingRecommended(names) => (names, None),
        _ => return None,
    };
    Some(MissingProtocols { names: names.to_string(), required_at })
}

/// Checks the consensus that an earlier run has cached, without a stack. Blocks.
pub fn cached(settings: &ArtiSettings) -> Option<MissingProtocols> {
    let cache = settings.config().dir_mgr_config().ok()?.cache_dir;
    missing_protocols(&database::protocol_statuses(&cache)?, clock::wall())
}

/// Check the newest consensus, which may come from the cache of an earlier run. Returns the
/// recommended subprotocols that this program lacks.
///
/// # Errors
/// When this program lacks a required subprotocol.
pub(crate) fn check(
    directory: &dyn NetDirProvider,
) -> Result<Option<MissingProtocols>, StackError> {
    let Some(statuses) = directory.protocol_statuses() else { return Ok(None) };
    match missing_protocols(&statuses, clock::wall()) {
        Some(missing) if missing.required_at.is_some() => {
            Err(StackError::Manager { action: "use the Tor network", problem: missing.to_string() })
        }
        recommended => Ok(recommended),
    }
}

/// Check every new consensus, and `report` the recommended subprotocols that this program lacks.
/// Returns only when a consensus requires one.
pub(crate) async fn watch(
    directory: &dyn NetDirProvider,
    report: impl Fn(Option<MissingProtocols>),
) -> StackError {
    let mut events = directory.events();
    loop {
        match check(directory) {
            Ok(recommended) => report(recommended),
            Err(error) => return error,
        }
        if events.next().await.is_none() {
            return std::future::pending().await;
        }
    }
}
