//! The components of a running process, each with its state and the loop that updates that state.
//!
//! | module | owns |
//! |---|---|
//! | [`registry`] | the list of services, which every core watches |
//! | [`listeners`], [`daemons`] | the listening sockets; the C tor daemons |
//! | [`stacks`], [`cores`] | arti's guard and circuit managers; the data cores' I/O drivers |
//! | [`keys`], [`clients`] | the services' keys, and their authorized clients |
//! | [`hydra`], [`turbo`] | the swap of flooded instances; the number of instances |
//! | [`serving`], [`health`] | whether a new client gets through; which instances get clients |
//! | [`memory`] | the memory budget |
//! | [`bootstrap`], [`outages`] | the progress of the directory download; the end of an outage |
//! | [`hostname_files`], [`link_ports`] | the files with addresses, and with the links' ports |
//! | [`recent`] | the figures of the last five minutes |
//! | [`cluster`] | this process's part in a cluster |
//! | [`command`], [`change_lock`] | the stage of shutdown; the lock for changing services |
//!
//! The crate `node` creates the components, and runs their loops on the control core.

pub mod admission;
pub mod bootstrap;
pub mod change_lock;
pub mod circuits;
pub mod clients;
#[cfg(feature = "cluster")]
pub mod cluster;
#[cfg(not(feature = "cluster"))]
#[path = "no_cluster.rs"]
pub mod cluster;
pub mod command;
pub mod cores;
pub mod daemons;
#[cfg(feature = "fault-injection")]
pub mod fault;
pub mod health;
pub mod hostname_files;
pub mod hydra;
pub mod keys;
pub mod limits;
pub mod link_ports;
pub mod list_tasks;
pub mod listeners;
pub mod memory;
pub mod onion_clients;
pub mod outages;
pub mod recent;
pub mod registry;
pub mod served;
pub mod serving;
pub mod stacks;
pub mod test_circuits;
pub mod turbo;
