//! Methods that earlier releases of the library made public, and that RustBalance itself no longer
//! calls. The other such names are in the top crate's `compat` module; these are here because Rust
//! requires a method to be defined in the crate of its type.

use tor_cell::relaycell::hs::est_intro::DosParams;
use tor_cell::relaycell::msg::Introduce2;
use tor_linkspec::OwnedCircTarget;
use tor_llcrypto::pk::ed25519;

use crate::circuits::{CircuitError, PointCircuit, PointPaths};
use crate::stack::CircuitPool;
use crate::turns::Purpose;

impl CircuitPool {
    /// Wait until the rate limit allows a new circuit, build one to `relay`, and establish an
    /// introduction point there. `session_id` is the point's authentication key. `on_introduce` is
    /// called with each INTRODUCE2, on the circuit's core, and must not block. The rate limits in
    /// `dos` are sent only if `relay` supports that extension.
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

    /// Like [`Self::establish_point`], but `purpose` sets the circuit's priority while new circuits
    /// are rate-limited.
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

    /// Like [`Self::establish_point_as`], but tries a circuit of one hop first (single onion mode).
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
