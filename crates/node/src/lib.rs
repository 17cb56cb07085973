//! A running process: its components with their loops, its threads, and its life cycle.
//!
//! `docs/architecture.md` says which folder has which feature.
//!
//! [`Launch`] starts the services of a configuration, and returns a [`Running`]. The binary and an
//! embedding program use the same handle. Nothing here installs a signal handler, a logger or an
//! allocator.

#![cfg_attr(
    not(all(feature = "admin", feature = "cluster")),
    expect(dead_code, reason = "upgrades and the cluster call into most components")
)]

#[cfg(feature = "admin")]
mod admin_handler;
#[cfg(not(feature = "admin"))]
#[path = "no_admin_handler.rs"]
mod admin_handler;
pub mod change_lock;
#[cfg(feature = "cluster")]
pub mod cluster;
#[cfg(not(feature = "cluster"))]
#[path = "no_cluster.rs"]
pub mod cluster;
mod commands;
mod control_core;
mod control_socket;
pub mod cores;
pub mod daemons;
mod data_core;
mod error;
mod events;
#[cfg(feature = "fault-injection")]
mod fault;
pub mod health;
pub mod hydra;
pub mod keys;
mod launch;
mod lifecycle;
pub mod limits;
mod list_tasks;
mod make_error;
pub mod memory;
mod network;
mod notice;
pub mod preflight;
mod progress;
mod recorder;
pub mod resources;
pub mod run_command;
mod running;
pub mod services;
pub mod standalone_probe;
mod status;
pub mod traffic;
mod turbo;
mod wiring;

pub use rustbalance_proxy::passed::{PassedSocket, PassedSockets};

pub use self::commands::reload_queue::ReloadRequest;
pub use self::error::{Error, ErrorKind};
pub use self::events::{Event, Events};
pub use self::launch::{BinaryOptions, Launch};
pub use self::lifecycle::reload::Changes;
pub use self::notice::Notice;
pub use self::progress::Progress;
pub use self::running::test_client::TestClient;
pub use self::running::{Running, binary};
pub use self::services::added::{AddedService, NewService};
