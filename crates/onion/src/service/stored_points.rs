//! The calls with which `control` and `node` pass a service's introduction points on.

use std::io;
use std::path::Path;
use std::sync::PoisonError;

use rustbalance_types::role::Role;
use rustbalance_vault::ServiceKeys;

use super::Service;
use crate::intro::store::{PointFiles, points_directory};

#[doc(hidden)]
impl Service {
    /// Inherit the points of an `older` form, or else those in `state_dir`. Call it after the
    /// clients were read, and before a core runs the service. Writes nothing. Blocks.
    pub fn inherit_points(&self, older: Option<&Service>, state_dir: &Path, keys: &ServiceKeys) {
        if let Some(older) = older.map(|older| older.form_points()) {
            self.form_points.lock().unwrap_or_else(PoisonError::into_inner).join(&older);
        } else {
            let directory = points_directory(state_dir, &keys.onion_address().to_string());
            let files = PointFiles::new(directory, self.settings.single_onion.is_some());
            self.form_points().open(files, keys, self.clients.digest());
        }
        // An instance whose points are known must not become one of Hydra's standbys.
        for number in self.form_points().published_instances() {
            let local = self.local_instance(number.into());
            if let Some(local) = local.filter(|local| local.role() == Role::Standby) {
                self.set_roles(&[(local, Role::Named)]);
            }
        }
    }

    /// Whether clients may know a point of this machine.
    pub fn has_inheritable_points(&self) -> bool {
        !self.form_points().published_instances().is_empty()
    }

    /// Publish the points of an upgrade's old process, but leave them there; or take them.
    pub fn set_points_deferred(&self, is_deferred: bool) {
        self.form_points().set_deferred(is_deferred);
    }

    /// Whether a published point of the address has its circuit in this process.
    pub fn has_open_points(&self) -> bool {
        self.form_points().has_open()
    }

    /// Erase the files of the points, after the keys were locked. The points serve on. Blocks.
    pub fn erase_stored_points(&self) -> io::Result<()> {
        self.form_points().erase(false)
    }

    /// End the points of a removed service, and erase their files. Blocks.
    pub fn end_points(&self) -> io::Result<()> {
        self.form_points().erase(true)
    }
}
