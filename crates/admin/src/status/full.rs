//! The whole status of the process: [`ProcessStatus`], and the fields that were added after that
//! type became part of the library's public API.
//!
//! An embedding program may construct a `ProcessStatus`, and each type within it, with a struct
//! literal. So none of these types ever gets a new field or variant. A new field goes into
//! [`StatusExtension`], which is merged into the same JSON document. For example,
//! `extension.services[0].hostname_file_error` is `services[0].hostname_file_error` in JSON.

use std::ops::Deref;

use rustbalance_types::histogram::Percentiles;
use serde::de::Error as _;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::merged::Merged;
use super::{
    AnswersStatus, BackendStatusExtension, CapacityStatus, ClusterStatusExtension, ProcessStatus,
    ServiceStatus, ServingStatus,
};
use crate::traffic::AdmissionLimits;

/// A snapshot of the whole process, from `Running::full_status`. Its JSON form is what `rustbalance
/// status --json` prints. Dereferences to [`ProcessStatus`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct FullStatus {
    /// The fields that `ProcessStatus` has.
    pub process: ProcessStatus,
    /// The fields that were added later.
    pub extension: StatusExtension,
}

/// The status fields that were added after the release of [`ProcessStatus`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StatusExtension {
    /// The absolute path of the configuration file that the process was started with.
    pub config_file: Option<String>,
    /// Whether the process is ready; see [`FullStatus::is_ready`]. `None` if the status comes from
    /// an earlier release, which lacks this field.
    pub ready: Option<bool>,
    /// Whether a new client gets through this process: the worst answer of its configured services.
    /// `None` if the status comes from an earlier release.
    pub serving: Option<ServingStatus>,
    /// Whether each Tor stack can build circuits, in the order of the stacks' numbers.
    pub stacks: Vec<ServingStatus>,
    /// How clients have fared in the last five minutes. `None` if the status comes from an earlier
    /// release.
    pub recent: Option<RecentStatus>,
    /// What the relays carry, and whether they or the cores are the limit. `None` if the process
    /// has no instance, or if the status comes from an earlier release.
    pub capacity: Option<CapacityStatus>,
    /// The newest consensus. `None` without one, or if the status comes from an earlier release.
    pub consensus: Option<ConsensusStatus>,
    /// The disk of the state directory. `None` if it cannot be measured, or if the status comes
    /// from an earlier release.
    pub disk: Option<DiskStatus>,
    /// The further fields of [`ProcessStatus::cluster`]; `None` if this process is not a node.
    pub cluster: Option<ClusterStatusExtension>,
    /// The kernel's memory in the buffers of the process's sockets, which counts against
    /// `memory_max` beside `held_bytes`. An estimate while memory is plentiful.
    pub sockets_bytes: u64,
    /// The number of [full](LinkStatusExtension::full) links, with those of single onion mode.
    pub full_links: u64,
    /// Clients that left while their answers waited for a link, or that an overloaded link turned
    /// away, since the process began.
    pub answers_abandoned_total: u64,
    /// One entry for each of [`ProcessStatus::links`], in the same order.
    pub links: Vec<LinkStatusExtension>,
    /// One entry for each of [`ProcessStatus::services`], in the same order.
    pub services: Vec<ServiceStatusExtension>,
}

/// The service fields that were added after the release of [`ServiceStatus`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServiceStatusExtension {
    /// Whether the service was added at run time.
    pub added: bool,
    /// Whether the service runs on credentials while no node of its cluster has the sealed master
    /// key open. The operator then has to run `vault unlock` before the time in `vault.until`.
    pub needs_unlock: bool,
    /// The service's keys on this machine's disk. `None` for a service that was added at run time,
    /// or if the status comes from an earlier release.
    pub key_on_disk: Option<super::KeyOnDisk>,
    /// The setting `hostname_file` names a file that should contain the onion address. If the file
    /// does not contain the address, this is the reason.
    pub hostname_file_error: Option<String>,
    /// How many clients a second may currently be taken from the proof-of-work queue; `None` if
    /// proof of work is off.
    pub pow_queue_rate: Option<u32>,
    /// The limits of `rustbalance admission tighten`, with the seconds that are left.
    pub tightened: Option<AdmissionLimits>,
    /// Whether a new client gets through to this service here, and if not, why. `None` if the
    /// status comes from an earlier release.
    pub serving: Option<ServingStatus>,
    /// How many streams got an answer, and when the last one did. `None` if the status comes from
    /// an earlier release.
    pub answers: Option<AnswersStatus>,
    /// One entry for each of [`ServiceStatus::backends`], in the same order.
    pub backends: Vec<BackendStatusExtension>,
}

