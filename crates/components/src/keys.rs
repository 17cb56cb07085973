//! The keys of this process's services while they run.
//!
//! | module | job |
//! |---|---|
//! | [`vault`] | locks, opens and wipes sealed keys |
//! | [`stored_credentials`] | stores credentials, to publish with while the keys are locked |
//! | [`from_cluster`] | describes a configured service that waits for keys from another node |
//! | `transfer` | gives keys to other nodes, and starts services whose keys arrive |

pub mod from_cluster;
pub mod stored_credentials;
#[cfg(feature = "cluster")]
pub(crate) mod transfer;
pub mod vault;
