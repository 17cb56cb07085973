//! TLS for the links to relays. The system's OpenSSL does the handshake, with C tor's settings.
//! With TLS 1.3, our own [`RecordLayer`] then encrypts (seals) and decrypts (opens) the records in
//! place. With TLS 1.2, OpenSSL handles the records too, and copies their data. Either way the
//! records have C tor's lengths.

mod client;
mod handshake;
pub(crate) mod keys;
mod lengths;
mod memory;
mod opener;
mod record;
mod record_layer;
mod session;
#[cfg(test)]
pub(crate) mod tests;

pub use self::client::check_tls;
pub(crate) use self::handshake::connect;
pub(crate) use self::lengths::sealed_bytes_max;
pub(crate) use self::record::{Plaintext, RecordError, SealedBytes};
pub(crate) use self::record_layer::RecordLayer;
pub(crate) use self::session::TlsSession;
