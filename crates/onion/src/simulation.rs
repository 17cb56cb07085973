//! Lets a test run a service without data cores, on a model of Tor's network. The test takes the
//! place of the point manager and of the rendezvous circuits. The store of the points, the instance
//! table, the dispatcher and the publisher are the real ones.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_types::clock;
use rustbalance_types::secret::SecretText;
use tor_linkspec::{CircTarget as _, OwnedCircTarget, RelayIds};
use tor_netdir::NetDir;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::intro_point::store::{KnownPoint, PointClaim, PointPlace};
use crate::intro_point::{PointKeys, authentication, describe};
pub use crate::probe::visit::{PointAccess, VisitOutcome, VisitedService};
pub use crate::publish::publisher::network_view::NetworkView;
pub use crate::publish::publisher::tor_access::TorAccess;
use crate::rendezvous::dispatch::Destination;
use crate::rendezvous_request::RendezvousRequest;
use crate::rendezvous_request::handshake::{ANSWER_BYTES, ClientHandshake, HOP_KEY_BYTES};
use crate::rendezvous_request::point::RendezvousPoint;
use crate::{Publisher, Service, limits};

/// A point's public authentication key, by which its relay knows it.
pub type PointKey = [u8; 32];

/// An introduction point of a service's first instance.
pub struct SimulatedPoint {
    claim: PointClaim,
    description: IntroPointDesc,
}

impl SimulatedPoint {
    /// Makes a point with new keys for `slot`.
    pub fn new(service: &Service, slot: u8, relay: &OwnedCircTarget) -> SimulatedPoint {
        let ends = clock::now() + Duration::from_secs(limits::POINT_LIFETIME_SECONDS_MIN);
        let place = PointPlace { instance: 0, slot: Some(slot), ends };
        let point = KnownPoint::new(PointKeys::generate(), RelayIds::from_relay_ids(relay), place);
        SimulatedPoint::at(service.table.point_store().add(point), relay)
    }

    /// Claims the point that an earlier process has stored for `slot`, or a lingering one.
    pub fn inherit(service: &Service, slot: Option<u8>, netdir: &NetDir) -> Option<SimulatedPoint> {
        let claim = service.table.point_store().claim(|place| place.slot == slot)?;
        let relay = OwnedCircTarget::from_circ_target(&netdir.by_ids(&claim.relay)?);
        Some(SimulatedPoint::at(claim, &relay))
    }

    fn at(claim: PointClaim, relay: &OwnedCircTarget) -> SimulatedPoint {
        let description = describe(relay, &claim.keys).expect("a relay has an address");
        SimulatedPoint { claim, description }
    }

    /// Returns the key by which the relay knows the point.
    pub fn key(&self) -> PointKey {
        *self.claim.keys.session_id().as_bytes()
    }

    /// Records whether the point has a circuit.
    pub fn set_open(&self, is_open: bool) {
        self.claim.is_open_in_simulation.store(is_open, Ordering::Relaxed);
    }

    /// Whether the point may be established in `slot`, or as a lingering one.
    pub fn is_wanted_in(&self, slot: Option<u8>) -> bool {
        self.claim.is_wanted_in(slot)
    }

    /// Whether the point was retired, and its grace period is over.
    pub fn has_ended(&self) -> bool {
        self.claim.keys.has_ended(clock::now())
    }

    /// Gives the point up for good.
    pub fn end(&self) {
        self.claim.end();
    }

    /// Takes the point out of its slot.
    pub fn linger(&self) {
        self.claim.linger_at(0);
    }
}

/// Reports the points that descriptors may list.
pub fn report_points(service: &Service, points: &[&SimulatedPoint]) {
    points.iter().for_each(|point| service.table.note_unpublished_point(&point.claim.keys));
    let descriptions = points.iter().map(|point| point.description.clone());
    service.table.set_points(&service.table.local_instances()[0], descriptions.collect());
}

/// Records that all points were down, so that one of them is replaced.
pub fn note_outage(service: &Service) {
    service.table.point_store().note_outage(0);
}

/// Returns the key of the point that a node has shared as `text`.
pub fn key_of_shared(text: &SecretText) -> Option<PointKey> {
    authentication::decode(text).map(|(key, _)| *key.verifying_key().as_bytes())
}

/// Queues a client that waits at `relay`, for this node or for another one.
pub fn introduce(service: &Service, cookie: [u8; 20], relay: &OwnedCircTarget) {
    let specifiers = relay.linkspecs().expect("a relay has an address");
    let request = RendezvousRequest {
        point: Box::new(RendezvousPoint { specifiers, ntor_key: *relay.ntor_onion_key() }),
        client: ClientHandshake::from_parts(&[0; HOP_KEY_BYTES], &[0; ANSWER_BYTES]),
        cookie: cookie.into(),
        congestion_control: true,
        effort: 0,
        received: clock::now(),
        tag_write: Default::default(),
    };
    service.dispatcher.place(0, request, Destination::ThisNode, true);
}

/// Returns the cookie of the next client that this node is to serve.
pub async fn next_client(service: &Service) -> [u8; 20] {
    service.table.local_instances()[0].rendezvous.recv().await.cookie.into()
}

/// As [`Publisher::run`], on the model.
pub async fn publish(publisher: Publisher, tor: Arc<dyn TorAccess>) {
    publisher.run_through(tor).await;
}
