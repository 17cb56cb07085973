//! The constants that `limits` had in a release. Each crate has its own now.

pub use rustbalance_admin::limits::{CLUSTER_COMMAND_SECONDS_MAX as CLUSTER_ORDER_SECONDS_MAX, *};
#[cfg(feature = "cli")]
pub use rustbalance_cli::limits::*;
#[cfg(feature = "cluster")]
pub use rustbalance_cluster::limits::{CLUSTER_POLL_MS as CLUSTER_LOOK_MS, *};
pub use rustbalance_config::limits::{HEALTH_MS as WELLNESS_MS, *};
pub use rustbalance_control::limits::{
    HEALTH_POLL_MS as WELLNESS_LOOK_MS, HYDRA_POLL_MS as HYDRA_LOOK_MS,
    HYDRA_SWAP_POLL_MS as HYDRA_SWAP_LOOK_MS, MEMORY_POLL_MS as MEMORY_LOOK_MS,
    TURBO_POLL_MS as TURBO_LOOK_MS, *,
};
pub use rustbalance_ctor::limits::{
    CTOR_CONNECT_POLL_MS as CTOR_CONNECT_LOOK_MS, CTOR_GUARDS_POLL_MS as CTOR_GUARDS_LOOK_MS,
    CTOR_POLL_MS as CTOR_LOOK_MS, CTOR_POLL_MS_MIN as CTOR_LOOK_MS_MIN, *,
};
pub use rustbalance_host::limits::*;
pub use rustbalance_node::limits::{CORE_HUNG_POLLS as CORE_HUNG_LOOKS, *};
pub use rustbalance_onion::limits::{
    EXTERNAL_INSTANCES_MAX as GUESTS_MAX, ISLAND_POLL_SECONDS as ISLAND_LOOK_SECONDS,
    POINTS_LINGERING_POLL_MS as POINTS_LINGERING_LOOK_MS,
    PUBLISHER_POLL_SECONDS as PUBLISHER_LOOK_SECONDS, SUSPECT_HSDIRS_MAX as DOUBTS_MAX,
    SUSPECT_POLL_SECONDS_MAX as DOUBT_LOOK_SECONDS_MAX,
    SUSPECT_POLL_SECONDS_MIN as DOUBT_LOOK_SECONDS_MIN, *,
};
pub use rustbalance_policy::limits::{
    HYDRA_PEER_BASELINE_SECONDS as HYDRA_USUAL_ELSEWHERE_SECONDS, *,
};
pub use rustbalance_proxy::limits::{BACKEND_QUEUE_POLL_MS as BACKEND_QUEUE_LOOK_MS, *};
pub use rustbalance_runtime::limits::{
    LAG_POLL_MS as LAG_LOOK_MS, REMOTE_OPERATIONS_PER_SOCKET_MAX as RING_ERRANDS_OF_A_SOCKET_MAX, *,
};
pub use rustbalance_tor::limits::{
    DIRECTORY_POLL_SECONDS as DIRECTORY_LOOK_SECONDS, LINKS_POLL_SECONDS as LINKS_LOOK_SECONDS,
    NETWORK_POLL_MS as NETWORK_LOOK_MS, TURNS_PER_POLL as TURNS_FOR_A_LOOK, *,
};
pub use rustbalance_types::limits::*;
pub use rustbalance_vault::limits::*;

// These bound nothing any more, and keep the values that they were released with.
#[deprecated = "`onion::eviction` closes circuits by the bytes that they hold"]
pub const MEMORY_CLOSE_ONE_OF: usize = 16;
#[deprecated = "use `MEMORY_QUEUES_PERCENT`"]
pub const MEMORY_QUEUES_ONE_OF: u64 = 2;
#[deprecated = "use `LOSS_ROUNDS_BURST`"]
pub const PUBLISH_ROUNDS_RESERVED: u32 = 3;
#[deprecated = "use `verify_interval` of `onion::ServiceSettings::new`"]
pub const VERIFY_SECONDS_DEFAULT: u64 = 3600;

