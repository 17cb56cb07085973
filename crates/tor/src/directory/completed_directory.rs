//! arti's directory, with the microdescriptors that arrived after it came into use.
//!
//! tor-dirmgr 0.47 uses a consensus as soon as most microdescriptors are present. With each hourly
//! consensus that is before it has fetched any new microdescriptor. It writes the late ones to its
//! cache, and never adds them to the directory in use (`get_netdir_change` in its `state.rs` passes
//! them on only when there are none). Their relays would be missing from the HSDir ring until the
//! next consensus.

use std::sync::{Arc, PoisonError, RwLock};

use tor_dirmgr::DocId;
use tor_netdir::{MdReceiver as _, NetDir, NetDirProvider as _, Timeliness};
use tor_netdoc::doc::microdesc::MicrodescAndHash;

use super::Manager;

/// A copy of arti's directory that has more microdescriptors. Written by the control core.
#[derive(Default)]
pub(super) struct Completed(RwLock<Option<Arc<NetDir>>>);

impl Completed {
    /// Returns the copy if it has the same consensus as `netdir` and more microdescriptors;
    /// otherwise `netdir`.
    pub(super) fn or(&self, netdir: Arc<NetDir>) -> Arc<NetDir> {
        let has_more = |copy: &&Arc<NetDir>| {
            copy.lifetime().valid_after() == netdir.lifetime().valid_after()
                && copy.n_missing() < netdir.n_missing()
        };
        let copy = self.0.read().unwrap_or_else(PoisonError::into_inner);
        copy.as_ref().filter(has_more).cloned().unwrap_or(netdir)
    }

    /// Add the missing microdescriptors that the manager's cache has; returns whether any were
    /// added.
    pub(super) fn add_cached(&self, manager: &Manager) -> bool {
        let Ok(original) = manager.netdir(Timeliness::Unchecked) else { return false };
        let mut netdir = self.or(Arc::clone(&original));
        let missing_before = netdir.n_missing();
        let missing = netdir.missing_microdescs().map(|digest| DocId::Microdesc(*digest));
        // The manager reports a cache that cannot be read.
        for text in manager.texts(missing).unwrap_or_default().values() {
            let text = std::str::from_utf8(text.as_ref()).ok();
            if let Some(microdesc) = text.and_then(|text| MicrodescAndHash::parse(text).ok()) {
                // The microdescriptor is accepted only if the consensus lists its digest.
                Arc::make_mut(&mut netdir).add_microdesc(microdesc);
            }
        }
        let has_added = netdir.n_missing() < missing_before;
        let copy = (!Arc::ptr_eq(&netdir, &original)).then_some(netdir);
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = copy;
        has_added
    }
}
