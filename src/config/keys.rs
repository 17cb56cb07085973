//! Every key of the configuration, declared once: how it is read, what holds without it, what it is
//! for, when a change takes effect, and how `check --explain` prints it.
//!
//! From a declaration are made: the struct that is read ([`super::raw`]), the value of a key that
//! is not written ([`super::value`]), what a misspelt key may have meant
//! ([`super::schema::advice`]), `check --explain` ([`super::explain`]), what SIGHUP says cannot
//! change ([`super::restart`]), the annotated example and the tables of the reference
//! (`tests/documents.rs` beside this file says how they are written anew). What a value means is
//! for [`super::checked`] to say.

mod cluster;
mod defence;
mod hydra;
mod port;
mod pow;
mod process;
mod service;
mod single_onion;

pub(super) use self::cluster::{RawCluster, RawClusterHydra, RawRoulette};
pub(super) use self::defence::RawDefence;
pub(super) use self::hydra::RawHydra;
pub(super) use self::port::{RawBackend, RawCheck, RawPort};
pub(super) use self::pow::RawPow;
pub(super) use self::process::{
    RawAdmin, RawConfig, RawCtor, RawListen, RawLog, RawTurbo, RawVault,
};
pub(super) use self::service::{RawClients, RawRemote, RawService};
pub(super) use self::single_onion::RawSingleOnion;
