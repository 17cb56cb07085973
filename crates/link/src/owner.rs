//! Chooses the data core that will *own* a new link to a relay: the core that has the link's socket
//! and does its I/O. Every byte of a link costs the owner CPU time, so the links to guards are
//! spread over different cores. `LinkStream::connect` makes the choice before it connects.

use std::sync::Arc;

use rustbalance_runtime::{CoreHandle, current_core};

use crate::group::{CoreGroup, current_group};

tokio::task_local! {
    /// Set only within [`as_direct`].
    static OPENS_DIRECT: ();
}

/// Run `future`, and treat the links that it opens as *direct*: links for the one-hop circuits of
/// single onion mode. The calling core owns these links.
pub async fn as_direct<F: Future>(future: F) -> F::Output {
    OPENS_DIRECT.scope((), Box::pin(future)).await
}

/// Whether the caller runs within [`as_direct`].
pub(crate) fn opens_direct() -> bool {
    OPENS_DIRECT.try_with(|_| ()).is_ok()
}

/// The core chosen for a link that is still connecting. Until this value is dropped, the link
/// already counts towards that core's links. Otherwise two links that open at the same moment, as
/// those to guards often do, could get the same core.
pub(crate) struct LinkOwner {
    pub(crate) core: CoreHandle,
    group: Arc<CoreGroup>,
}

impl LinkOwner {
    /// Chooses the data core that has the fewest links to guards or possible guards, among the
    /// cores that share the caller's Tor stack (set of arti's managers). Returns `None` for a
    /// direct link, or if there is no such core.
    ///
    /// A tie goes to the core that has gone longest without a new link, so that consecutive links
    /// get different cores. That matters because the count can miss a new link to a guard. If such
    /// a link has carried only directory requests, it is not counted until its first multi-hop
    /// circuit.
    pub(crate) fn choose() -> Option<LinkOwner> {
        let group = current_group().filter(|_| !opens_direct())?;
        let mut connecting = group.connecting.lock();
        let links = group.links();
        let core = group.cores_for_links(current_core()).into_iter().min_by_key(|core| {
            let core_links = links.iter().filter(|link| link.data_core() == core.id().data_index());
            let hops = core_links.clone().map(|link| link.first_hop());
            // A link that has not been used yet may lead to a guard, so it counts too.
            let guards = hops.filter(|hop| hop.is_guard || !hop.is_dir_cache).count();
            let dialling = connecting.iter().filter(|id| **id == core.id()).count();
            (guards + dialling, core_links.map(|link| link.number).max())
        })?;
        connecting.push(core.id());
        drop(connecting);
        Some(LinkOwner { core, group })
    }
}

impl Drop for LinkOwner {
    fn drop(&mut self) {
        let mut connecting = self.group.connecting.lock();
        if let Some(at) = connecting.iter().position(|id| *id == self.core.id()) {
            connecting.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_runtime::CoreId;
    use rustbalance_runtime::testing::on_ring;

    use super::LinkOwner;
    use crate::CoreGroup;
    use crate::first_hop::FirstHop;

    /// Three fallback directories leave the cores with unequal numbers of links. The guards then
    /// serve the directory first.
    #[test]
    fn two_guards_that_begin_as_directory_caches_get_different_cores() {
        on_ring(|| async {
            for fallback_cores in [[0, 1, 1], [1, 0, 0], [0, 0, 0], [0, 1, 0]] {
                let group = CoreGroup::new();
                group.enter(CoreId::data(0));
                group.enter(CoreId::data(1));
                let open_cache = |core: CoreId| {
                    let link = group.record_link(([127, 0, 0, 1], 1).into(), false);
                    let index = core.data_index().expect("a data core") + 1;
                    link.core.store(index.into(), std::sync::atomic::Ordering::Relaxed);
                    link.set_first_hop(FirstHop { is_dir_cache: true, ..FirstHop::default() });
                    link
                };
                let _fallbacks = fallback_cores.map(|core| open_cache(CoreId::data(core)));
                let dial = || open_cache(LinkOwner::choose().expect("there are cores").core.id());
                let guards = [dial(), dial()];
                assert_ne!(guards[0].data_core(), guards[1].data_core(), "{fallback_cores:?}");
            }
        });
    }
}
