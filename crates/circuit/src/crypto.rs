//! Encrypts, decrypts and authenticates batches of relay cells for the circuit engine (tor-spec,
//! "Routing relay cells"; proposal 359).
//!
//! A circuit has one [`RelayLayer`] for each relay and one [`VirtualHop`] for the end-to-end layer
//! with the client. Both store only the plain keys: AES round keys and the powers of POLYVAL keys
//! are computed again for each batch, on the stack. Nothing here allocates, locks, or lets a branch
//! or a memory address depend on a key.

mod backend;
mod cgo;
mod keccak;
pub(crate) mod portable;
mod relay_layer;
mod sponge;
#[cfg(test)]
mod tests;
mod tor1;
mod uiv_keys;
mod virtual_hop;
#[cfg(target_arch = "x86_64")]
mod x86;

pub use backend::Backend;
pub use relay_layer::RelayLayer;
pub use virtual_hop::{Run, VirtualHop, open, seal};
pub(crate) use virtual_hop::{locate, seal_parts};

/// Identifies the cell that a SENDME acknowledges: the first 20 bytes of the hop's running digest
/// after that cell.
pub type Tag = [u8; 20];

/// A block of AES, and an element of POLYVAL's field.
type Block = [u8; BLOCK_BYTES];

/// Bytes of a [`Block`].
const BLOCK_BYTES: usize = 16;

/// Returns the `N` bytes at offset `at`.
#[inline(always)]
pub(crate) fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> &[u8; N] {
    bytes[at..].first_chunk().expect("offsets and lengths are constants that fit")
}
