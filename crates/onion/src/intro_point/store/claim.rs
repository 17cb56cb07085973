//! A form's claim on one point of the store.

use std::ops::Deref;
use std::sync::Arc;

use super::known_point::KnownPoint;
use super::mutex::lock;
use super::{FormPhase, FormPoints};

/// A form keeps a point. Dropping the claim leaves an inheritable point in the store.
pub(crate) struct PointClaim {
    form: FormPoints,
    point: Arc<KnownPoint>,
}

impl PointClaim {
    pub(super) fn new(form: &FormPoints, point: &Arc<KnownPoint>) -> PointClaim {
        point.state().claims.push(form.form);
        PointClaim { form: form.clone(), point: Arc::clone(point) }
    }

    /// Take the point out of its slot for good, and let it linger at `instance`.
    pub(crate) fn linger_at(&self, instance: u16) {
        self.point.linger(instance);
        self.form.note_change();
    }

    /// End the point, unless another form or process decides on it.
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
            false => lock(&self.form.store.points).retain(|other| !Arc::ptr_eq(other, &self.point)),
        }
    }
}
