//! An introduction point whose circuit runs on RustBalance's own (*native*) circuit engine instead
//! of arti. `point.rs` calls this module.
//!
//! A task reads the circuit's INTRODUCE2 messages in batches and passes them on without waiting, so
//! a flood of introductions does not stall the link that carries the circuit.

use std::sync::Arc;

use rustbalance_circuit::BuildError;
use rustbalance_runtime as runtime;
use tor_bytes::Reader;
use tor_cell::relaycell::msg::{Body as _, Introduce2};
use tor_hscrypto::ops::HsMacKey;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::NetDir;

use crate::circuits::CircuitError;
use crate::engine::point_paths::{PathSlot, PointPath};
use crate::engine::{CoreEngine, NO_GUARD, NativeCircuit, NativeError};
use crate::load::CircuitLaunchError;

/// A point's circuit. Dropping this closes the circuit, which ends the task that reads it.
pub(super) struct NativePoint {
    pub(super) circuit: Arc<NativeCircuit>,
    /// The relays before the point's relay. Empty for a circuit of one hop.
    pub(super) path: PointPath,
}

impl NativePoint {
    /// Build a circuit to `relay` through a guard. Its path is recorded in `slot`, so that the
    /// instance's other points prefer other vanguards.
    pub(super) async fn build(
        engine: &CoreEngine,
        netdir: &NetDir,
        relay: &OwnedCircTarget,
        slot: PathSlot<'_>,
    ) -> Result<NativePoint, CircuitError> {
        let built = engine.introduction_circuit_to(netdir, relay, slot).await;
        let (circuit, path) = built.map_err(circuit_error)?;
        Ok(NativePoint { circuit: circuit.into(), path })
    }

    /// Send ESTABLISH_INTRO, and wait for INTRO_ESTABLISHED. `encode` builds the message's body
    /// from the MAC key that binds it to this circuit. A new task then calls `on_introduce` with
    /// each INTRODUCE2.
    pub(super) async fn establish(
        &self,
        encode: impl FnOnce(HsMacKey<'_>) -> Result<Vec<u8>, CircuitError>,
        mut on_introduce: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<(), CircuitError> {
        let circuit = Arc::clone(&self.circuit);
        let binding = circuit.binding().ok_or(CircuitError::Closed("ESTABLISH_INTRO"))?;
        let request = encode(HsMacKey::from(&binding[..]))?;
        circuit.establish(&request).await.map_err(|_| CircuitError::Closed("INTRO_ESTABLISHED"))?;
        runtime::spawn(async move {
            while let Some(messages) = circuit.next_relay_messages().await {
                for data in messages {
                    // A malformed header ends the circuit, as it does in arti.
                    match Introduce2::decode_from_reader(&mut Reader::from_slice(&data)) {
                        Ok(message) => on_introduce(message),
                        Err(_) => return circuit.close(),
                    }
                }
            }
        });
        Ok(())
    }
}

/// Converts the error of a build to the error that the point's owner gets.
fn circuit_error(error: NativeError) -> CircuitError {
    tracing::debug!("no circuit to an introduction point: {error}");
    match error {
        // The circuit has failed in its stem, the hops before the point's relay. The caller must
        // not blame the point's relay. So report `Throttled`, the error for a build that
        // was never started.
        NativeError::Guard
        | NativeError::Stem(_)
        | NO_GUARD
        | NativeError::Build(BuildError::Closed) => CircuitLaunchError::Throttled.into(),
        _ => CircuitError::Closed("its last hop"),
    }
}

impl Drop for NativePoint {
    fn drop(&mut self) {
        self.circuit.close();
    }
}