/// The released values, in a build without the crate that has them.
#[cfg(not(feature = "cli"))]
mod without_cli {
    pub const CORE_HUNG_SECONDS_MAX: u64 = 60;
    pub const HYDRA_SWAP_SECONDS_WAIT_MAX: u64 = 90;
    pub const LOG_DIRECTIVES_BYTES_MAX: usize = 2048;
    pub const LOG_FIELD_BYTES_MAX: usize = 32 * 1024;
    pub const LOG_FLUSH_MS_MAX: u64 = 1000;
    pub const LOG_LINES_WAITING_MAX: usize = 1024;
    pub const TOP_EVENTS_WAITING_MAX: usize = 8;
    pub const TOP_FILTER_CHARS_MAX: usize = 64;
    pub const TOP_ONCE_LINES_MAX: usize = 1000;
    pub const TOP_SECONDS_MAX: u64 = 60;
    pub const TURBO_SECONDS_WAIT_MAX: u64 = 60;
    pub const WATCH_MS: u64 = 1000;
}
#[cfg(not(feature = "cli"))]
pub use self::without_cli::*;

/// The released values, in a build without the crate that has them.
#[cfg(not(feature = "cluster"))]
mod without_cluster {
    use super::{CLUSTER_MEMBERS_MAX, DOCUMENTS_PER_PERIOD_MAX, PERIODS_LIVE_MAX, SERVICES_MAX};

    pub const CLUSTER_ADDRESSES_MAX: usize = 4;
    pub const CLUSTER_CLOCK_JUMP_SECONDS: u64 = 10;
    pub const CLUSTER_COMMAND_BYTES_MAX: usize = 64 << 10;
    pub const CLUSTER_COUNTER_LEAP_MAX: u64 = 1 << 40;
    pub const CLUSTER_DOCUMENTS_KNOWN_MAX: usize = 256;
    pub const CLUSTER_DOCUMENTS_MAX: usize = DOCUMENTS_PER_PERIOD_MAX;
    pub const CLUSTER_ELECTION_MS_MAX: u64 = 900;
    pub const CLUSTER_ELECTION_MS_MIN: u64 = 450;
    pub const CLUSTER_ENTRIES_MAX: u64 = 64;
    pub const CLUSTER_FRAME_BYTES_MAX: u32 = 16 << 20;
    pub const CLUSTER_GATHER_MS: u64 = 500;
    pub const CLUSTER_HANDSHAKE_SECONDS_MAX: u64 = 5;
    pub const CLUSTER_HEARTBEAT_MS: u64 = 300;
    pub const CLUSTER_KEYS_MAX: usize = 2 * SERVICES_MAX * PERIODS_LIVE_MAX;
    pub const CLUSTER_LEASE_MS: u64 = 2000;
    pub const CLUSTER_LEAVE_SECONDS_MAX: u64 = 5;
    pub const CLUSTER_LINKS_MAX: usize = 4 * CLUSTER_MEMBERS_MAX;
    pub const CLUSTER_LINK_IDLE_SECONDS_MAX: u64 = 10;
    pub const CLUSTER_LOOK_MS: u64 = 250;
    pub const CLUSTER_MACHINES_MAX: usize = 256;
    pub const CLUSTER_OTHERS_SECONDS: u64 = 10;
    pub const CLUSTER_POINTS_SILENCE_MS: u64 = 3000;
    pub const CLUSTER_REPORT_MS: u64 = 500;
    pub const CLUSTER_ROUNDS_KEPT_MAX: usize = 1024;
    pub const CLUSTER_SERVES_BYTES_MAX: usize = 1 << 20;
    pub const CLUSTER_SILENCE_MS: u64 = 1500;
    pub const CLUSTER_SNAPSHOT_MS_MAX: u64 = 10_000;
    pub const CLUSTER_STRANGERS_MAX: usize = 32;
    pub const CLUSTER_TEXT_BYTES_MAX: usize = 128;
    pub const CLUSTER_TICKETS_MAX: usize = 256;
    pub const CLUSTER_TICKET_SECONDS_DEFAULT: u64 = 600;
    pub const CLUSTER_VOTERS_MAX: usize = 5;
    pub const CLUSTER_VOTER_SILENCE_SECONDS: u64 = 10;
}
#[cfg(not(feature = "cluster"))]
pub use self::without_cluster::*;
