//! Computes the revision counters of a time period's descriptors. A counter is the time within the
//! period, encrypted with an order-preserving cipher (rend-spec-v3, section F.2, "Encrypted time in
//! period").
//!
//! The cipher's key, [`CounterKey`], is a digest of the blinded secret key and does not reveal it.
//! So a process without the master key may have the `CounterKey`. That process then computes the
//! same counters as C tor. The cipher is implemented here, because arti's implementation
//! (`AesOpeKey`) needs the blinded secret key itself, and cannot be built from the digest.

use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::Digest as _;
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::Sha3_256;
use zeroize::Zeroizing;

use crate::memory::SecretMemory;

/// Hashed before the blinded secret key. C tor includes the string's terminating zero byte.
const PREFIX: &[u8] = b"rev-counter-generation\0";

/// Hashed first when a proof-of-work seed is derived. It must not change, because a cluster's nodes
/// may run different releases and must derive the same seeds.
const SEED_PREFIX: &[u8] = b"rustbalance pow seed v1\0";

/// How many bytes of key stream are generated and summed at a time. Each second takes two bytes.
const CHUNK_BYTES: usize = 8192;

/// The key from which the revision counters of one time period are computed.
pub(crate) struct CounterKey(SecretMemory<32>);

impl CounterKey {
    /// Derive the key as C tor does. `blinded` is the expanded blinded secret key: its scalar, then
    /// its nonce prefix.
    pub(crate) fn derive(blinded: &[u8; 64]) -> CounterKey {
        let mut key = SecretMemory::<32>::zeroed();
        let digest = Sha3_256::new().chain_update(PREFIX).chain_update(blinded);
        digest.finalize_into(key.expose_mut().into());
        CounterKey(key)
    }

    pub(crate) fn copied_from(key: &[u8; 32]) -> CounterKey {
        CounterKey(SecretMemory::copied_from(key))
    }

    /// Returns the key's bytes, to be stored in a credentials file.
    pub(crate) fn expose(&self) -> &[u8; 32] {
        self.0.expose()
    }

    /// Derive the proof-of-work seed with this sequence number. A seed reveals nothing about the
    /// key or about other seeds.
    pub(crate) fn pow_seed(&self, number: u64) -> [u8; 32] {
        let digest = Sha3_256::new().chain_update(SEED_PREFIX).chain_update(self.0.expose());
        digest.chain_update(number.to_be_bytes()).finalize().into()
    }

    /// Returns the revision counter for the time `seconds` after the beginning of the period's run
    /// of the shared random protocol. The counter grows by at least 1 each second.
    pub(crate) fn at(&self, seconds: u32) -> u64 {
        // The counter is a sum with one step for each second. Each step adds 1 and a 16-bit word of
        // key stream. Second 0 has a step too; otherwise its counter would be 0 under every key.
        let steps = u64::from(seconds.saturating_add(1));
        let mut cipher = Aes256Ctr::new(self.0.expose().into(), &[0; 16].into());
        let mut stream = Zeroizing::new([0_u8; CHUNK_BYTES]);
        let mut counter = steps;
        let mut bytes_left = steps * 2;
        while bytes_left > 0 {
            let length = usize::try_from(bytes_left).unwrap_or(usize::MAX).min(CHUNK_BYTES);
            let chunk = &mut stream[..length];
            chunk.fill(0);
            cipher.apply_keystream(chunk);
            let words = chunk.as_chunks().0.iter().copied().map(u16::from_le_bytes);
            counter += words.map(u64::from).sum::<u64>();
            bytes_left -= length as u64;
        }
        counter
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use tor_hscrypto::ope::AesOpeKey;

    use super::CounterKey;

    /// Proves that our counters are arti's, for random secrets and times, and where chunks of key
    /// stream meet.
    #[test]
    fn counters_are_those_of_arti() {
        let mut rng = rand::rng();
        let check = |secret: &[u8; 64], seconds: u32| {
            let mut input = [0; 65];
            input[1..].copy_from_slice(secret);
            let theirs = AesOpeKey::from_secret(&input).encrypt(seconds.into());
            assert_eq!(CounterKey::derive(secret).at(seconds), theirs, "{secret:?} {seconds}");
        };
        for seconds in [0, 1, 2, 4094, 4095, 4096, 4097, 8190, 8191, 8192, 129_600] {
            check(&rng.random(), seconds);
        }
        for round in 0..10_000 {
            // Up to two shared random runs; mostly shorter ones: later counters take longer.
            let most = if round < 50 { 172_800 } else { 10_800 >> rng.random_range(0..13) };
            check(&rng.random(), rng.random_range(0..most));
        }
    }

    /// Vectors of C tor (src/test/test_crypto_ope.c): the input there is our seconds plus 1.
    #[test]
    fn counters_are_those_of_c_tor() {
        let key: [u8; 32] =
            crate::tests::hex("19e05891d55232c08c2cad91d612fdb9cbd6691949a0742434a76c80bc6992fe");
        let key = CounterKey::copied_from(&key);
        for (input, counter) in [
            (82_283, 2_695_743_564),
            (123_122, 4_036_781_069),
            (12_154, 402_067_100),
            (86_301, 2_828_270_975),
            (7110, 234_966_492),
            (122_148, 4_004_515_805),
            (57_720, 1_897_369_989),
        ] {
            assert_eq!(key.at(input - 1), counter);
        }
    }
}
