//! A claim on one point of the store by a form (the service under one configuration).

use std::ops::Deref;
use std::sync::Arc;

use super::known_point::KnownPoint;
use super::mutex::lock;
use super::{FormPhase, FormPoints};

/// Marks a point as used by a form. When the claim is dropped, a published point stays in the
/// store, so that another form can take it over.
pub(crate) struct PointClaim {
    form: FormPoints,
    point: Arc<KnownPoint>,
}

impl PointClaim {
    pub(super) fn new(form: &FormPoints, point: &Arc<KnownPoint>) -> PointClaim {
        point.state().claims.push(form.form);
        PointClaim { form: form.clone(), point: Arc::clone(point) }
    }

    /// Takes the point out of its slot permanently. The point keeps answering at `instance` for a
    /// while, for clients with older descriptors.
    pub(crate) fn linger_at(&self, instance: u16) {
        self.point.linger(instance);
        self.form.note_change();
    }

    /// Ends the point, if this form is the active one.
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
            // The writer removes the point when it has erased the file.
            true => self.form.note_change(),
            false => lock(&self.form.store.points).retain(|known| !Arc::ptr_eq(known, &self.point)),
        }
    }
}
