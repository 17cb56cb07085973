//! Reads, checks and prints RustBalance's configuration.
//!
//! 1. `keys` declares each key once: its name, type, default and documentation.
//! 2. A file, the [`builder`] or an import yields the *raw* configuration: the values as written,
//!    each with its line number. The checks call such a value an `entry`.
//! 3. `checked` turns the raw configuration into a [`FullConfig`], or into a [`ConfigError`] that
//!    gives the line, the key, the reason and a fix for each problem.
//! 4. [`explain`] prints the checked configuration.
//!
//! A new key is declared in `keys`, checked in `checked`, stored in `full`, `settings` or
//! `service`, and used in the crate that it concerns. The crates that this one depends on never see
//! the whole configuration. Each of them defines a type for its own settings, and this crate fills
//! that type in.
//!
//! This crate writes no file, and never resolves a host name. It may look up a group of users,
//! and the index of a network interface for the zone of an IPv6 address.

pub mod address;
pub mod builder;
pub mod capacity;
pub mod characters;
mod checked;
mod daemon_links;
mod declaration;
pub mod explain;
mod full;
mod keys;
mod kinds;
pub mod limits;
pub mod load;
pub mod memory;
pub mod node_settings;
pub mod place;
mod raw;
mod reader;
pub mod restart;
mod schema;
mod service;
mod settings;
pub mod shown;
pub mod tor_pow;
mod value;
mod workload;

#[cfg(test)]
mod tests;

pub use rustbalance_policy::hydra::HydraConfig;
pub use rustbalance_types::config_error as problem;

pub use self::checked::{
    Overrides, check_added, check_ports, from_backends, password_problems, with_overrides,
};
pub use self::daemon_links::{ProxyMissing, link_restriction, torrc_lines};
pub use self::full::{FullConfig, input_paths, trust_group};
pub use self::problem::{ConfigError, Problem};
pub use self::service::{LinkRoute, ServiceConfig};
pub use self::settings::{
    AddOnionDefaults, AdminConfig, CircuitEngine, ClusterConfig, ClusterHydraConfig, ClusterPace,
    ControlAddress, ControlConfig, CtorConfig, DASHBOARD_SERVICE, DASHBOARD_SOCKET, InstanceCount,
    LogConfig, LogFormat, RouletteConfig, TurboConfig, VaultConfig,
};
pub use self::workload::workload;
