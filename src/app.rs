//! Joins the areas: the only folder that imports all of them.
//!
//! ```text
//!   start -- base::state_dir (lock, format), parts (what the threads share, each with an owner)
//!     |----- thread `control`: control_core (stack, publishers, drain), desk (admin socket)
//!     '----- threads `data-N`: data_core (instances of every service, plane)
//!   turbo -- data_cores (threads come and go with instances)
//!   vault -- keys of the services: locked, opened, wiped
//!   reload -- roster (services come, change and go) --> control_core, data_core
//! ```
//!
//! The modules here import each other without a circle (`tests/tidy/circles.rs`).
//!
//! [`Launch`] prepares a start from a configuration; [`start`] returns at once with a [`Running`].
//! The binary and an embedding program use the same handle. Nothing here installs a signal handler,
//! a logger or an allocator.

mod bootstrap;
mod changing;
mod circuits;
mod clients;
#[cfg(feature = "cluster")]
mod cluster;
#[cfg(not(feature = "cluster"))]
#[path = "app/no_cluster.rs"]
mod cluster;
mod control_core;
mod cores;
mod cores_io;
pub mod daemons;
mod data_core;
mod data_cores;
mod defence;
#[cfg(feature = "admin")]
mod desk;
#[cfg(not(feature = "admin"))]
#[path = "app/no_desk.rs"]
mod desk;
mod each;
mod elsewhere;
mod embed;
#[cfg(feature = "fault-injection")]
mod fault;
mod fronts;
mod hydra;
pub mod launch;
mod memory;
pub mod options;
mod order;
mod parts;
mod places;
pub mod preflight;
mod reload;
mod roster;
mod running;
mod single_onion;
pub mod sizing;
mod stacks;
mod start;
pub(crate) mod state_files;
mod status;
mod stored;
mod turbo;
mod vault;
mod visits;
mod wellness;

pub use self::changing::ChangeError;
pub use self::embed::install_crypto;
pub use self::launch::{Launch, LaunchError, Notice};
pub use self::options::{Options, ServiceOptions};
pub use self::reload::Changes;
pub use self::running::{Progress, Running, UnknownService};
pub use self::start::{StartError, start};
pub use self::vault::VaultError;
pub use crate::plane::passed::{PassedSocket, PassedSockets};

pub use crate::compat::app::modules::*;
