//! Keeps a file for each *inheritable* introduction point: a published point that a later process
//! may take over. Runs on the control core.
//!
//! After a reload, the old and the new generation of a service each have a writer, but only the
//! writer of the newest (*active*) generation writes. The publisher runs the writer, because a
//! publisher starts only when its process holds the state directory and older generations have
//! stopped publishing.
//!
//! The files are encrypted with the service's keys. While those keys are locked, the writer only
//! erases files.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_runtime as runtime;
use rustbalance_types::repeats::Repeats;
use rustbalance_vault::ServiceKeys;
use tokio::sync::watch;

use super::{KnownPoint, PointFiles, PointStoreHandle};
use crate::limits;

/// The writer's view of the service whose points it stores.
pub(crate) trait PointOwner: Send + Sync {
    /// The service's name, for the log.
    fn service_name(&self) -> &str;

    /// Whether a newer process has taken the service over, and its files with it.
    fn is_handed_over(&self) -> bool;

    /// Returns a receiver that is notified when [`Self::is_handed_over`] may have changed.
    fn hand_overs(&self) -> watch::Receiver<()>;

    /// The digest of the authorized clients.
    fn clients_digest(&self) -> [u8; 32];

    /// Whether only authorized clients can read the descriptor.
    fn is_private(&self) -> bool;
}

/// Writes the points of one generation. Dropping the writer of the active generation closes the
/// files.
pub(crate) struct PointWriter {
    service: Arc<dyn PointOwner>,
    points: PointStoreHandle,
    keys: watch::Receiver<Arc<ServiceKeys>>,
    /// Whether other nodes of a cluster serve the address too.
    is_in_cluster: bool,
    /// Limits how often file errors are logged.
    failures: Repeats,
}

impl PointWriter {
    /// Creates the writer, and makes its generation the active one unless a newer generation is
    /// active.
    pub(crate) fn begin(
        service: Arc<dyn PointOwner>,
        points: PointStoreHandle,
        keys: watch::Receiver<Arc<ServiceKeys>>,
        is_in_cluster: bool,
    ) -> PointWriter {
        let writer = PointWriter { service, points, keys, is_in_cluster, failures: Repeats::new() };
        if !writer.has_newer_generation() {
            writer.poll();
            let PointStoreHandle { store, generation, .. } = &writer.points;
            store.active_generation.store(*generation, Ordering::Release);
            writer.points.note_change();
        }
        writer
    }

    /// Updates the files whenever the points or the keys change, or the service is handed over to
    /// another process or back. Returns once a newer generation is active.
    pub(crate) async fn run(&mut self) {
        let mut hand_overs = self.service.hand_overs();
        while !self.has_newer_generation() {
            self.poll();
            tokio::select! {
                () = self.points.store.writer_wakeup.notified() => {}
                Ok(()) = hand_overs.changed() => {}
                Ok(()) = self.keys.changed() => {
                    // Have all records written again, with the new keys.
                    if let Some(files) = self.points.store.files.lock().as_mut() {
                        files.written.values_mut().for_each(|record| *record = None);
                    }
                }
                () = runtime::sleep(Duration::from_secs(limits::POINT_FILES_POLL_SECONDS)) => {}
            }
        }
        // This writer may have consumed a notification that was meant for the newer writer.
        self.points.wake_writer();
    }

    /// Brings the files up to date, unless the service was handed over to a newer process. Returns
    /// whether this process owns the files and they are up to date.
    pub(super) fn poll(&self) -> bool {
        let store = &self.points.store;
        let is_owner = !self.service.is_handed_over();
        let mut written = Ok(());
        if let Some(files) = store.files.lock().as_mut() {
            if is_owner {
                written = self.write(files);
            } else {
                files.is_read = false;
            }
        }
        if is_owner {
            let is_claimed = |point: &KnownPoint| !point.state().claims.is_empty();
            store.points.lock().retain(|point| is_claimed(point) || point.is_inheritable());
        }
        if store.is_owner.swap(is_owner, Ordering::Relaxed) != is_owner {
            self.points.note_change();
        }
        written.inspect_err(|error| self.warn(error)).is_ok() && is_owner
    }

    fn write(&self, files: &mut PointFiles) -> io::Result<()> {
        // Read the keys while `files` is locked, so that nothing is written after the command
        // `vault wipe` has removed the keys.
        let keys = Arc::clone(&self.keys.borrow());
        let is_locked = matches!(*keys, ServiceKeys::Locked(_));
        // Read the digest before the points, so that old points are never stored with a new digest:
        // removing an authorized client ends the points first, and then changes the digest.
        let clients = self.service.clients_digest();
        // While the keys are locked, the files are normally left unread. The exception is a process
        // that has read some of them before the keys were locked.
        if !files.is_read && (!is_locked || !files.written.is_empty()) {
            self.take_files(files, &keys, clients);
        }
        let mut points = self.points.all();
        points.retain(|point| point.is_inheritable());
        files.erase_all_except(&points)?;
        if is_locked {
            // Each point's file holds the digest of the authorized clients, and cannot be updated
            // while the keys are locked. Suppose that a client is added and later removed. The old
            // digest then matches again, although the removed client knows the points. So erase the
            // files as soon as the digest differs.
            let is_outdated = files.clients.is_some_and(|recorded| recorded != clients);
            return if is_outdated { files.erase_all() } else { Ok(()) };
        }
        files.clients = Some(clients);
        let results: Vec<_> =
            points.iter().map(|point| files.write(point, &keys, clients)).collect();
        results.into_iter().collect()
    }

