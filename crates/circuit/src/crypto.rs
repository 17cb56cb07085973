//! Encrypts, decrypts and authenticates batches of relay cells for the circuit engine (tor-spec,
//! "Routing relay cells"; proposal 359).
//!
//! A circuit has one [`RelayLayer`] for each relay and one [`VirtualHop`] for the end-to-end layer
//! with the client. Both store only the plain keys: AES round keys and the powers of POLYVAL keys
//! are computed again for each batch, on the stack. Nothing here locks, or lets a branch or a
//! memory address depend on a key.
//!
//! The handshakes use the vector code too, to compute several X25519 agreements or hashes at once.

/// Runs the body for each value, in a copy of its own. The compiler does not unroll such loops by
/// itself, and an array stays in registers only if its indices are constants.
macro_rules! unrolled {
    ($index:ident in [$($value:literal)+] $body:block) => {
        $({
            let $index: usize = $value;
            $body
        })+
    };
}

mod backend;
mod cgo;
mod hashes;
mod keccak;
pub(crate) mod portable;
mod relay_layer;
mod self_check;
mod sponge;
#[cfg(test)]
mod tests;
mod tor1;
mod uiv_keys;
mod virtual_hop;
#[cfg(target_arch = "x86_64")]
mod x86;

use subtle::{Choice, ConstantTimeEq as _};

pub use backend::CipherBackend;
pub(crate) use hashes::{HashBatch, HashFunction};
pub use relay_layer::RelayLayer;
pub use self_check::BackendMismatch;
pub use virtual_hop::{Run, VirtualHop, open, seal};
pub(crate) use virtual_hop::{locate, seal_parts};

/// Identifies the cell that a SENDME acknowledges: the first 20 bytes of the hop's running digest
/// after that cell.
pub type Tag = [u8; 20];

/// The input of an X25519 agreement.
#[derive(Clone, Copy)]
pub(crate) struct KeyPair<'a> {
    /// Our private key.
    pub(crate) secret: &'a [u8; 32],
    /// The other side's public key.
    pub(crate) public: &'a [u8; 32],
}

/// A block of AES, and an element of POLYVAL's field.
type Block = [u8; BLOCK_BYTES];

/// Bytes of a [`Block`].
const BLOCK_BYTES: usize = 16;

/// Returns the `N` bytes at offset `at`.
#[inline(always)]
pub(crate) fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> &[u8; N] {
    bytes[at..].first_chunk().expect("offsets and lengths are constants that fit")
}

/// Compares two secrets in constant time.
pub(crate) fn are_equal(a: &[u8; 32], b: &[u8; 32]) -> Choice {
    a.iter().zip(b).fold(0, |bits, (a, b)| bits | (a ^ b)).ct_eq(&0)
}
