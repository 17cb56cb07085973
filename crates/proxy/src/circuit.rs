//! The circuit of a client that came through a listener. Another process has that circuit, and
//! closes it on request.

use std::sync::Arc;

use tokio::sync::oneshot;

/// Asks the process that has the circuit with this number to close it. The answer says whether the
/// circuit was open; without an answer the sender is dropped.
pub type CloseCircuit = dyn Fn(u32) -> oneshot::Receiver<bool> + Send + Sync;

/// A client's circuit, and the function that has it closed, where there is one.
pub(crate) struct Circuit(pub(crate) Option<(Arc<CloseCircuit>, u32)>);

impl Circuit {
    /// Ask for it to be closed. The stream ends in any case.
    pub(crate) fn close(&self) {
        if let Some((close, serial)) = &self.0 {
            drop(close(*serial));
        }
    }
}
