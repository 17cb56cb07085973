//! The components of a running process, each with its state and the loop that keeps it.
//!
//! | module | owns |
//! |---|---|
//! | [`registry`] | the list of services, which every core watches |
//! | [`listeners`], [`daemons`] | listeners; managed C tor daemons |
//! | [`stacks`], [`cores`] | the Tor stacks; what drives the data cores |
//! | [`vault`], [`clients`] | the services' keys, and their authorized clients |
//! | [`hydra`], [`turbo`] | the loops that carry out the decisions of the crate `policy` |
//! | [`health`], [`memory`] | which instances can serve; the memory budget |
//! | [`cluster`] | this process as a node |
//! | [`command`], [`changing`] | serve, drain or stop; the lock on changes of services |
//!
//! The crate `node` makes the components, and runs their loops on the control core.

pub mod changing;
pub mod circuits;
pub mod clients;
#[cfg(feature = "cluster")]
pub mod cluster;
#[cfg(not(feature = "cluster"))]
#[path = "no_cluster.rs"]
pub mod cluster;
pub mod command;
pub mod cores;
mod cores_io;
pub mod daemons;
pub mod each;
#[cfg(feature = "fault-injection")]
pub mod fault;
pub mod from_cluster;
pub mod health;
pub mod hydra;
pub mod limits;
pub mod listeners;
pub mod memory;
pub mod registry;
pub mod single_onion;
pub mod stacks;
pub mod stored;
pub mod turbo;
pub mod vault;
pub mod visits;
