//! Closes the circuit of a client that came through a listener (a socket on which another program,
//! such as C tor, brings clients). That program owns the circuit, so the proxy can only ask it to
//! close the circuit.

use std::sync::Arc;

use tokio::sync::oneshot;

/// A function that asks the owning process to close the circuit with the given number. The returned
/// receiver yields whether the circuit was open, or an error if the process does not answer.
pub type CloseCircuit = dyn Fn(u32) -> oneshot::Receiver<bool> + Send + Sync;

/// The function that closes a client's circuit, and the circuit's number; `None` if the circuit
/// cannot be closed.
pub(crate) struct ListenerCircuit(pub(crate) Option<(Arc<CloseCircuit>, u32)>);

impl ListenerCircuit {
    /// Asks the owning process to close the circuit, and does not wait for the answer.
    pub(crate) fn close(&self) {
        if let Some((close, serial)) = &self.0 {
            drop(close(*serial));
        }
    }
}
