//! Builds the circuit of an introduction point, sends ESTABLISH_INTRO on it, and receives its
//! INTRODUCE2 messages (rend-spec-v3, sections 3.1 and 3.2). `rustbalance_onion` calls this module.
//!
//! The circuit runs on RustBalance's own circuit engine ([`native`]) if the calling core has one,
//! and otherwise on [`arti`]. Each INTRODUCE2 is passed to a closure, which must not block.

mod arti;
pub(super) mod closing;
mod native;

use std::future::Future;
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_runtime as runtime;
use tor_cell::relaycell::hs::est_intro::{DosParams, EstablishIntroDetails};
use tor_cell::relaycell::msg::Introduce2;
use tor_circmgr::ServiceOnionServiceIntroTunnel;
use tor_hscrypto::ops::HsMacKey;
use tor_linkspec::{CircTarget as _, OwnedCircTarget, RelayIds};
use tor_llcrypto::pk::ed25519;
use tor_netdir::NetDir;

use self::native::NativePoint;
use super::{CircuitError, PathSlot};
use crate::limits;
use crate::load::CountedCircuit;
use crate::stack::CircuitPool;
use crate::turns::Purpose;

/// The circuit of an established introduction point. Dropping it closes the circuit.
pub struct PointCircuit(AnyPointCircuit);

/// A circuit to a relay that is not an introduction point yet. Dropping it closes the circuit.
pub struct BuiltPointCircuit(AnyPointCircuit);

/// A point's circuit, on either implementation. `_counted` makes an arti circuit count towards its
/// link's load until it is dropped.
enum AnyPointCircuit {
    Native(NativePoint),
    Arti { tunnel: ServiceOnionServiceIntroTunnel, _counted: CountedCircuit },
}

impl PointCircuit {
    /// Whether the circuit has closed.
    pub fn is_closed(&self) -> bool {
        match &self.0 {
            AnyPointCircuit::Native(point) => !point.circuit.is_open(),
            AnyPointCircuit::Arti { tunnel, .. } => tunnel.is_closed(),
        }
    }

    /// Record the circuit's relays in `slot`, so that the instance's other points prefer other
    /// vanguards. Called after a reload, when the reconfigured service takes the point over.
    pub fn record_path(&self, slot: PathSlot<'_>) {
        if let AnyPointCircuit::Native(point) = &self.0 {
            slot.record(&point.path);
        }
    }

    /// Wait until the circuit has closed.
    pub fn wait_for_close(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        match &self.0 {
            AnyPointCircuit::Native(point) => point.circuit.closed().map(drop).left_future(),
            AnyPointCircuit::Arti { tunnel, .. } => tunnel.wait_for_close().right_future(),
        }
    }
}

