//! Builds the circuit with which a node of a cluster closes an introduction point of another node.
//! `rustbalance_onion` calls this module.
//!
//! A relay gives a point to the newest circuit that proves the point's authentication key. Once
//! that circuit has closed, the relay refuses introductions. The circuit discards each INTRODUCE2.

use tor_cell::relaycell::hs::est_intro::EstablishIntroDetails;
use tor_linkspec::OwnedCircTarget;
use tor_llcrypto::pk::ed25519;
use tor_proto::ClientTunnel;

use super::{arti, encode_request};
use crate::circuits::{CircuitError, DirCircuit};
use crate::load::CountedCircuit;
use crate::stack::CircuitPool;
use crate::turns::Purpose;

/// A circuit to the relay of another node's point. Dropping it closes the circuit.
pub struct ClosingCircuit {
    tunnel: AnyTunnel,
    _counted: CountedCircuit,
}

type AnyTunnel = Box<dyn AsRef<ClientTunnel> + Send + Sync>;

impl CircuitPool {
    /// Builds a circuit to `relay`, without a timeout. Another node has named the relay, so the
    /// circuit has a middle hop behind the vanguards, as for a download from an HSDir.
    ///
    /// # Errors
    /// [`CircuitError`].
    pub async fn build_closing_circuit(
        &self,
        relay: OwnedCircTarget,
    ) -> Result<ClosingCircuit, CircuitError> {
        // Clients wait for this circuit as they wait for an upload.
        self.turn(Purpose::Upload).await?;
        let tunnel: AnyTunnel = if let Some(planner) = &self.planner {
            Box::new(Box::pin(self.planned_tunnel(planner, &relay, DirCircuit::Client)).await?)
        } else {
            let netdir = self.netdir()?;
            let tunnel = self.circuits().get_or_launch_client_intro(&netdir, relay);
            Box::new(self.build(Box::pin(tunnel)).await?)
        };
        Ok(ClosingCircuit { _counted: self.count_open(&(*tunnel).as_ref().unique_id()), tunnel })
    }
}

impl ClosingCircuit {
    /// Moves the point with the authentication key `session_id` to this circuit, without a timeout.
    ///
    /// # Errors
    /// [`CircuitError`].
    pub async fn establish(&self, session_id: &ed25519::Keypair) -> Result<(), CircuitError> {
        let details = EstablishIntroDetails::new(session_id.verifying_key().into());
        let tunnel = (*self.tunnel).as_ref();
        arti::establish(tunnel, |binding| encode_request(details, session_id, binding), drop).await
    }

    /// Whether the circuit has closed. The relay closes it when the owner takes the point back.
    pub fn is_closed(&self) -> bool {
        (*self.tunnel).as_ref().is_closed()
    }
}
