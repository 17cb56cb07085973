//! Encodes the part of an introduction point that a node shares with its cluster: the
//! authentication key and the relay. With these, another node can close the point. The point's seed
//! is never encoded, so the other node can decrypt no INTRODUCE2.

use std::time::Instant;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustbalance_tor::circuits::ClosingCircuit;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::secret::SecretText;
use tor_linkspec::{HasRelayIds as _, OwnedCircTarget, RelayIds};
use tor_llcrypto::pk::ed25519::{Ed25519Identity, Keypair};
use tor_netdir::Timeliness;
use zeroize::Zeroizing;

use super::PointKeys;
use crate::descriptor::short_point_id;

/// The data that another node needs to close a point.
#[derive(Debug)]
pub struct PointAuthentication {
    /// The first four bytes of the public authentication key.
    pub id: u32,
    /// The secret authentication key and the relay's Ed25519 identity, in Base64.
    pub text: SecretText,
    /// The time from which no descriptor lists the point.
    pub expires: Instant,
}

impl PointAuthentication {
    /// Returns `None` if the relay lacks an Ed25519 identity.
    pub(super) fn new(keys: &PointKeys, relay: &RelayIds, expires: Instant) -> Option<Self> {
        let key = Zeroizing::new(keys.session_id.to_bytes());
        let bytes = Zeroizing::new([&key[..], relay.ed_identity()?.as_bytes()].concat());
        let text = SecretText::new(STANDARD.encode(&*bytes));
        Some(PointAuthentication { id: short_point_id(&keys.session_id()), text, expires })
    }
}

/// The circuit to which this node has moved another node's point. Dropping it closes the point.
pub trait HeldPoint: Send + Sync {
    /// Whether the relay has closed the circuit, as it does when the owner takes the point back.
    fn is_closed(&self) -> bool;
}

/// Establishes other nodes' points.
#[async_trait]
pub trait EstablishShared: Send + Sync {
    /// Moves the point with this [`PointAuthentication::text`] to a new circuit. Has no timeout.
    ///
    /// Returns `None` after a failure, for a relay that the consensus does not list, and if
    /// `is_wanted` returns `false` when the circuit has been built.
    async fn establish_shared(
        &self,
        text: &SecretText,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> Option<Box<dyn HeldPoint>>;
}

impl HeldPoint for ClosingCircuit {
    fn is_closed(&self) -> bool {
        ClosingCircuit::is_closed(self)
    }
}

#[async_trait]
impl EstablishShared for CircuitPool {
    async fn establish_shared(
        &self,
        text: &SecretText,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> Option<Box<dyn HeldPoint>> {
        let (session_id, relay) = decode(text)?;
        let netdir = self.directory().netdir(Timeliness::Timely).ok()?;
        let relay = OwnedCircTarget::from_circ_target(&netdir.by_id(&relay)?);
        drop(netdir);
        let log =
            |error| tracing::debug!("cannot close another node's introduction point: {error}");
        let circuit = self.build_closing_circuit(relay).await.map_err(log).ok()?;
        if !is_wanted() {
            return None;
        }
        circuit.establish(&session_id).await.map_err(log).ok()?;
        Some(Box::new(circuit))
    }
}

pub(crate) fn decode(text: &SecretText) -> Option<(Keypair, Ed25519Identity)> {
    let bytes = Zeroizing::new(STANDARD.decode(text.expose()).ok()?);
    let (key, relay) = bytes.split_first_chunk()?;
    Some((Keypair::from_bytes(key), Ed25519Identity::from_bytes(relay)?))
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::*;

    #[test]
    fn the_text_has_the_authentication_key_and_the_relay_and_no_room_for_the_seed() {
        let keys = PointKeys::generate();
        let relay = RelayIds::builder().ed_identity([7; 32].into()).build().expect("it has an ID");
        let shared = PointAuthentication::new(&keys, &relay, clock::now()).expect("it has an ID");
        let (key, identity) = decode(&shared.text).expect("the text is valid");
        assert_eq!(key.verifying_key().as_bytes(), keys.session_id().as_bytes());
        assert_ne!(&key.to_bytes(), keys.seed.expose());
        assert_eq!(identity.as_bytes(), [7; 32]);
        for text in ["?".to_owned(), STANDARD.encode([1; 63]), STANDARD.encode([1; 65])] {
            assert!(decode(&SecretText::new(text)).is_none());
        }
    }
}