/// The link fields that were added after the release of [`LinkStatus`](super::LinkStatus).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LinkStatusExtension {
    /// The link's serial number. Links are numbered in the order in which they open.
    pub number: Option<u64>,
    /// `guard` once the relay was asked for a circuit of several hops, `directory` if it was asked
    /// only for the directory, and `None` before either.
    pub purpose: Option<String>,
    /// Bytes received a second, in about the last half minute.
    pub bytes_in_per_second: Option<u64>,
    /// Bytes sent a second, in the same time.
    pub bytes_out_per_second: Option<u64>,
    /// Whether the link carries less than clients ask for: for ten seconds, their bytes have waited
    /// over a second for it.
    pub full: bool,
    /// The link's part of [`StatusExtension::answers_abandoned_total`].
    pub answers_abandoned_total: u64,
}

/// How the clients of all services have fared in this process, in the last five minutes. The
/// dashboard's own onion service does not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RecentStatus {
    /// The time that the counts below cover, in seconds; less than five minutes after a start.
    pub seconds: u64,
    /// When a stream last got its first byte (RFC 3339, UTC), also if that is longer ago.
    pub last_served_at: Option<String>,
    /// Streams that got their first byte.
    pub served: u64,
    /// Introductions that led to no rendezvous, and streams that were refused or got no answer.
    pub failed: u64,
    /// The part of `failed` that a defence has refused: proof of work, a circuit's limits, a ban.
    pub refused: u64,
    /// The time from an introduction to its open rendezvous; `None` without one.
    pub rendezvous: Option<Percentiles>,
    /// The lag of the data core that lags most.
    pub lag: Option<Percentiles>,
    /// Circuits that guards have refused.
    pub creates_refused: u64,
    /// The increase of [`StatusExtension::answers_abandoned_total`]. A stream that got its first
    /// byte counts as `served` even so.
    pub abandoned: u64,
}

/// The age of the newest consensus, Tor's list of relays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ConsensusStatus {
    /// Seconds since the consensus was made. On the public network it expires after three hours.
    pub age_s: u64,
    /// When it expires (RFC 3339, UTC).
    pub valid_until: String,
}

/// The free space on the disk of the state directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DiskStatus {
    /// The absolute path of the state directory.
    pub path: String,
    /// Free bytes; `None` if the file system has no limit.
    pub free_bytes: Option<u64>,
    /// Free inodes; `None` if the file system has no limit.
    pub free_files: Option<u64>,
    /// Whether less than 1 MiB or fewer than 16 inodes are free.
    pub full: bool,
}

impl FullStatus {
    /// Whether clients can connect to every configured service. A process without configured
    /// services is ready when it has Tor's directory. Services that were added at run time do not
    /// count.
    pub fn is_ready(&self) -> bool {
        self.extension.ready.unwrap_or_else(|| self.process.is_ready())
    }
}

impl From<ProcessStatus> for FullStatus {
    fn from(process: ProcessStatus) -> FullStatus {
        let service = |service: &ServiceStatus| ServiceStatusExtension {
            backends: vec![BackendStatusExtension::default(); service.backends.len()],
            ..Default::default()
        };
        let services = process.services.iter().map(service).collect();
        let links = vec![LinkStatusExtension::default(); process.links.len()];
        let cluster = process.cluster.as_ref().map(ClusterStatusExtension::empty_for);
        let extension = StatusExtension { cluster, services, links, ..Default::default() };
        FullStatus { process, extension }
    }
}

impl Deref for FullStatus {
    type Target = ProcessStatus;

    fn deref(&self) -> &ProcessStatus {
        &self.process
    }
}

impl Serialize for FullStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let extension = serde_json::to_value(&self.extension).map_err(S::Error::custom)?;
        Merged { base: &self.process, extension: &extension }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for FullStatus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FullStatus, D::Error> {
        let document = Value::deserialize(deserializer)?;
        Ok(FullStatus {
            process: ProcessStatus::deserialize(&document).map_err(D::Error::custom)?,
            extension: StatusExtension::deserialize(&document).map_err(D::Error::custom)?,
        })
    }
}
