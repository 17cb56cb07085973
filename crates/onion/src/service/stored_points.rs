//! Keeps a service's introduction points across a reload and across processes, so that clients
//! with a cached descriptor still reach the service. The crate `node` calls these
//! methods. The file also connects [`Service`] to the [`PointWriter`], which stores the points on
//! disk.
//!
//! `point_store()` is this service's handle on the points of its onion address. After a reload, the
//! old and the new [`Service`] share those points.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustbalance_types::role::Role;
use rustbalance_vault::ServiceKeys;
use tokio::sync::watch;

use super::Service;
use super::permit::Reason;
use crate::FileMask;
use crate::intro_point::authentication::PointAuthentication;
use crate::intro_point::store::{
    GenerationPhase, PointFiles, PointOwner, PointWriter, points_directory,
};

impl Service {
    /// Takes over the points of `older`, the service before a reload. Without `older`, takes over
    /// the points stored in `state_dir`. Call it after the authorized clients were read, and before
    /// a core runs the service. `mask` is the mask of the service's files. Writes nothing. Blocks.
    pub fn inherit_points(
        &self,
        older: Option<&Service>,
        state_dir: &Path,
        mask: FileMask,
        keys: &ServiceKeys,
    ) {
        if let Some(older) = older.map(|older| older.table.point_store()) {
            self.table.point_store.lock().join(&older);
        } else {
            let directory =
                points_directory(state_dir, &mask.name(keys.onion_address().to_string()));
            let files = PointFiles::new(directory, self.settings.single_onion.is_some());
            self.table.point_store().open(files, keys, self.clients.digest());
        }
        self.table.choose_holders_again(&self.table.point_store().instances_with_slots());
        // Clients know the inherited points, so their instances must stay in the descriptors
        // (`Role::Published`). Such an instance must not start as an unpublished standby.
        for number in self.table.point_store().published_instances() {
            let local = self.table.local_instance(number.into());
            if let Some(local) = local.filter(|local| local.role() == Role::Standby) {
                self.table.set_roles(&[(local, Role::Published)]);
            }
        }
    }

    /// Whether this machine has a point that a later process could take over: one that was
    /// published, and has neither ended nor expired.
    pub fn has_inheritable_points(&self) -> bool {
        !self.table.point_store().published_instances().is_empty()
    }

    /// Sets which process serves the inherited points. With `is_deferred`, the process that serves
    /// them now goes on doing so, and this process only publishes them. Otherwise this process
    /// serves them.
    pub fn set_points_deferred(&self, is_deferred: bool) {
        self.table.point_store().set_deferred(is_deferred);
    }

    /// Takes the deferred points over from another process that has died or hangs, and replaces one
    /// point of each instance.
    pub fn take_abandoned_points(&self) {
        self.table.point_store().take_abandoned();
    }

    /// Whether a published point of the address has its circuit in this process.
    pub fn has_open_points(&self) -> bool {
        self.table.point_store().has_open_point()
    }

    /// Returns the points that other nodes close if this node dies, the most important first.
    pub fn points_to_share(&self) -> Vec<PointAuthentication> {
        self.table.point_store().to_share()
    }

    /// Whether this service may change the points: no other generation or process serves them.
    pub fn owns_points(&self) -> bool {
        self.table.point_store().phase() == GenerationPhase::Active
    }

    /// Replaces each published point. The old points answer until their descriptors expire.
    pub fn renew_published_points(&self) {
        self.table.point_store().renew_published();
    }

    /// Erases the files in which the points are stored. Called after the service's keys were
    /// locked. The points keep serving. Blocks.
    pub fn erase_stored_points(&self) -> io::Result<()> {
        self.table.point_store().erase(false)
    }

    /// For a removed service: erases the files of its points, and ends the points. Their circuits
    /// stay open, but are not rebuilt once they close. Blocks.
    pub fn end_points(&self) -> io::Result<()> {
        self.table.point_store().erase(true)
    }
}

impl Service {
    /// Makes this service responsible for storing the points of its onion address. Returns the
    /// writer that stores them.
    pub(crate) fn begin_point_writer(
        self: &Arc<Self>,
        keys: watch::Receiver<Arc<ServiceKeys>>,
        is_in_cluster: bool,
    ) -> PointWriter {
        PointWriter::begin(
            Arc::<Service>::clone(self),
            self.table.point_store(),
            keys,
            is_in_cluster,
        )
    }
}

impl PointOwner for Service {
    fn service_name(&self) -> &str {
        &self.settings.name
    }

    fn is_handed_over(&self) -> bool {
        self.permit.is_withheld(Reason::HandedOver)
    }

    fn hand_overs(&self) -> watch::Receiver<()> {
        self.permit.hand_overs()
    }

    fn clients_digest(&self) -> [u8; 32] {
        self.clients.digest()
    }

    fn is_private(&self) -> bool {
        Service::is_private(self)
    }
}
