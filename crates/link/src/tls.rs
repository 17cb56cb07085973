//! TLS for the links to relays. rustls does the handshake. With TLS 1.3, our own [`RecordLayer`]
//! then encrypts (seals) and decrypts (opens) the records in place. With TLS 1.2, rustls handles
//! the records too, and copies their data.

mod handshake;
pub(crate) mod keys;
mod opener;
mod record;
mod record_layer;
mod session;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use self::handshake::{client_config, connect};
pub(crate) use self::record::{Plaintext, SealedBytes};
pub(crate) use self::record_layer::RecordLayer;
pub(crate) use self::session::TlsSession;
