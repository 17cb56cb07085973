//! The calls of a circuit on which we are the client of another onion service.

use std::future::poll_fn;
use std::sync::Arc;

use rustbalance_circuit::{BuildError, StreamError};
use rustbalance_runtime::time;
use tor_netdir::params::NetParameters;

use super::driver::StreamSide;
use super::{NativeCircuit, NativeError, NativeStream, relays};

impl NativeCircuit {
    /// Make the last relay a rendezvous point, and wait for RENDEZVOUS_ESTABLISHED.
    pub(crate) async fn establish_rendezvous(&self, cookie: &[u8; 20]) -> Result<(), NativeError> {
        self.driver.with(|state| state.engine.establish_rendezvous(self.key, cookie))?;
        self.wait_for_answer().await.map_err(NativeError::Closed)
    }

    /// Send the last relay an INTRODUCE1 with this data.
    pub(crate) fn introduce(&self, data: &[u8]) -> Result<(), NativeError> {
        Ok(self.driver.with(|state| state.engine.introduce(self.key, data))?)
    }

    /// Wait for the data of the INTRODUCE_ACK or RENDEZVOUS2; `None` if the circuit closes first.
    pub(crate) async fn relay_answer(&self) -> Option<Vec<u8>> {
        self.next_relay_messages().await?.pop()
    }

    /// Add the service as the virtual hop.
    pub(crate) fn join_service(
        &self,
        keys: &[u8; 128],
        params: &NetParameters,
        congestion_control: bool,
    ) -> Result<(), NativeError> {
        let parameters = relays::parameters(params, congestion_control, false);
        let now = time::cached_now();
        Ok(self.driver.with(|state| state.engine.join_service(self.key, keys, &parameters, now))?)
    }

    /// Send a BEGIN for this port.
    pub(crate) fn begin(self: &Arc<Self>, port: u16) -> Result<NativeStream, BuildError> {
        let key =
            self.driver.with(|state| state.engine.begin(self.key, port, time::cached_now()))?;
        Ok(NativeStream { circuit: Arc::clone(self), key, port, is_ended: false })
    }

    /// Returns how many cells the service has sent for streams; `None` once the circuit has closed.
    pub(crate) fn received_cells(&self) -> Option<u32> {
        self.driver.with(|state| state.engine.received_cells(self.key))
    }
}

impl NativeStream {
    /// Wait for the service's CONNECTED.
    pub(crate) async fn connected(&self) -> Result<(), StreamError> {
        poll_fn(|cx| {
            self.poll_engine(StreamSide::Writer, cx, |state| state.engine.connected(self.key))
        })
        .await
    }

    /// Whether we have ended the stream.
    pub(crate) fn is_ended(&self) -> bool {
        self.is_ended
    }
}
