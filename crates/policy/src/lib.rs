//! The decisions of Hydra, Roulette and Turbo, as state machines without I/O.
//!
//! | module | decides |
//! |---|---|
//! | [`hydra`] | whether an instance is flooded, and which standby replaces it |
//! | [`roulette`] | which nodes are published: [`roulette::Scheduler::decide`] makes the draw |
//! | [`turbo`] | which instance is added, drained or removed next |
//!
//! Each state machine takes time and randomness as arguments, so a test drives it with a list of
//! events. The crate `components` runs Hydra and Turbo, and a cluster's leader runs Roulette.
//! `cluster::draw` is unrelated: it chooses the one member that uploads descriptors.

pub mod hydra;
pub mod limits;
pub mod roulette;
pub mod turbo;
