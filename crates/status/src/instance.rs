//! A service's instances. An instance is *local* if it runs in this process, and otherwise
//! *external*.

use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::histogram::Durations;
use serde::{Deserialize, Serialize};

/// One instance of a service: a set of introduction points, and the clients that arrive
/// there. A count is `None` where this process cannot know it, as for an external instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InstanceStatus {
    /// The instance's number within its service.
    pub id: u16,
    /// Where the instance runs: this process, a C tor daemon, a remote machine or another node.
    pub engine: Engine,
    /// The data core of a local instance.
    pub core: Option<u16>,
    /// The current state.
    pub state: InstanceState,
    /// Introduction points that are up.
    pub intro_points: u64,
    /// Whether a local instance is published, is a standby with unpublished introduction points, or
    /// was replaced by a standby.
    pub role: Option<InstanceRole>,
    /// The usual number of introductions a second: the baseline for the detection of floods.
    pub baseline_per_second: Option<f64>,
    /// The name of an external instance.
    pub name: Option<String>,
    /// The instance's own onion address, if it has one.
    pub address: Option<String>,
    /// Why an external instance does not serve.
    pub reason: Option<String>,
    /// When the introduction points of an external instance were last seen (RFC 3339, UTC).
    pub received_at: Option<String>,
    /// When the introduction points of an external instance last changed (RFC 3339, UTC).
    pub changed_at: Option<String>,
    /// Introductions (INTRODUCE2 cells) that arrived.
    pub introductions_total: Option<u64>,
    /// Introductions at introduction points that were never published. Such an introduction means
    /// that the point has leaked.
    pub unnamed_introductions_total: Option<u64>,
    /// Rendezvous that are being built or open.
    pub rendezvous_open: Option<u64>,
    /// Rendezvous that were built.
    pub rendezvous_total: Option<u64>,
    /// Streams that are open.
    pub streams_open: Option<u64>,
    /// Streams that were accepted.
    pub streams_total: Option<u64>,
    /// Payload from clients, in bytes.
    pub bytes_in_total: Option<u64>,
    /// Payload to clients, in bytes.
    pub bytes_out_total: Option<u64>,
    /// Rendezvous that this instance gave to another core.
    pub handed_off_total: Option<u64>,
    /// Rendezvous that another node of the cluster was asked to serve.
    pub handed_to_nodes_total: Option<u64>,
    /// Introductions that could not be decrypted or parsed.
    pub introductions_invalid_total: Option<u64>,
    /// Introductions that were refused as replays.
    pub replays_refused_total: Option<u64>,
    /// Introductions that were dropped because a queue was full.
    pub queue_full_total: Option<u64>,
    /// Rendezvous that could not be built.
    pub rendezvous_failed_total: Option<u64>,
    /// Failed rendezvous that were never begun, because circuit creation was throttled
    /// and too many requests waited.
    pub rendezvous_braked_total: Option<u64>,
    /// Failed rendezvous whose circuits were abandoned, unfinished, to make room for newer
    /// requests.
    pub rendezvous_given_up_total: Option<u64>,
    /// Rendezvous that are being built.
    pub rendezvous_building: Option<u64>,
    /// Introductions that could not be served because this process had no Tor directory.
    pub introductions_no_directory_total: Option<u64>,
    /// Introductions on which this process's own code panicked.
    pub introductions_panicked_total: Option<u64>,
    /// Streams that were refused.
    pub streams_refused_total: Option<u64>,
    /// Circuits of every kind and of every service that were begun on this instance's core.
    pub circuits_started_total: Option<u64>,
    /// The I/O back end of the instance's core: `uring` or `epoll`.
    pub io: Option<String>,
    /// Introductions that wait for their decryption.
    pub introductions_waiting: Option<u64>,
    /// Requests for a rendezvous that wait in the instance's queue.
    pub rendezvous_waiting: Option<u64>,
    /// A histogram of the time from a client's request until its rendezvous is open.
    pub rendezvous_times: Option<Durations>,
}

/// Returns the status of a local instance with these counters. The other fields are the defaults.
pub fn counted_instance(counters: &InstanceCounters) -> InstanceStatus {
    InstanceStatus {
        introductions_total: Some(counters.introductions_total()),
        unnamed_introductions_total: Some(counters.introductions_unpublished_total()),
        rendezvous_open: Some(counters.rendezvous_open()),
        rendezvous_total: Some(counters.rendezvous_total()),
        streams_open: Some(counters.streams_open()),
        streams_total: Some(counters.streams_total()),
        bytes_in_total: Some(counters.bytes_in_total()),
        bytes_out_total: Some(counters.bytes_out_total()),
        handed_off_total: Some(counters.handed_off_total()),
        handed_to_nodes_total: Some(counters.handed_to_nodes_total()),
        introductions_invalid_total: Some(counters.introductions_invalid_total()),
        replays_refused_total: Some(counters.replays_refused_total()),
        queue_full_total: Some(counters.queue_full_total()),
        rendezvous_failed_total: Some(counters.rendezvous_failed_total()),
        rendezvous_braked_total: Some(counters.rendezvous_throttled_total()),
        rendezvous_given_up_total: Some(counters.rendezvous_given_up_total()),
        rendezvous_building: Some(counters.rendezvous_building()),
        introductions_no_directory_total: Some(counters.introductions_no_directory_total()),
        introductions_panicked_total: Some(counters.introductions_panicked_total()),
        streams_refused_total: Some(counters.streams_refused_total()),
        introductions_waiting: Some(counters.introductions_waiting()),
        rendezvous_times: Some(counters.rendezvous_times.read()),
        ..InstanceStatus::default()
    }
}

/// The state of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum InstanceState {
    /// No introduction point yet.
    #[default]
    Starting,
    /// The instance has introduction points.
    Serving,
    /// The instance accepts no new client.
    Draining,
    /// The instance's core has died and is being started again.
    Failed,
}

/// The role of an instance that runs in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum InstanceRole {
    /// The descriptors list ("name") the instance's introduction points.
    Named,
    /// The instance has introduction points that are not published.
    Standby,
    /// The instance was replaced, and its introduction points are being closed.
    Out,
    /// Roulette no longer publishes the instance's node. The old introduction points still answer
    /// for a grace period, and the new points are not published yet.
    Grace,
}

/// The program that runs an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Engine {
    /// This process.
    #[default]
    Arti,
    /// A C tor daemon that this process runs.
    Ctor,
    /// Another machine: this process fetches the instance's descriptor.
    Remote,
    /// Another node of the cluster.
    Node,
}
