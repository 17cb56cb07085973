//! A running process: its components with their loops, its threads, and its life cycle.
//!
//! | module | job |
//! |---|---|
//! | `launch` | runs the checks of `preflight`, then starts the process |
//! | `resources` | chooses CPUs, I/O driver and memory for a configuration |
//! | `capacity` | applies the configured stacks and bandwidth to this machine |
//! | `wiring` | groups the components for the other modules |
//! | `lifecycle` | decides and performs the start, a reload, an upgrade and the drain |
//! | `control_core` | the thread `control`: Tor directory, descriptors, health checks |
//! | `admin_handler` | serves the admin socket and the dashboard, on the same thread |
//! | `data_core` | a thread `data-N`: carries clients' circuits, and proxies their streams |
//! | `running` | the handle with which a program controls the running services |
//! | `commands` | carries out the commands of the handle, the admin socket and the control port |
//! | `events` | turns changes of the status into events for a program |
//! | `test_client` | opens streams for a program's test, without Tor |
//! | `added` | adds and removes services at run time |
//! | `status` | builds the status document |
//! | `standalone_probe` | visits an onion service with a Tor stack of its own |
//!
//! [`Launch`] starts the services of a configuration, and returns a [`Running`]. The binary and an
//! embedding program use the same handle. Nothing here installs a signal handler, a logger or an
//! allocator.

mod added;
#[cfg(feature = "admin")]
mod admin_handler;
#[cfg(not(feature = "admin"))]
#[path = "no_admin_handler.rs"]
mod admin_handler;
pub mod admission;
mod backends;
pub mod bootstrap;
pub mod capacity;
pub mod change_lock;
pub mod circuits;
pub mod clients;
#[cfg(feature = "cluster")]
pub mod cluster;
#[cfg(not(feature = "cluster"))]
#[path = "no_cluster.rs"]
pub mod cluster;
pub mod command;
mod commands;
mod control_core;
mod control_socket;
pub mod cores;
pub mod daemons;
mod data_core;
mod data_cores;
mod error;
mod events;
#[cfg(feature = "fault-injection")]
pub mod fault;
mod handlers;
pub mod health;
pub mod hostname_files;
pub mod hydra;
pub mod keys;
pub mod launch;
mod lifecycle;
pub mod limits;
pub mod link_ports;
pub mod list_tasks;
pub mod listeners;
pub mod memory;
mod notice;
pub mod onion_clients;
pub mod outages;
pub mod preflight;
mod progress;
mod provided_keys;
pub mod recent;
pub mod registry;
mod reload_queue;
mod resources;
mod running;
pub mod served;
pub mod serving;
pub mod stacks;
pub mod standalone_probe;
pub mod state_files;
mod status;
pub mod test_circuits;
mod test_client;
pub mod turbo;
mod wiring;

pub use rustbalance_proxy::passed::{PassedSocket, PassedSockets};

pub use self::added::{AddedService, NewService};
pub use self::error::{Error, ErrorKind};
pub use self::events::{Event, Events};
pub use self::launch::{BinaryOptions, Launch};
pub use self::lifecycle::reload::Changes;
pub use self::lifecycle::start::StartError;
pub use self::notice::Notice;
pub use self::progress::Progress;
pub use self::reload_queue::ReloadRequest;
pub use self::running::{Running, binary};
pub use self::test_client::TestClient;
