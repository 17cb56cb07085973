//! A core's handle to a link. All circuits that the core's circuit engine has on the link share one
//! handle. Dropping it detaches the engine from the link.

use std::sync::Arc;

use rustbalance_circuit::LinkKey;
use rustbalance_types::sync::Mutex;
use tor_proto::channel::Channel;

use super::driver::EngineDriver;

/// A link that arti keeps open while a core has circuits on it.
pub(super) struct HeldLink {
    /// The link's key in the core's engine.
    pub(super) key: LinkKey,
    pub(super) driver: Arc<EngineDriver>,
    /// arti's handle to the link.
    pub(super) channel: Arc<Channel>,
    /// A placeholder circuit in arti, for which no CREATE is sent. It keeps the link open: arti
    /// does not see the engine's circuits, and would otherwise close the link as unused after some
    /// minutes.
    pub(super) _reserved: Mutex<Box<dyn Send>>,
}

impl Drop for HeldLink {
    fn drop(&mut self) {
        self.driver.detach(self.key);
    }
}
