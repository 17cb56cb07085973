//! Released methods that the program no longer calls. They are here because a method must be
//! defined in its type's crate.

use tor_cell::relaycell::hs::est_intro::DosParams;
use tor_cell::relaycell::msg::Introduce2;
use tor_linkspec::OwnedCircTarget;
use tor_llcrypto::pk::ed25519;

use crate::circuits::{CircuitError, PointCircuit, PointPaths};
use crate::stack::CircuitPool;
use crate::turns::Purpose;

impl CircuitPool {
    /// Establish an introduction point at `relay` under `session_id`, once the rate limit allows a
    /// circuit. `on_introduce` is called with each INTRODUCE2, on the circuit's core, and must not
    /// block. `dos` is sent to relays that support it.
    ///
    /// # Errors
    /// [`CircuitError`]; the circuit is closed then.
    pub async fn establish_point(
        &self,
        relay: &OwnedCircTarget,
        session_id: &ed25519::Keypair,
        dos: Option<DosParams>,
        on_introduce: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<PointCircuit, CircuitError> {
        self.establish_point_as(Purpose::Point, relay, session_id, dos, on_introduce).await
    }

    /// [`Self::establish_point`], rate-limited as `purpose`.
    ///
    /// # Errors
    /// [`CircuitError`]; the circuit is closed then.
    pub async fn establish_point_as(
        &self,
        purpose: Purpose,
        relay: &OwnedCircTarget,
        session_id: &ed25519::Keypair,
        dos: Option<DosParams>,
        on_introduce: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<PointCircuit, CircuitError> {
        let paths = PointPaths::default();
        let circuit = self.build_point_circuit(purpose, false, relay, paths.slot(None)).await?;
        circuit.establish(relay, session_id, dos, on_introduce).await
    }

    /// [`Self::establish_point_as`] in single onion mode.
    ///
    /// # Errors
    /// [`CircuitError`]; the circuit is closed then.
    #[doc(hidden)]
    pub async fn establish_direct_point(
        &self,
        purpose: Purpose,
        relay: &OwnedCircTarget,
        session_id: &ed25519::Keypair,
        dos: Option<DosParams>,
        on_introduce: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<PointCircuit, CircuitError> {
        let paths = PointPaths::default();
        let circuit = self.build_point_circuit(purpose, true, relay, paths.slot(None)).await?;
        circuit.establish(relay, session_id, dos, on_introduce).await
    }
}
