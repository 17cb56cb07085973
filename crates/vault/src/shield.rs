//! Keeps the master key encrypted in memory while it is not in use, as OpenSSH shields its keys.
//! The encryption key is derived from the *prekey*, 16 KiB of random bytes for the whole process.
//! Memory from memfd_secret(2) needs no shield, because even root cannot read it.
//!
//! A side-channel or cold-boot attack reads memory with errors, and one wrong bit of the prekey
//! makes decryption impossible. The shield does not stop an attacker who reads all memory exactly.

use std::collections::BTreeMap;

use digest::{ExtendableOutput as _, Update as _};
use rand::TryRng as _;
use rustbalance_types::sync::Mutex;
use tor_llcrypto::d::Shake256;

use crate::memory::{Protection, SecretMemory, SecretSlice};
use crate::stack;

const PREKEY_BYTES: usize = 16 << 10;

/// `N` secret bytes that are shielded while they are not in use.
pub(crate) struct Shielded<const N: usize> {
    /// The bytes, encrypted if there is a nonce.
    memory: SecretMemory<N>,
    /// Gives this secret its own key stream. `None` if the secret is not encrypted, because no
    /// other process can read `memory`.
    nonce: Option<[u8; 16]>,
}

impl<const N: usize> Shielded<N> {
    /// Encrypt the secret in place, unless no other process can read `memory`.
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

    /// Call `work` with the plain secret. A decrypted copy exists only while `work` runs.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&SecretMemory<N>) -> T) -> T {
        let Some(nonce) = &self.nonce else { return work(&self.memory) };
        let mut plain = key_stream(nonce);
        xor(plain.expose_mut(), self.memory.expose());
        work(&plain)
    }
}

/// Returns `N` bytes of SHAKE256 over the prekey and `nonce`.
fn key_stream<const N: usize>(nonce: &[u8; 16]) -> SecretMemory<N> {
    let prekey = prekey(std::process::id());
    let mut stream = SecretMemory::zeroed();
    stack::wiped(|| {
        Shake256::default().chain(prekey).chain(nonce).finalize_xof_into(stream.expose_mut());
    });
    stream
}

/// Returns the prekey of a process. A forked child lacks the pages of its parent's prekey, and so
/// gets one of its own.
fn prekey(process_id: u32) -> &'static [u8] {
    static PREKEYS: Mutex<BTreeMap<u32, &SecretSlice>> = Mutex::new(BTreeMap::new());
    let mut prekeys = PREKEYS.lock();
    let prekey: &'static SecretSlice = prekeys.entry(process_id).or_insert_with(|| {
        let mut prekey = SecretSlice::zeroed(PREKEY_BYTES);
        let filled = rand::rngs::SysRng.try_fill_bytes(&mut prekey);
        filled.expect("the kernel's random numbers do not fail after boot");
        Box::leak(Box::new(prekey))
    });
    prekey
}

/// XOR `other` into `bytes`, without leaving the result in a register or on the stack.
fn xor(bytes: &mut [u8], other: &[u8]) {
    stack::wiped(|| {
        bytes.iter_mut().zip(other).for_each(|(a, b)| *a ^= std::hint::black_box(*b));
    });
}

#[cfg(test)]
mod tests {
    use super::{Protection, SecretMemory, Shielded, prekey};

    #[test]
    fn a_process_keeps_its_prekey_and_a_child_gets_another() {
        let parent = prekey(std::process::id());
        assert_ne!(prekey(u32::MAX), parent);
        assert!(std::ptr::eq(prekey(std::process::id()), parent));
    }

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
