//! The status of a process, as plain data: one tree below [`FullStatus`], in the shape of its JSON.
//!
//! Each component fills in its own part, and the crate `node` joins the parts. The admin socket,
//! the dashboard, the metrics and an embedding program read the tree. `docs/reference/status.md`
//! explains each field. An unknown value is `None`.
//!
//! | module | has |
//! |---|---|
//! | [`view`], [`questions`] | the words in which `status`, `top` and the dashboard show it |
//! | [`warnings`] | what needs the operator although no service has failed |
//! | [`failures`] | the sums of the clients that were not served |
//! | [`sampler`] | the increases and rates of counters |
//! | [`hsdirs`] | the reports on single HSDirs |
//!
//! # Adding a field
//!
//! The types are `#[non_exhaustive]`, so another crate begins with `default()` and assigns the
//! fields. The exceptions are [`HydraMode`], [`RouletteLevel`] and [`KeysKind`]: other crates
//! decide by them, and the compiler has to ask for each case.
//!
//! A new binary reads the status of the running release. So a field that this release lacks is an
//! `Option`, or has `#[serde(default)]`.

mod bottleneck;
mod capacity;
mod cluster;
mod descriptor;
pub mod failures;
pub mod hsdirs;
mod hydra;
mod instance;
mod keys;
mod network;
mod process;
mod proxy;
pub mod questions;
mod reload;
mod roulette;
pub mod sampler;
mod selection;
mod service;
mod serving;
#[cfg(feature = "testing")]
pub mod testing;
pub mod view;
pub mod warnings;
mod withheld;

pub use self::bottleneck::{Bottleneck, BottleneckStatus};
pub use self::capacity::{CapacityLimit, CapacityStatus};
pub use self::cluster::{ClusterDescriptor, ClusterStatus, NodeRole, NodeState, NodeStatus};
pub use self::descriptor::{DescriptorStatus, UploadCounts, VerificationStatus};
pub use self::hydra::{HydraMode, HydraState, HydraStatus, NodesHydraStatus};
pub use self::instance::{Engine, InstanceRole, InstanceState, InstanceStatus, counted_instance};
pub use self::keys::{KeyOnDisk, KeysKind, KeysState, Protection, VaultStatus};
pub use self::network::{ConsensusStatus, LinkStatus, NetworkStatus};
pub use self::process::{
    ChosenBy, CoreStatus, DaemonStatus, DiskStatus, EventStatus, FullStatus, LookUpsStatus,
    MemoryStatus, OpenFilesStatus, RecentStatus, TurboStatus,
};
pub use self::proxy::{
    AnswersStatus, BackendState, BackendStatus, CircuitsStatus, CutsStatus, ListenStatus,
};
pub use self::reload::ReloadStatus;
pub use self::roulette::{RouletteLevel, RouletteState, RouletteStatus};
pub use self::selection::{SelectionEvent, SelectionEventKind, SelectionReason};
pub use self::service::{AdmissionLimits, ClientsStatus, PowStatus, ServiceState, ServiceStatus};
pub use self::serving::{PortServingStatus, ServingLevel, ServingStatus, ServingStep};
pub use self::withheld::WithheldService;