impl BuiltPointCircuit {
    /// Make `relay`, the circuit's last hop, an introduction point. `session_id` is the point's
    /// authentication key. `on_introduce` is called with each INTRODUCE2. The rate limits in `dos`
    /// are sent only if `relay` supports that extension.
    ///
    /// # Errors
    /// [`CircuitError`]; the circuit is closed then.
    pub async fn establish(
        self,
        relay: &OwnedCircTarget,
        session_id: &ed25519::Keypair,
        dos: Option<DosParams>,
        on_introduce: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<PointCircuit, CircuitError> {
        let mut details = EstablishIntroDetails::new(session_id.verifying_key().into());
        if let Some(dos) = dos
            && relay.protovers().supports_named_subver(tor_protover::named::HSINTRO_RATELIM)
        {
            details.set_extension_dos(dos);
        }
        let encode = |binding: HsMacKey<'_>| encode_request(details, session_id, binding);
        let established = async {
            match &self.0 {
                AnyPointCircuit::Native(point) => point.establish(encode, on_introduce).await,
                AnyPointCircuit::Arti { tunnel, .. } => {
                    arti::establish(tunnel.as_ref(), encode, on_introduce).await
                }
            }
        };
        let time_limit = Duration::from_millis(limits::POINT_ESTABLISH_MS_MAX);
        let established = runtime::timeout(time_limit, established).await;
        established.map_err(|_| CircuitError::NoAnswer("INTRO_ESTABLISHED"))??;
        Ok(PointCircuit(self.0))
    }
}

/// Returns the body of ESTABLISH_INTRO for the circuit with the MAC key `binding`.
fn encode_request(
    details: EstablishIntroDetails,
    session_id: &ed25519::Keypair,
    binding: HsMacKey<'_>,
) -> Result<Vec<u8>, CircuitError> {
    details.sign_and_encode(session_id, binding).map_err(|error| CircuitError::Encode {
        message: "ESTABLISH_INTRO",
        problem: error.to_string(),
    })
}

impl CircuitPool {
    /// Build a circuit to `relay` for an introduction point.
    ///
    /// While new circuits are rate-limited, `purpose` sets this one's priority. With `is_direct`
    /// (single onion mode) the circuit has one hop, or three if the one-hop build fails. `slot` is
    /// the point's entry in the list of its instance's paths, which spreads the points over
    /// different vanguards.
    ///
    /// # Errors
    /// [`CircuitError`].
    pub async fn build_point_circuit(
        &self,
        purpose: Purpose,
        is_direct: bool,
        relay: &OwnedCircTarget,
        slot: PathSlot<'_>,
    ) -> Result<BuiltPointCircuit, CircuitError> {
        let netdir = self.netdir()?;
        if is_direct {
            let time_limit = Duration::from_millis(limits::DIRECT_POINT_MS_MAX);
            let direct =
                runtime::timeout(time_limit, Box::pin(self.one_hop_to_point(&netdir, relay)));
            if let Ok(Some(circuit)) = direct.await {
                return Ok(BuiltPointCircuit(circuit));
            }
        }
        // Wait until the rate limit allows a new circuit.
        self.turn(purpose).await?;
        let time_limit = Duration::from_millis(limits::POINT_BUILD_MS_MAX);
        let circuit = Box::pin(self.circuit_to_point(&netdir, relay, slot));
        let circuit = runtime::timeout(time_limit, circuit).await;
        circuit.map_err(|_| CircuitError::NoAnswer("circuit"))?.map(BuiltPointCircuit)
    }

    /// Waits until the point with this `circuit` to `relay` should get a circuit on another path.
    /// Never returns for a circuit of arti's.
    pub async fn wait_for_better_path(
        &self,
        circuit: &PointCircuit,
        relay: &OwnedCircTarget,
        slot: PathSlot<'_>,
    ) {
        let (AnyPointCircuit::Native(point), Some(planner)) = (&circuit.0, &self.planner) else {
            return std::future::pending().await;
        };
        planner.wait_for_better_path(&point.path, &RelayIds::from_relay_ids(relay), slot).await;
    }

    /// Build a circuit to `relay` through a guard.
    async fn circuit_to_point(
        &self,
        netdir: &NetDir,
        relay: &OwnedCircTarget,
        slot: PathSlot<'_>,
    ) -> Result<AnyPointCircuit, CircuitError> {
        if let Some(engine) = &self.engine {
            let built = NativePoint::build(engine, netdir, relay, slot).await;
            return built.map(AnyPointCircuit::Native);
        }
        let tunnel = self.circuits().get_or_launch_svc_intro(netdir, relay.clone());
        Ok(self.wrap_tunnel(self.build(Box::pin(tunnel)).await?))
    }

    /// Build a circuit with `relay` as its only hop, and keep it open while it is idle. Returns
    /// `None` if that fails.
    async fn one_hop_to_point(
        &self,
        netdir: &NetDir,
        relay: &OwnedCircTarget,
    ) -> Option<AnyPointCircuit> {
        let links = self.planner.as_ref()?.paths.direct.as_ref()?;
        let Some(engine) = &self.engine else {
            let tunnel = links.one_hop_tunnel(netdir, &netdir.by_ids(relay)?).await?;
            return Some(self.wrap_tunnel(tunnel.into()));
        };
        let mut circuit = engine.direct_circuit_to(netdir, relay).await?.ok()?;
        circuit.counted = Some(self.load.count_open_on(circuit.channel()));
        links.keep_alive(netdir, circuit.channel(), circuit.closed().map(drop))?;
        Some(AnyPointCircuit::Native(NativePoint { circuit: circuit.into(), path: [].into() }))
    }

    /// Wrap a circuit that arti has built, and count it as open.
    fn wrap_tunnel(&self, tunnel: ServiceOnionServiceIntroTunnel) -> AnyPointCircuit {
        AnyPointCircuit::Arti { _counted: self.count_open(&tunnel.unique_id()), tunnel }
    }
}
