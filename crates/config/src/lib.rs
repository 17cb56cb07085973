//! Reads, checks and prints the configuration, and converts it from and to the formats of other
//! programs.
//!
//! ```text
//!                        keys (each declared once: name, type, default, text, effect)
//!                          |
//!   file, builder, import --> raw (as typed, with lines) --checked--> Config --> explain
//!                          |                                 |           '-----> generate
//!                          '-- ConfigError: file, line, key, reason, fix
//! ```
//!
//! A new key is declared in `keys`, checked in [`checked`], stored in [`full`], and used in the
//! crate that it concerns. The crates that this crate depends on get only their own settings, in
//! their own types.
//!
//! Only [`generate`] writes files. Nothing here looks up a host name; an error text may look up the
//! number of a network interface.

pub mod address;
pub mod builder;
mod characters;
pub mod checked;
pub mod compat;
mod declaration;
pub mod explain;
pub mod full;
#[cfg(feature = "import")]
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod generate;
#[cfg(feature = "import")]
pub mod import;
mod keys;
mod kinds;
pub mod limits;
mod load;
pub mod memory;
pub mod place;
pub mod problem;
mod raw;
mod reader;
pub mod restart;
mod schema;
mod settings;
mod shown;
pub mod tor_pow;
mod value;

#[cfg(test)]
mod tests;

pub use self::checked::{Hydra, HydraMode};
pub use self::full::FullConfig;
pub use self::problem::{ConfigError, Problem};
pub use self::settings::{
    Admin, CircuitEngine, Cluster, ClusterHydra, ClusterPace, Config, Ctor, DASHBOARD_SERVICE,
    DASHBOARD_SOCKET, InstanceCount, Log, LogFormat, Overrides, Roulette, RouletteLevel, Service,
    StackCount, Turbo,
};
