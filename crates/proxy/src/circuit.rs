//! The circuit of a client that came through a listener. Another process owns the circuit, and
//! closes it on request.

use std::sync::Arc;

use tokio::sync::oneshot;

/// Asks the owning process to close the circuit with this number. The receiver gets whether the
/// circuit was open; if the process does not answer, the sender is dropped.
pub type CloseCircuit = dyn Fn(u32) -> oneshot::Receiver<bool> + Send + Sync;

/// The function that closes a client's circuit, and the circuit's number; `None` if the circuit
/// cannot be closed.
pub(crate) struct Circuit(pub(crate) Option<(Arc<CloseCircuit>, u32)>);

impl Circuit {
    /// Ask the owning process to close the circuit. The stream ends in any case.
    pub(crate) fn close(&self) {
        if let Some((close, serial)) = &self.0 {
            drop(close(*serial));
        }
    }
}
