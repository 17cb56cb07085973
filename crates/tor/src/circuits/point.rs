//! The circuit of an introduction point: sends ESTABLISH_INTRO, and receives INTRODUCE2 messages.
//!
//! The circuit runs on the core's engine ([`native`]), or on [`arti`] if the core has no engine.
//! Each INTRODUCE2 is passed to a closure, which must not block. See rend-spec-v3, sections 3.1 and
//! 3.2.

mod arti;
mod native;

use std::future::Future;
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_runtime as runtime;
use tor_cell::relaycell::hs::est_intro::{DosParams, EstablishIntroDetails};
use tor_cell::relaycell::msg::Introduce2;
use tor_circmgr::ServiceOnionServiceIntroTunnel;
use tor_hscrypto::ops::HsMacKey;
use tor_linkspec::{CircTarget as _, OwnedCircTarget};
use tor_llcrypto::pk::ed25519;
use tor_netdir::NetDir;

use self::native::NativePoint;
use super::{CircuitError, PathSlot};
use crate::limits;
use crate::load::CountedCircuit;
use crate::stack::CircuitPool;
use crate::turns::Purpose;

/// The circuit of an established introduction point. Dropping it closes the circuit.
pub struct PointCircuit(PointCarrier);

/// A circuit to a relay that is not an introduction point yet. Dropping it closes the circuit.
pub struct BuiltPointCircuit(PointCarrier);

enum PointCarrier {
    Native(NativePoint),
    Arti { tunnel: ServiceOnionServiceIntroTunnel, _open: CountedCircuit },
}

impl PointCircuit {
    /// Whether the circuit has closed.
    pub fn is_closed(&self) -> bool {
        match &self.0 {
            PointCarrier::Native(point) => !point.circuit.is_open(),
            PointCarrier::Arti { tunnel, .. } => tunnel.is_closed(),
        }
    }

    /// Record the circuit's path in `slot`. Called after a reload, when the new form of the service
    /// takes the point over.
    #[doc(hidden)]
    pub fn record_path(&self, slot: PathSlot<'_>) {
        if let PointCarrier::Native(point) = &self.0 {
            slot.record(&point.path);
        }
    }

    /// Wait until the circuit has closed.
    pub fn wait_for_close(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        match &self.0 {
            PointCarrier::Native(point) => point.circuit.closed().map(drop).left_future(),
            PointCarrier::Arti { tunnel, .. } => tunnel.wait_for_close().right_future(),
        }
    }
}

impl BuiltPointCircuit {
    /// Make the last hop of the circuit an introduction point. `on_introduce` is called with each
    /// INTRODUCE2. `dos` is sent only if `relay` supports it.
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
        let encode = |binding: HsMacKey<'_>| {
            details.sign_and_encode(session_id, binding).map_err(|error| CircuitError::Encode {
                message: "ESTABLISH_INTRO",
                problem: error.to_string(),
            })
        };
        let established = async {
            match &self.0 {
                PointCarrier::Native(point) => point.establish(encode, on_introduce).await,
                PointCarrier::Arti { tunnel, .. } => {
                    arti::establish(tunnel, encode, on_introduce).await
                }
            }
        };
        let wait = Duration::from_millis(limits::POINT_ESTABLISH_MS_MAX);
        let established = runtime::timeout(wait, established).await;
        established.map_err(|_| CircuitError::NoAnswer("INTRO_ESTABLISHED"))??;
        Ok(PointCircuit(self.0))
    }
}

impl CircuitPool {
    /// Build a circuit to `relay` for an introduction point, rate-limited as `purpose`. With
    /// `is_direct` (single onion mode) the circuit has one hop, or three if the one-hop build
    /// fails.
    ///
    /// # Errors
    /// [`CircuitError`].
    #[doc(hidden)]
    pub async fn build_point_circuit(
        &self,
        purpose: Purpose,
        is_direct: bool,
        relay: &OwnedCircTarget,
        slot: PathSlot<'_>,
    ) -> Result<BuiltPointCircuit, CircuitError> {
        let netdir = self.netdir()?;
        if is_direct {
            let wait = Duration::from_millis(limits::DIRECT_POINT_MS_MAX);
            let direct = runtime::timeout(wait, Box::pin(self.one_hop_to_point(&netdir, relay)));
            if let Ok(Some(circuit)) = direct.await {
                return Ok(BuiltPointCircuit(circuit));
            }
        }
        self.turn(purpose).await?;
        let wait = Duration::from_millis(limits::POINT_BUILD_MS_MAX);
        let circuit = Box::pin(self.circuit_to_point(&netdir, relay, slot));
        let circuit = runtime::timeout(wait, circuit).await;
        circuit.map_err(|_| CircuitError::NoAnswer("circuit"))?.map(BuiltPointCircuit)
    }

    async fn circuit_to_point(
        &self,
        netdir: &NetDir,
        relay: &OwnedCircTarget,
        slot: PathSlot<'_>,
    ) -> Result<PointCarrier, CircuitError> {
        if let Some(engine) = &self.engine {
            return NativePoint::build(engine, netdir, relay, slot).await.map(PointCarrier::Native);
        }
        let tunnel = self.circuits().get_or_launch_svc_intro(netdir, relay.clone());
        Ok(self.on_arti(self.build(Box::pin(tunnel)).await?))
    }

    async fn one_hop_to_point(
        &self,
        netdir: &NetDir,
        relay: &OwnedCircTarget,
    ) -> Option<PointCarrier> {
        let links = self.direct.as_ref()?;
        let Some(engine) = &self.engine else {
            return Some(self.on_arti(links.tunnel(netdir, &netdir.by_ids(relay)?).await?.into()));
        };
        let mut circuit = engine.direct_circuit_to(netdir, relay).await?.ok()?;
        circuit.counted = Some(self.load.open_on(circuit.channel()));
        links.keep_alive(netdir, circuit.channel(), circuit.closed().map(drop))?;
        Some(PointCarrier::Native(NativePoint { circuit: circuit.into(), path: [].into() }))
    }

    fn on_arti(&self, tunnel: ServiceOnionServiceIntroTunnel) -> PointCarrier {
        PointCarrier::Arti { _open: self.count_open(&tunnel.unique_id()), tunnel }
    }
}
