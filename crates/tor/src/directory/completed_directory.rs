//! Completes arti's network directory with the microdescriptors that arti has fetched too late to
//! include. `directory.rs` serves the completed copy in place of arti's.
//!
//! tor-dirmgr 0.47 starts to use a consensus as soon as most of its microdescriptors are present.
//! In an hourly update most are present from the start, so the consensus is used before any new
//! microdescriptor is fetched. tor-dirmgr writes the late ones to its cache, but never adds them to
//! the directory in use: `get_netdir_change` in its `state.rs` passes their list on only when that
//! list is empty. Without this module, their relays would be missing from the HSDir ring until the
//! next consensus.

use std::sync::Arc;

use rustbalance_types::sync::RwLock;
use tor_dirmgr::DocId;
use tor_netdir::{MdReceiver as _, NetDir, NetDirProvider as _, Timeliness};
use tor_netdoc::doc::microdesc::MicrodescAndHash;

use super::Manager;

/// A copy of arti's directory that has more microdescriptors. Written by the control core.
#[derive(Default)]
pub(super) struct CompletedDirectory(RwLock<Option<Arc<NetDir>>>);

impl CompletedDirectory {
    /// Returns the copy if it has the same consensus as `netdir` and more microdescriptors;
    /// otherwise `netdir`.
    pub(super) fn most_complete(&self, netdir: Arc<NetDir>) -> Arc<NetDir> {
        let is_more_complete = |copy: &&Arc<NetDir>| {
            copy.lifetime().valid_after() == netdir.lifetime().valid_after()
                && copy.n_missing() < netdir.n_missing()
        };
        let copy = self.0.read();
        copy.as_ref().filter(is_more_complete).cloned().unwrap_or(netdir)
    }

    /// Uses `netdir` as the copy, for example the directory of a manager that is being replaced.
    pub(super) fn keep(&self, netdir: Option<Arc<NetDir>>) {
        *self.0.write() = netdir;
    }

    /// Look up the missing microdescriptors in the cache of arti's directory manager, and add those
    /// that are there to the copy. Returns whether any were added.
    pub(super) fn add_cached(&self, manager: &Manager) -> bool {
        let Ok(original) = manager.netdir(Timeliness::Unchecked) else { return false };
        let mut netdir = self.most_complete(Arc::clone(&original));
        let missing_before = netdir.n_missing();
        let missing = netdir.missing_microdescs().map(|digest| DocId::Microdesc(*digest));
        // Ignore an error: the manager itself reports a cache that cannot be read.
        for text in manager.texts(missing).unwrap_or_default().values() {
            let text = std::str::from_utf8(text.as_ref()).ok();
            if let Some(microdesc) = text.and_then(|text| MicrodescAndHash::parse(text).ok()) {
                // The microdescriptor is accepted only if the consensus lists its digest.
                Arc::make_mut(&mut netdir).add_microdesc(microdesc);
            }
        }
        let has_added = netdir.n_missing() < missing_before;
        // No copy is needed while arti's own directory is the most complete one.
        let is_copy = !Arc::ptr_eq(&netdir, &original);
        self.keep(is_copy.then_some(netdir));
        has_added
    }
}
