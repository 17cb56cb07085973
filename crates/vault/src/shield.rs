//! A key at rest in memory that root can read: encrypted under a large random key of the process,
//! as OpenSSH shields its keys.
//!
//! A side channel or a cold boot reads memory with errors, and one wrong bit of the large key
//! leaves the key closed. Against a reader of all memory this does nothing.

use std::sync::OnceLock;

use digest::{ExtendableOutput as _, Update as _};
use rand::TryRng as _;
use tor_llcrypto::d::Shake256;

use crate::memory::{Protection, SecretMemory, SecretSlice};
use crate::stack;

const PREKEY_BYTES: usize = 16 << 10;

/// `N` secret bytes at rest.
pub(crate) struct Shielded<const N: usize> {
    /// The bytes, encrypted if there is a nonce.
    memory: SecretMemory<N>,
    /// Makes the key stream one of its own; `None` in memory that no other process can read.
    nonce: Option<[u8; 16]>,
}

impl<const N: usize> Shielded<N> {
    /// Encrypt a secret in its place, where that is needed.
    pub(crate) fn new(mut memory: SecretMemory<N>) -> Shielded<N> {
        let nonce = (memory.protection() != Protection::Secret).then(rand::random);
        if let Some(nonce) = &nonce {
            let stream = key_stream::<N>(nonce);
            xor(memory.expose_mut(), stream.expose());
        }
        Shielded { memory, nonce }
    }

    pub(crate) fn protection(&self) -> Protection {
        self.memory.protection()
    }

    /// Use the secret. It is open for as long as `work` runs.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&SecretMemory<N>) -> T) -> T {
        let Some(nonce) = &self.nonce else { return work(&self.memory) };
        let mut open = key_stream(nonce);
        xor(open.expose_mut(), self.memory.expose());
        work(&open)
    }
}

/// SHAKE256 of the large key and a nonce.
fn key_stream<const N: usize>(nonce: &[u8; 16]) -> SecretMemory<N> {
    static PREKEY: OnceLock<SecretSlice> = OnceLock::new();
    let prekey = PREKEY.get_or_init(|| {
        let mut prekey = SecretSlice::zeroed(PREKEY_BYTES);
        let filled = rand::rngs::SysRng.try_fill_bytes(&mut prekey);
        filled.expect("the kernel's random numbers do not fail after boot");
        prekey
    });
    let mut stream = SecretMemory::zeroed();
    stack::wiped(|| {
        Shake256::default().chain(&prekey[..]).chain(nonce).finalize_xof_into(stream.expose_mut());
    });
    stream
}

/// Add `other` to `bytes`. No register or stack slot keeps the sum.
fn xor(bytes: &mut [u8], other: &[u8]) {
    stack::wiped(|| {
        bytes.iter_mut().zip(other).for_each(|(a, b)| *a ^= std::hint::black_box(*b));
    });
}

#[cfg(test)]
mod tests {
    use super::{Protection, SecretMemory, Shielded};

    #[test]
    fn a_key_rests_encrypted_in_memory_that_others_can_read() {
        let shielded = |best| {
            let mut secret = SecretMemory::<64>::at_most(best);
            secret.expose_mut().fill(7);
            Shielded::new(secret)
        };
        let all = [Protection::Plain, Protection::Locked, Protection::Secret].map(shielded);
        for one in &all {
            let is_plain = one.memory.expose().windows(8).any(|bytes| bytes == [7; 8]);
            assert_eq!(is_plain, one.protection() == Protection::Secret);
            assert_eq!(one.with(|open| *open.expose()), [7; 64]);
        }
        assert_ne!(all[0].memory.expose(), all[1].memory.expose(), "each has its own key stream");
    }
}
