//! Holds the keys of this process's services while they run.
//!
//! A *sealed* master key is stored encrypted. It is *locked* until it is opened (decrypted).
//! *Credentials* are the keys that publishing needs for some time periods, without the master key.
//!
//! | module | job |
//! |---|---|
//! | [`vault`] | locks, opens and wipes sealed keys |
//! | [`stored_credentials`] | stores credentials, so that a service with locked keys can publish |
//! | [`receiving`] | describes a configured service that waits for keys from another node |
//! | `transfer` | gives keys to other nodes, and starts services whose keys arrive |

pub(crate) mod provided_keys;
pub mod receiving;
pub(crate) mod stored_credentials;
#[cfg(feature = "cluster")]
pub(crate) mod transfer;
pub mod vault;
