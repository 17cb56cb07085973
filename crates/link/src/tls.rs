//! The TLS of a link. rustls does the handshake. The records of TLS 1.3 are then sealed and opened
//! in place by the [`RecordLayer`]; those of TLS 1.2 stay with rustls, which copies them.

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
pub use self::record_layer::RecordLayer;
pub(crate) use self::session::TlsSession;
