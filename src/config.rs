//! Configuration: what was typed, what it means, and how to show it.
//!
//! ```text
//!                   keys (each declared once: name, type, default, text, effect)
//!                     |                                                |
//!   file --toml--> raw (as typed, with lines) --checks--> Config (cannot be wrong) --> explain
//!                        '---- every problem: file, line, key, reason, fix ----'
//! ```
//!
//! A new key is declared in `keys`, gets its meaning in `checked`, and its use in its area.
//!
//! Called by `cli` and `app`. Reads the configuration file and writes nothing. Never looks up a
//! host name; it looks up an interface's number, for the text of an error. No area imports this
//! module: each is given the parts that it needs.

pub mod address;
pub mod builder;
mod characters;
pub mod checked;
pub mod explain;
#[cfg(feature = "cli")]
pub mod import;
mod keys;
mod kinds;
pub mod memory;
pub mod place;
pub mod problem;
mod raw;
mod reader;
pub mod restart;
mod schema;
mod value;

#[cfg(test)]
mod tests;

pub use self::checked::{
    Admin, CircuitEngine, Cluster, ClusterHydra, ClusterPace, Config, Ctor, DASHBOARD_SERVICE,
    DASHBOARD_SOCKET, Hydra, HydraMode, InstanceCount, Log, LogFormat, Overrides, Roulette,
    RouletteLevel, Service, StackCount, Turbo,
};
pub use self::problem::{ConfigError, Problem};

pub use crate::compat::config::checked::*;
