//! The methods with which `components` and `node` carry a service's introduction points across a
//! reload, a restart or an upgrade, and the service's side of the writer that stores the points.

use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError};

use rustbalance_types::role::Role;
use rustbalance_vault::ServiceKeys;
use tokio::sync::watch;

use super::Service;
use super::permit::Reason;
use crate::intro_point::store::{PointFiles, PointOwner, PointWriter, points_directory};

#[doc(hidden)]
impl Service {
    /// Inherits the points of `older`, the service before a reload, or else the points stored in
    /// `state_dir`. Call it after the clients were read, and before a core runs the service. Writes
    /// nothing. Blocks.
    pub fn inherit_points(&self, older: Option<&Service>, state_dir: &Path, keys: &ServiceKeys) {
        if let Some(older) = older.map(|older| older.form_points()) {
            self.form_points.lock().unwrap_or_else(PoisonError::into_inner).join(&older);
        } else {
            let directory = points_directory(state_dir, &keys.onion_address().to_string());
            let files = PointFiles::new(directory, self.settings.single_onion.is_some());
            self.form_points().open(files, keys, self.clients.digest());
        }
        // An instance whose points clients know must stay published (`Named`), and not become one
        // of Hydra's standbys.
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

    /// If `is_deferred`, publishes the points of an upgrade's old process, but lets that process
    /// serve them. Otherwise takes the points over.
    pub fn set_points_deferred(&self, is_deferred: bool) {
        self.form_points().set_deferred(is_deferred);
    }

    /// Whether a published point of the address has its circuit in this process.
    pub fn has_open_points(&self) -> bool {
        self.form_points().has_open()
    }

    /// Erases the files of the points, after the keys were locked. The points keep serving. Blocks.
    pub fn erase_stored_points(&self) -> io::Result<()> {
        self.form_points().erase(false)
    }

    /// End the points of a removed service, and erase their files. Blocks.
    pub fn end_points(&self) -> io::Result<()> {
        self.form_points().erase(true)
    }
}

impl Service {
    /// Makes this service the owner of its address's points, and returns their writer.
    pub(crate) fn begin_point_writer(
        self: &Arc<Self>,
        keys: watch::Receiver<Arc<ServiceKeys>>,
        is_in_cluster: bool,
    ) -> PointWriter {
        PointWriter::begin(Arc::<Service>::clone(self), self.form_points(), keys, is_in_cluster)
    }
}

impl PointOwner for Service {
    fn service_name(&self) -> &str {
        &self.settings.name
    }

    fn is_handed_over(&self) -> bool {
        self.publish_right.is_withheld(Reason::HandedOver)
    }

    fn hand_overs(&self) -> watch::Receiver<()> {
        self.publish_right.hand_overs()
    }

    fn clients_digest(&self) -> [u8; 32] {
        self.clients.digest()
    }

    fn is_private(&self) -> bool {
        Service::is_private(self)
    }
}
