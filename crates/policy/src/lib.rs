//! Decisions as state machines without I/O: Hydra (defence against floods), Roulette (rotation of
//! the published nodes), Turbo (scaling over cores), and whether clients are served.
//!
//! | module | decides |
//! |---|---|
//! | [`hydra`] | whether an instance is flooded, and which unpublished instance replaces it |
//! | [`roulette`] | which nodes' points the descriptors list ([`roulette::Scheduler::decide`]) |
//! | [`serving`] | whether a new client gets through to a service, and if not, why |
//! | [`standing`] | whether a node's backends are worse than those of another node |
//! | [`turbo`] | which instance is added, drained or removed next |
//!
//! Each state machine takes time and randomness as arguments, so a test drives it with a list of
//! events. The crate `node` runs Hydra and Turbo, and a cluster's leader runs Roulette.
//! Roulette does not choose the node that uploads the descriptors; `cluster::draw` does that.

pub mod hydra;
pub mod limits;
pub mod roulette;
pub mod serving;
pub mod standing;
pub mod turbo;
