//! Substitutes for vanguards that have lost the flag Fast or Stable (vanguards-spec).
//!
//! arti keeps such a vanguard in its set until it expires, and builds no circuit over it: the set
//! shrinks, and the others get its circuits. The engine uses a substitute for as long as the flag
//! is missing.
//!
//! A substitute is chosen by weight, from a hash of each relay's identity and the vanguard's secret
//! expiry time (highest-random-weight hashing). So after a restart or an upgrade the same relay is
//! chosen without any stored state, unless the weights have changed much. The substitute expires
//! with its vanguard.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use digest::Digest as _;
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::ed25519::Ed25519Identity;

/// The substitute of each vanguard that has had one, by the vanguard's expiry.
#[derive(Default)]
pub(super) struct Substitutes(BTreeMap<SystemTime, Ed25519Identity>);

impl Substitutes {
    /// Returns the substitute of the vanguard that expires at `expires`: the previous substitute
    /// while `is_suitable` accepts it, else one of the weighted `candidates`.
    pub(super) fn choose(
        &mut self,
        expires: SystemTime,
        candidates: impl Iterator<Item = (f64, Ed25519Identity)>,
        is_suitable: impl Fn(&Ed25519Identity) -> bool,
    ) -> Option<Ed25519Identity> {
        if let Some(last) = self.0.get(&expires).filter(|last| is_suitable(last)) {
            return Some(*last);
        }
        let ranked = candidates.map(|(weight, relay)| (rank(expires, &relay) / weight, relay));
        let ranked = ranked.filter(|(_, relay)| is_suitable(relay));
        let (_, first) = ranked.min_by(|left, right| left.0.total_cmp(&right.0))?;
        let now = SystemTime::now();
        self.0.retain(|expires, _| *expires > now);
        self.0.insert(expires, first);
        Some(first)
    }
}

/// Returns an exponentially distributed number for a vanguard and a relay.
fn rank(expires: SystemTime, relay: &Ed25519Identity) -> f64 {
    let secret = expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_be_bytes();
    let hash = Sha3_256::new().chain_update(b"vanguard substitute").chain_update(secret);
    let hash: [u8; 32] = hash.chain_update(relay.as_bytes()).finalize().into();
    let drawn = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    -((f64::from(drawn) + 0.5) / 2_f64.powi(32)).ln()
}
