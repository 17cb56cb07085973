//! A core's hold on a link: stems take it, and each circuit keeps it.

use std::sync::{Arc, Mutex};

use rustbalance_circuit::LinkKey;
use tor_proto::channel::Channel;

use super::driver::EngineDriver;

/// A link that arti keeps open while a core has circuits on it.
pub(super) struct HeldLink {
    /// The link's key in the core's engine.
    pub(super) key: LinkKey,
    pub(super) driver: Arc<EngineDriver>,
    /// arti's end.
    pub(super) channel: Arc<Channel>,
    /// A circuit of arti's that is never created: arti closes a link without any after minutes.
    pub(super) _reserved: Mutex<Box<dyn Send>>,
}

impl Drop for HeldLink {
    fn drop(&mut self) {
        self.driver.detach(self.key);
    }
}
