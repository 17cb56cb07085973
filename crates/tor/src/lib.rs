//! Connects to the Tor network. [`TorStack`] is one stack. This crate also has the circuit pools,
//! the vanguards and arti's configuration.
//!
//! `rustbalance_node` builds the first stack on the control core. By default every core of the
//! process shares that stack, so the process has one guard set, one vanguard set, and one link to
//! each guard. Further stacks, if configured, are built on data cores ([`stack`]).
//!
//! `rustbalance_onion` gets its circuits to introduction points and HSDirs from [`circuits`], and
//! its rendezvous circuits from the circuit [`engine`]. Nothing here depends on the code of our
//! onion services.

mod advance_builds;
pub mod attempts;
pub mod circuits;
mod classes;
pub mod config;
mod create_limit;
mod direct;
mod directory;
pub mod engine;
mod engine_memory;
mod error;
mod gated_directory;
mod guards;
mod health;
pub mod limits;
pub mod load;
pub mod network;
mod partition;
mod pool;
pub mod protocols;
mod quota;
mod skew;
pub mod stack;
mod state;
pub mod stored_files;
pub mod turns;
mod vanguards;
pub mod virtual_hop;
pub mod window_cap;

pub use self::config::{ArtiSettings, ArtiSettingsError, NativeCircuits};
pub use self::create_limit::CreateLimit;
pub use self::error::StackError;
pub use self::partition::GuardPlan;
pub use self::quota::QueueQuota;
pub use self::stack::TorStack;
pub use self::turns::GuardShare;
