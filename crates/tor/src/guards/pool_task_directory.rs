//! Keeps arti's circuit pools from building circuits in advance, in two cases:
//!
//! * No link to a primary guard is open. Each pool would then dial a different guard.
//! * The pool's circuits would never be used. With our own circuit engine, a core needs the pool's
//!   circuits in advance only to reach backends that are onion services.
//!
//! A pool's background task asks for the Tor directory before it builds a circuit, and builds
//! nothing if it gets none. So the task is given a wrapper that withholds the directory in both
//! cases.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use futures::stream::BoxStream;
use tor_netdir::params::NetParameters;
use tor_netdir::{DirEvent, NetDir, NetDirProvider, Timeliness};
use tor_netdoc::doc::netstatus::ProtoStatuses;

use super::GuardSupervisor;

/// The wrapper around the Tor directory that a pool's background tasks get. The tasks hold only a
/// weak reference to it.
pub(crate) struct PoolTaskDirectory {
    pub(crate) directory: Arc<dyn NetDirProvider>,
    pub(crate) guards: Arc<GuardSupervisor>,
    /// Whether the pool's circuits are needed. If not, the directory is withheld.
    pub(crate) is_used: AtomicBool,
}

impl NetDirProvider for PoolTaskDirectory {
    fn netdir(&self, timeliness: Timeliness) -> tor_netdir::Result<Arc<NetDir>> {
        if !self.is_used.load(Ordering::Relaxed) || !self.guards.has_primary_link() {
            return Err(tor_netdir::Error::NoInfo);
        }
        self.directory.netdir(timeliness)
    }

    fn events(&self) -> BoxStream<'static, DirEvent> {
        self.directory.events()
    }

    fn params(&self) -> Arc<dyn AsRef<NetParameters>> {
        self.directory.params()
    }

    fn protocol_statuses(&self) -> Option<(SystemTime, Arc<ProtoStatuses>)> {
        self.directory.protocol_statuses()
    }
}
