//! The vault: the master key, which is the onion service's identity, and what is derived from it.
//!
//! ```text
//!   key file --the whole way, or a platform--> bytes --tor or PEM--> MasterKey
//!                                                                       | for a time period
//!   file of credentials <-- Credentials, for a window of them <-- PeriodCredentials --> publisher
//!            '---------------- on a node without the master key ----------------------------^
//! ```
//!
//! Called by `app` (loads the keys), `cluster::keys` (seals them for another node),
//! `onion::period` (gets a period's credentials), `generate`, `cli::key` and `cli::import` (make
//! and write keys). The master key leaves the vault only into a key file, or sealed for another
//! node. The master's scalar is in memory once, a blinded one only while the credentials of a
//! period are derived. Nothing here signs with a bare scalar: every signature is made with an
//! expanded key, scalar and nonce prefix together, through arti's key types.

pub mod address;
pub(crate) mod authorized_clients;
pub(crate) mod client_keys;
pub mod config;
#[cfg(feature = "cli")]
pub(crate) mod control_port;
mod counter;
pub mod credentials;
pub mod error;
pub mod file;
mod format;
#[cfg(feature = "cluster")]
pub(crate) mod grant;
pub mod guard;
pub mod key;
pub mod memory;
mod pem;
pub mod period;
#[cfg(feature = "sealed")]
pub mod sealed;
#[cfg(not(feature = "sealed"))]
#[path = "vault/no_sealed.rs"]
pub mod sealed;
pub mod service;
mod shield;
mod stack;
#[cfg(feature = "cluster")]
pub mod transfer;
pub mod unlock;

#[cfg(test)]
mod tests;

pub use self::address::{OnionAddress, OnionAddressError};
pub use self::credentials::{Credentials, NoCredentials, Window};
pub use self::error::{CredentialsError, KeyError, KeyFormatError};
pub use self::format::KeyFormat;
pub use self::guard::Guard;
pub use self::key::MasterKey;
pub use self::memory::Protection;
pub use self::period::{PeriodCredentials, PublicPeriod, SignError};
pub use self::service::{Ending, KeysKind, Locked, ServiceKeys};
