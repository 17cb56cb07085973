//! Declares every key of the configuration file once: its type, its default, its documentation,
//! when a change takes effect, and how `rustbalance check --explain` prints it.
//!
//! The declarations do not check values; [`crate::checked`] does that. They are the source of:
//!
//! * the structs into which the file is read ([`crate::raw`]);
//! * the default values ([`crate::value`]);
//! * the suggestions for a misspelt key ([`crate::schema::advice`]);
//! * the output of `check --explain` ([`crate::explain`]);
//! * the list of changes that a reload cannot apply ([`crate::restart`]);
//! * the annotated example configuration, and the tables of keys in the reference documentation.
//!   This crate's `src/tests/documents.rs` explains how to regenerate them.

mod cluster;
mod control;
mod defence;
mod hydra;
mod port;
mod pow;
mod process;
mod service;
mod single_onion;

pub(crate) use self::cluster::{RawCluster, RawClusterHydra, RawRoulette};
pub(crate) use self::control::RawControl;
pub(crate) use self::defence::RawDefence;
pub(crate) use self::hydra::RawHydra;
pub(crate) use self::port::{LANES, PROXY_PROTOCOLS, RawBackend, RawCheck, RawPort};
pub(crate) use self::pow::RawPow;
pub(crate) use self::process::{
    RawAdmin, RawConfig, RawCtor, RawListen, RawLog, RawTurbo, RawVault,
};
pub(crate) use self::service::{KEY_FROM_CLUSTER, OVER_LIMIT, RawClients, RawRemote, RawService};
pub(crate) use self::single_onion::RawSingleOnion;