    /// Takes over the files from the process that wrote them last. If no process has served a point
    /// for a time, the point *was down*. Such a point may be ended or replaced here.
    fn take_files(&self, files: &mut PointFiles, keys: &ServiceKeys, clients: [u8; 32]) {
        let service = self.service.service_name();
        let unusable = self.points.read(files, keys, clients);
        if unusable > 0 {
            tracing::info!(
                service,
                "{unusable} stored introduction points are not used: they are too old, damaged or \
                 copied, or from before a loss of power or a change of clients, keys or mode"
            );
        }
        // The file `synced` says that all replay logs are complete on disk. If it cannot be
        // removed, the stored points are not established again.
        let is_cleared = files.clear_synced().inspect_err(|error| self.warn(error)).is_ok();
        // While this node was down, other nodes may have removed an authorized client that knows
        // the points. So a private service in a cluster ends the points that were down.
        let may_be_known = self.is_in_cluster && self.service.is_private();
        // A point that was down is also ended on a full disk, where its replay log cannot grow.
        let may_survive_outage = !may_be_known && !files.is_disk_full();
        let is_deferred = self.points.store.is_deferred.load(Ordering::Relaxed);
        let mut down_instances = BTreeSet::new();
        for point in self.points.all().iter().filter(|point| point.keys.is_published()) {
            if !point.is_open() {
                let mut state = point.state();
                let was_down = !(is_deferred && state.is_of_other_process);
                state.has_ended |= !is_cleared || (was_down && !may_survive_outage);
                if was_down {
                    down_instances.insert(state.place.instance);
                }
            }
        }
        down_instances.into_iter().for_each(|instance| self.points.note_outage(instance));
        files.is_read = true;
        self.points.note_change();
    }

    fn has_newer_generation(&self) -> bool {
        self.points.store.active_generation.load(Ordering::Acquire) > self.points.generation
    }

    fn warn(&self, error: &io::Error) {
        // `more` is a suffix with the number of warnings that were suppressed.
        if let Some(more) = self.failures.allow() {
            tracing::warn!(
                service = self.service.service_name(),
                "cannot store introduction points in the state directory: {error}; after a \
                 restart, clients may need a new descriptor{more}"
            );
        }
    }
}

impl Drop for PointWriter {
    fn drop(&mut self) {
        if !std::thread::panicking()
            && self.points.owns_files()
            && self.poll()
            && let Some(files) = self.points.store.files.lock().as_ref()
            && let Err(error) = files.close(&self.points.all())
        {
            self.warn(&error);
        }
    }
}

impl PointStoreHandle {
    /// Attaches `files` to the store, and reads their points unless the `keys` are locked. Writes
    /// nothing. Blocks.
    pub(crate) fn open(&self, mut files: PointFiles, keys: &ServiceKeys, clients: [u8; 32]) {
        files.is_owner = Arc::clone(&self.store.is_owner);
        self.read(&mut files, keys, clients);
        *self.store.files.lock() = Some(files);
    }

    /// Erases the files. With `ends_points`, the points also end: their circuits stay open, but are
    /// not rebuilt once they close. Blocks.
    pub(crate) fn erase(&self, ends_points: bool) -> io::Result<()> {
        self.all().iter().for_each(|point| point.state().has_ended |= ends_points);
        self.store.files.lock().as_mut().map_or(Ok(()), PointFiles::erase_all)
    }

    /// Reads the files into the store, and returns the number of unusable files. If another process
    /// has erased a point's file, the point ends, unless its circuit is still open in this process.
    fn read(&self, files: &mut PointFiles, keys: &ServiceKeys, clients: [u8; 32]) -> usize {
        let files_before = std::mem::take(&mut files.written);
        let (stored, mut unusable) = files.read(keys, clients);
        let known = self.all();
        let mut down_instances = BTreeSet::new();
        for (stored, log) in stored {
            let session_id = stored.keys.session_id();
            let in_memory = known.iter().find(|point| point.keys.session_id() == session_id);
            if in_memory.map_or(&stored.keys, |point| &point.keys).resume(log).is_err() {
                unusable += 1;
                continue;
            }
            files.written.insert(files.path_of(&stored), None);
            let place = stored.place();
            match in_memory {
                // The other process has taken the point out of its slot.
                Some(point) if place.slot.is_none() && !point.is_open() => {
                    point.state().place = place;
                }
                Some(_) => {}
                None => {
                    if !stored.state().is_of_other_process {
                        down_instances.insert(place.instance);
                    }
                    self.store.points.lock().push(Arc::new(stored));
                }
            }
        }
        for point in known.iter().filter(|point| !point.is_open()) {
            let path = files.path_of(point);
            point.state().has_ended |=
                files_before.contains_key(&path) && !files.written.contains_key(&path);
        }
        down_instances.into_iter().for_each(|instance| self.note_outage(instance));
        unusable
    }
}
