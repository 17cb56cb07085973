//! Every key of the configuration, declared once: how it is read, what holds without it, what it is
//! for, when a change takes effect, and how `check --explain` prints it.
//!
//! From a declaration are made: the struct that is read ([`crate::raw`]), the value of a key that
//! is not written ([`crate::value`]), what a misspelt key may have meant
//! ([`crate::schema::advice`]), `check --explain` ([`crate::explain`]), what SIGHUP says cannot
//! change ([`crate::restart`]), the annotated example and the tables of the reference
//! (`tests/documents.rs` beside this file says how they are written anew). [`crate::checked`]
//! checks the values.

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
pub(crate) use self::port::{LANES, PROXY_PROTOCOLS, RawBackend, RawCheck, RawPort, TOR_LINE};
pub(crate) use self::pow::RawPow;
pub(crate) use self::process::{
    RawAdmin, RawConfig, RawCtor, RawListen, RawLog, RawTurbo, RawVault,
};
pub(crate) use self::service::{CLUSTERS_KEY, OVER_LIMIT, RawClients, RawRemote, RawService};
pub(crate) use self::single_onion::RawSingleOnion;
