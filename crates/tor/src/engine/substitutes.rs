//! Chooses a substitute for a vanguard that has lost the flag Fast or Stable (vanguards-spec). The
//! circuit engine's path selection calls this module.
//!
//! arti keeps such a vanguard in its set until the vanguard expires, but builds no circuit through
//! it. In effect the set shrinks, and the remaining vanguards carry more circuits. Our engine
//! instead uses a substitute for as long as the flag is missing.
//!
//! The choice is weighted by bandwidth, but deterministic (highest-random-weight hashing): it
//! depends on a hash of each relay's identity and of the vanguard's expiry time, which is secret.
//! So the next process chooses the same relay without any stored state, unless the
//! weights have changed much. The substitute expires with its vanguard.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use digest::Digest as _;
use rustbalance_link::trusted_time::guard_time;
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::ed25519::Ed25519Identity;

/// The substitutes chosen so far. The key is the expiry time of the replaced vanguard, which
/// identifies that vanguard.
#[derive(Default)]
pub(super) struct Substitutes(BTreeMap<SystemTime, Ed25519Identity>);

impl Substitutes {
    /// Returns the substitute of the vanguard that expires at `expires`. The previous substitute is
    /// kept as long as `is_suitable` accepts it. Otherwise a new one is chosen from `candidates`,
    /// which are pairs of weight and relay.
    pub(super) fn choose(
        &mut self,
        expires: SystemTime,
        candidates: impl Iterator<Item = (f64, Ed25519Identity)>,
        is_suitable: impl Fn(&Ed25519Identity) -> bool,
    ) -> Option<Ed25519Identity> {
        if let Some(previous) = self.0.get(&expires).filter(|previous| is_suitable(previous)) {
            return Some(*previous);
        }
        let ranked = candidates.map(|(weight, relay)| (rank(expires, &relay) / weight, relay));
        let ranked = ranked.filter(|(_, relay)| is_suitable(relay));
        let (_, chosen) = ranked.min_by(|left, right| left.0.total_cmp(&right.0))?;
        let now = guard_time();
        self.0.retain(|expires, _| *expires > now);
        self.0.insert(expires, chosen);
        Some(chosen)
    }
}

/// Returns a pseudo-random, exponentially distributed number that depends only on the vanguard's
/// expiry time and the relay. The relay with the lowest ratio of this number to its weight wins.
fn rank(expires: SystemTime, relay: &Ed25519Identity) -> f64 {
    let secret = expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_be_bytes();
    let hash = Sha3_256::new().chain_update(b"vanguard substitute").chain_update(secret);
    let hash: [u8; 32] = hash.chain_update(relay.as_bytes()).finalize().into();
    let drawn = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    -((f64::from(drawn) + 0.5) / 2_f64.powi(32)).ln()
}
