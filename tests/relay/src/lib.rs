//! A relay's side of a circuit, for `fuzz` and `bench/far-end`: the handshake, and the layer that
//! it yields. It takes the formats of cells and messages from the circuit engine, but no cipher.
//! `tests/oracle` must not use it, since that shares no code with us.

mod cgo;
mod layer;
mod ntor_v3;
mod tor1;

pub use self::cgo::Cgo;
pub use self::layer::{BEGIN_DIR, Layer, STREAM_DATA_BYTES_MAX, add_all};
pub use self::ntor_v3::{BASE_POINT, NtorV3, SENDME_CELLS};
pub use self::tor1::{PlainTor1, Tor1};
