//! The circuits that a program's test has chosen, in a process without Tor. The module
//! [`circuits`](crate::traffic::circuits) closes them and sets their verdicts as it does for real
//! ones.
//!
//! Only the test adds circuits, and a closed one stays listed, so that its ID is not used again.

use std::collections::BTreeMap;

use rustbalance_types::stream::CircuitId;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

/// One service's circuits, each with whether it is open.
#[derive(Debug, Default)]
pub(crate) struct TestCircuits(Mutex<BTreeMap<CircuitId, watch::Sender<bool>>>);

impl TestCircuits {
    /// Opens `circuit` if it is new. Returns a future that completes when the circuit is closed.
    pub(crate) fn enter(&self, circuit: CircuitId) -> impl Future<Output = ()> + Send + use<> {
        let mut circuits = self.0.lock();
        let mut is_open =
            circuits.entry(circuit).or_insert_with(|| watch::Sender::new(true)).subscribe();
        async move {
            // An error means that the service has ended, with all its circuits.
            let _ = is_open.wait_for(|is_open| !is_open).await;
        }
    }

    /// Closes `circuit`; returns whether it was open.
    pub(crate) fn close(&self, circuit: CircuitId) -> bool {
        self.0.lock().get(&circuit).is_some_and(|is_open| is_open.send_replace(false))
    }

    pub(crate) fn is_open(&self, circuit: CircuitId) -> bool {
        self.0.lock().get(&circuit).is_some_and(|is_open| *is_open.borrow())
    }
}
