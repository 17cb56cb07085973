//! Keeps arti's pools from building circuits in advance that would do harm or never be used.
//!
//! While no primary guard has a link, each pool would dial another guard. A core with an engine
//! needs arti's circuits only for onion backends. A pool's task asks for the directory before each
//! circuit, and builds nothing without one; so in both cases this module withholds the directory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use futures::stream::BoxStream;
use tor_netdir::params::NetParameters;
use tor_netdir::{DirEvent, NetDir, NetDirProvider, Timeliness};
use tor_netdoc::doc::netstatus::ProtoStatuses;

use super::GuardSupervisor;

/// The directory for the background tasks of a pool, which hold it weakly.
pub(crate) struct PoolTaskDirectory {
    pub(crate) directory: Arc<dyn NetDirProvider>,
    pub(crate) guards: Arc<GuardSupervisor>,
    /// Whether the pool's circuits are needed.
    pub(crate) is_used: AtomicBool,
}

impl NetDirProvider for PoolTaskDirectory {
    fn netdir(&self, timeliness: Timeliness) -> tor_netdir::Result<Arc<NetDir>> {
        if !self.is_used.load(Ordering::Relaxed) || !self.guards.has_primary() {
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
