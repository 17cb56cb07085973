//! Connects to backends that are other onion services, through the calling core's Tor client.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use rustbalance_runtime::{CoreId, current_core};
use rustbalance_tor::OnionClient;
use rustbalance_types::stream::{Apart, OnionStream, OpenOnion};
use rustbalance_types::sync::RwLock;
use tokio::sync::Notify;

/// The Tor clients, by core. A core registers its client when it starts, and removes it when it
/// stops. Each new stream to an onion service looks up the client of its core.
#[derive(Debug, Default)]
pub struct OnionClients {
    clients: RwLock<HashMap<CoreId, Arc<OnionClient>>>,
    /// Notified when a core gets a client.
    client_added: Notify,
}

impl OnionClients {
    /// Register a core's client.
    pub(crate) fn register(&self, core: CoreId, client: OnionClient) {
        self.clients.write().insert(core, Arc::new(client));
        self.client_added.notify_waiters();
    }

    /// Remove a core's client.
    pub(crate) fn unregister(&self, core: CoreId) {
        self.clients.write().remove(&core);
    }

    /// The calling core's client.
    fn current_client(&self) -> Option<Arc<OnionClient>> {
        let clients = self.clients.read();
        current_core().and_then(|core| clients.get(&core).cloned())
    }
}

#[async_trait]
impl OpenOnion for OnionClients {
    async fn open_onion(&self, host: &str, port: u16, isolation: Apart) -> io::Result<OnionStream> {
        match self.current_client() {
            Some(client) => client.open(host, port, isolation).await,
            None => Err(io::Error::new(io::ErrorKind::NotConnected, "not connected to Tor yet")),
        }
    }

    async fn ready(&self) {
        loop {
            let mut client_added = std::pin::pin!(self.client_added.notified());
            client_added.as_mut().enable();
            if self.current_client().is_some() {
                return;
            }
            client_added.await;
        }
    }
}
