//! The keys of this process's services while they run.
//!
//! | module | job |
//! |---|---|
//! | [`vault`] | locks, opens and wipes sealed keys |
//! | [`stored_credentials`] | files with which a process publishes while its keys are locked |
//! | [`from_cluster`] | a configured service that waits for its keys |
//! | `transfer` | gives keys to other nodes, and serves with those that arrive |

pub mod from_cluster;
pub mod stored_credentials;
#[cfg(feature = "cluster")]
pub(crate) mod transfer;
pub mod vault;
