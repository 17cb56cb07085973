//! The vault: the master key, which is the onion service's identity, and the keys derived from it.
//!
//! | type | holds | comes from |
//! |---|---|---|
//! | [`MasterKey`] | the identity key | a protected key file, in tor's format or PEM |
//! | [`PeriodCredentials`] | publishing keys for one time period | `MasterKey` or `Credentials` |
//! | [`Credentials`] | publishing keys for several periods | `MasterKey`, or a credentials file |
//!
//! A node without the master key publishes its descriptors with a file of credentials. A key file
//! may be *sealed*, that is encrypted with `age`.
//!
//! The crate `node` loads keys through [`unlock`], `onion::descriptor` gets a period's
//! credentials, and `cli` makes and imports keys. The module `cluster::keys`
//! hands keys to another node: `transfer` encrypts them for that node, and `grant` signs the
//! statement that the node may have them.
//!
//! The master key leaves the vault only as a key file, or encrypted for another node. Memory holds
//! a single copy of its scalar. A blinded scalar exists only while a period's credentials are
//! derived. Every signature is made with an expanded key (scalar and nonce prefix) through arti's
//! types, never a bare scalar.

mod address;
pub mod authorized_clients;
pub mod certificate_request;
pub mod client_keys;
pub mod config;
pub mod contents;
pub mod control_port;
mod counter;
mod credentials;
pub mod error;
mod expanded_key;
pub mod file;
mod file_protection;
mod format;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
#[cfg(feature = "cluster")]
pub mod grant;
pub mod import;
pub mod key;
pub mod limits;
pub mod memory;
mod pem;
mod period;
pub mod point_record;
pub mod scrypt_memory;
#[cfg(feature = "sealed")]
pub mod sealed;
#[cfg(not(feature = "sealed"))]
#[path = "no_sealed.rs"]
pub mod sealed;
pub mod service;
mod shield;
pub mod stack;
#[cfg(feature = "cluster")]
pub mod transfer;
pub mod unlock;

#[cfg(test)]
mod tests;

pub use self::address::{OnionAddress, OnionAddressError};
pub use self::credentials::{Credentials, NoCredentials, Window};
pub use self::error::{CredentialsError, KeyError, KeyFormatError};
pub use self::file_protection::FileProtection;
pub use self::format::KeyFormat;
pub use self::key::MasterKey;
pub use self::memory::Protection;
pub use self::period::{PeriodCredentials, PublicPeriod, SignError};
pub use self::service::{Ending, KeysKind, Locked, ServiceKeys};
