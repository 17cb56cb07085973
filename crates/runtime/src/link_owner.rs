//! Chooses the core that owns a link. A link costs its core a part of every byte, so the links
//! to guards lie on different cores.

use std::cell::Cell;
use std::sync::{Arc, PoisonError};

use crate::core::{CoreGroup, CoreHandle, current_group};

thread_local! {
    /// Whether the future that is being polled opens direct links.
    static OPENS_DIRECT: Cell<bool> = const { Cell::new(false) };
}

/// Run a future whose new links are direct ones (in single onion mode): the calling core owns them.
pub async fn as_direct<F: Future>(future: F) -> F::Output {
    let mut future = Box::pin(future);
    std::future::poll_fn(|cx| {
        OPENS_DIRECT.set(true);
        let polled = future.as_mut().poll(cx);
        OPENS_DIRECT.set(false);
        polled
    })
    .await
}

/// Whether the caller runs within [`as_direct`].
pub(crate) fn opens_direct() -> bool {
    OPENS_DIRECT.get()
}

/// The core of a link whose connection is being made. Until it is dropped, it counts as a link of
/// that core: the links to both guards often open at the same moment.
pub(crate) struct LinkOwner {
    pub(crate) core: CoreHandle,
    group: Arc<CoreGroup>,
}

impl LinkOwner {
    /// The data core of the caller's stack with the fewest links that lead to guards or may do so,
    /// and then with the fewest links. `None` for a direct link, and without data cores.
    pub(crate) fn choose() -> Option<LinkOwner> {
        let group = current_group().filter(|_| !opens_direct())?;
        let mut connecting = group.connecting.lock().unwrap_or_else(PoisonError::into_inner);
        let links = group.links();
        let core = group.cores_for_links().into_iter().min_by_key(|core| {
            let own = links.iter().filter(|link| link.data_core() == core.id().data_index());
            let hops = own.clone().map(|link| link.first_hop());
            let guards = hops.filter(|hop| hop.is_guard || !hop.is_cache).count();
            (guards + connecting.iter().filter(|id| **id == core.id()).count(), own.count())
        })?;
        connecting.push(core.id());
        drop(connecting);
        Some(LinkOwner { core, group })
    }
}

impl Drop for LinkOwner {
    fn drop(&mut self) {
        let mut connecting = self.group.connecting.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(at) = connecting.iter().position(|id| *id == self.core.id()) {
            connecting.swap_remove(at);
        }
    }
}
