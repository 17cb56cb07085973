//! A wrapper that hides the Tor directory from arti while a condition is false.
//!
//! arti has no switch that pauses a manager's background task. But such a task asks for the
//! directory first, and does nothing if it gets none. `TorStack` uses that to pause a circuit pool,
//! and `GuardPlan` to keep the tasks of guard managers from scanning all relays.

use std::sync::Arc;
use std::time::SystemTime;

use futures::stream::BoxStream;
use tor_netdir::params::NetParameters;
use tor_netdir::{DirEvent, NetDir, NetDirProvider, Timeliness};
use tor_netdoc::doc::netstatus::ProtoStatuses;

struct GatedDirectory<F> {
    directory: Arc<dyn NetDirProvider>,
    is_open: F,
}

/// Wraps `directory`, so that it is provided only while `is_open` returns `true`. arti's tasks hold
/// only a weak reference, so the caller must keep the result.
pub(crate) fn gated(
    directory: Arc<dyn NetDirProvider>,
    is_open: impl Fn() -> bool + Send + Sync + 'static,
) -> Arc<dyn NetDirProvider> {
    Arc::new(GatedDirectory { directory, is_open })
}

impl<F: Fn() -> bool + Send + Sync + 'static> NetDirProvider for GatedDirectory<F> {
    fn netdir(&self, timeliness: Timeliness) -> tor_netdir::Result<Arc<NetDir>> {
        if !(self.is_open)() {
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
