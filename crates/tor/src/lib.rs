//! The Tor stack: directory, guards and vanguards, links, circuit pools, and arti's configuration.
//!
//! `rustbalance_node` builds the first stack on the control core; by default every core of the
//! process shares it: one guard set, one vanguard set, one link to a guard. Further stacks, if
//! configured, are built on data cores ([`stack`]). `rustbalance_onion` asks for circuits
//! ([`circuits`]), and gets clients' circuits from the circuit [`engine`]. Nothing here depends on
//! our onion services.

mod advance_builds;
pub mod circuits;
mod compat;
pub mod config;
mod direct;
mod directory;
pub mod engine;
mod error;
mod guards;
pub mod limits;
pub mod load;
pub mod network;
mod onion_client;
mod partition;
mod pool;
mod protocols;
mod quota;
mod skew;
pub mod stack;
mod state;
pub mod status;
pub mod turns;

pub use self::config::{ArtiSettings, ArtiSettingsError};
pub use self::error::StackError;
pub use self::onion_client::OnionClient;
pub use self::partition::GuardPlan;
pub use self::quota::QueueQuota;
pub use self::stack::TorStack;
pub use self::turns::GuardShare;
