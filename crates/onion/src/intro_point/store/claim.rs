//! A claim marks a stored introduction point as used by one generation of a service. During a
//! reload, an old and a new generation share the stored points, so a point can have two claims.
//! `point_manager` holds a claim for each point that it keeps open.

use std::ops::Deref;
use std::sync::Arc;

use super::known_point::KnownPoint;
use super::{GenerationPhase, PointStoreHandle};

/// One generation's reference to a point. When the claim is dropped, a published point stays in the
/// store, so that another generation can take it over. An unpublished point is removed.
pub(crate) struct PointClaim {
    handle: PointStoreHandle,
    point: Arc<KnownPoint>,
}

impl PointClaim {
    pub(super) fn new(handle: &PointStoreHandle, point: &Arc<KnownPoint>) -> PointClaim {
        point.state().claims.push(handle.generation);
        PointClaim { handle: handle.clone(), point: Arc::clone(point) }
    }

    /// Lets the point *linger*: it is no longer published, but keeps answering at `instance` for a
    /// while, for clients with older descriptors. This cannot be undone.
    pub(crate) fn linger_at(&self, instance: u16) {
        self.point.linger(instance);
        self.handle.note_change();
    }

    /// Marks the point as never to be established again. Does nothing unless this generation is the
    /// active one, which alone may change points.
    pub(crate) fn end(&self) {
        if self.handle.phase() == GenerationPhase::Active {
            self.state().has_ended = true;
            self.handle.note_change();
        }
    }
}

impl Deref for PointClaim {
    type Target = KnownPoint;

    fn deref(&self) -> &KnownPoint {
        &self.point
    }
}

impl Drop for PointClaim {
    fn drop(&mut self) {
        self.state().claims.retain(|generation| *generation != self.handle.generation);
        if self.keys.is_published() {
            // The task that writes the points' files removes the point, after erasing its file.
            self.handle.note_change();
        } else {
            self.handle.store.points.lock().retain(|known| !Arc::ptr_eq(known, &self.point));
        }
    }
}
