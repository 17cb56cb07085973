//! A claim marks a stored introduction point as used by one *form* of a service. A form is the
//! service under one configuration; during a reload, an old and a new form share the stored points.

use std::ops::Deref;
use std::sync::Arc;

use super::known_point::KnownPoint;
use super::{FormPhase, FormPoints};

/// One form's reference to a point. When the claim is dropped, a published point stays in the
/// store, so that another form can take it over. An unpublished point is removed.
pub(crate) struct PointClaim {
    form: FormPoints,
    point: Arc<KnownPoint>,
}

impl PointClaim {
    pub(super) fn new(form: &FormPoints, point: &Arc<KnownPoint>) -> PointClaim {
        point.state().claims.push(form.form);
        PointClaim { form: form.clone(), point: Arc::clone(point) }
    }

    /// Lets the point *linger*: it is no longer published, but keeps answering at `instance` for a
    /// while, for clients with older descriptors. This cannot be undone.
    pub(crate) fn linger_at(&self, instance: u16) {
        self.point.linger(instance);
        self.form.note_change();
    }

    /// Marks the point as never to be established again. Does nothing unless this form is the
    /// active one, which alone may change points.
    pub(crate) fn end(&self) {
        if self.form.phase() == FormPhase::Active {
            self.state().has_ended = true;
            self.form.note_change();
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
        self.state().claims.retain(|form| *form != self.form.form);
        match self.keys.is_published() {
            // The task that writes the points' files removes the point, after erasing its file.
            true => self.form.note_change(),
            false => self.form.store.points.lock().retain(|known| !Arc::ptr_eq(known, &self.point)),
        }
    }
}
