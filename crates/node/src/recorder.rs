//! Keeps the records of the running services up to date, and knows which services are withheld.
//!
//! [`Recorder::write`] derives the records from the process as it is. A start, a reload and the
//! commands that must outlast a restart call it. The control core calls it too whenever the disk
//! is behind, so no other change has to remember to, and a write that has failed is repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, absolute};
use std::sync::Arc;

use rustbalance_config::FullConfig;
use rustbalance_status::WithheldService;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::unlock::KeySource;
use tokio::sync::watch;

use crate::change_lock::ChangeLock;
use crate::keys::vault::{Vault, source};
use crate::preflight::compare::{AddressComparison, has_membership};
use crate::run_command::{ChangeKind, RunCommand};
use crate::services::registry::{ServiceRegistry, ServiceShared};
use crate::services::served::{LastServed, ServedAddresses, WRITING};

/// The warning for an address whose sealed key has become plain.
const UNSEALED: &str = "its key was sealed, and is now plain on the disk: `rustbalance vault seal` \
                        seals it again";

/// Writes the records. Any thread may use it.
pub(crate) struct Recorder {
    registry: Arc<ServiceRegistry>,
    vault: Arc<Vault>,
    change_lock: Arc<ChangeLock>,
    config: watch::Receiver<Arc<FullConfig>>,
    /// The result for the configuration in force. Written by the start and by a reload.
    comparison: Mutex<AddressComparison>,
    /// Held during a write. Has what was written last; `None` after a failure or a reload.
    written: Mutex<Option<BTreeMap<String, LastServed>>>,
    /// The addresses whose sealed keys have become plain. Written by [`Recorder::write`].
    unsealed: Mutex<BTreeSet<String>>,
}

impl Recorder {
    pub(crate) fn new(
        registry: &Arc<ServiceRegistry>,
        vault: &Arc<Vault>,
        change_lock: &Arc<ChangeLock>,
        config: watch::Receiver<Arc<FullConfig>>,
        comparison: AddressComparison,
    ) -> Recorder {
        Recorder {
            registry: Arc::clone(registry),
            vault: Arc::clone(vault),
            change_lock: Arc::clone(change_lock),
            config,
            comparison: Mutex::new(comparison),
            written: Mutex::default(),
            unsealed: Mutex::default(),
        }
    }

    /// Takes the result for the configuration that a reload has applied, and writes. Blocks.
    pub(crate) fn reconfigure(&self, comparison: AddressComparison) {
        let mut written = self.written.lock();
        *self.comparison.lock() = comparison;
        *written = None;
        drop(written);
        self.write_or_warn();
    }

    /// Returns the configured services that are not served, with the reasons.
    pub(crate) fn withheld(&self) -> Vec<WithheldService> {
        self.comparison.lock().withheld.clone()
    }

    /// Returns a warning for the status if the address's sealed key has become plain.
    pub(crate) fn warning(&self, service: &ServiceShared) -> Option<&'static str> {
        let was_sealed = self.unsealed.lock().contains(&service.onion);
        (was_sealed && !self.vault.is_sealed(service)).then_some(UNSEALED)
    }

    /// Whether [`Self::write`] has nothing to do. Never waits for the disk.
    pub(crate) fn is_written(&self) -> bool {
        let Some(written) = self.written.try_lock() else { return true };
        !self.may_write() || written.as_ref() == Some(&self.snapshot(&self.services()))
    }

    /// As [`Self::write`], and logs a failure.
    pub(crate) fn write_or_warn(&self) {
        if let Err(error) = self.write() {
            tracing::warn!("{error}");
        }
    }

    /// Brings the records up to date. Does nothing while an upgrade may still fail, or has replaced
    /// this process. Blocks.
    ///
    /// # Errors
    /// The system's error, with the path.
    pub(crate) fn write(&self) -> io::Result<()> {
        let mut written = self.written.lock();
        if !self.may_write() {
            return Ok(());
        }
        *written = None;
        let services = self.services();
        let snapshot = self.snapshot(&services);
        let state_dir = &self.registry.common().state_dir;
        let _one_at_a_time = WRITING.lock();
        let before = ServedAddresses::load(state_dir).map_err(io::Error::other)?;
        let mut served = before.clone();
        self.apply(&mut served, &services, &snapshot);
        if served != before {
            served.store(state_dir)?;
        }
        *written = Some(snapshot);
        Ok(())
    }

    fn may_write(&self) -> bool {
        self.change_lock.allows(ChangeKind::Removal)
    }

    /// Returns the newest generation of each configured service that takes clients, by address.
    fn services(&self) -> BTreeMap<String, Arc<ServiceShared>> {
        let all = self.registry.all_configured().into_iter();
        let serving = all.filter(|shared| shared.command() == RunCommand::Serve);
        serving.map(|shared| (shared.onion.clone(), shared)).collect()
    }

    fn snapshot(
        &self,
        services: &BTreeMap<String, Arc<ServiceShared>>,
    ) -> BTreeMap<String, LastServed> {
        let config = Arc::clone(&self.config.borrow());
        let last = |shared: &ServiceShared| {
            let keys = source(&config, &shared.config.lock());
            LastServed {
                name: Some(shared.name().to_owned()),
                key_file: relative_to(&config.state_dir, keys.path()),
                has_credentials: matches!(keys, KeySource::Credentials(..)),
                is_sealed: self.vault.is_sealed(shared),
                is_node: config.cluster.enabled,
                is_configured: true,
                taken_out: shared.proxy.taken_out(),
            }
        };
        services.iter().map(|(onion, shared)| (onion.clone(), last(shared))).collect()
    }

    fn apply(
        &self,
        served: &mut ServedAddresses,
        services: &BTreeMap<String, Arc<ServiceShared>>,
        snapshot: &BTreeMap<String, LastServed>,
    ) {
        let mut comparison = self.comparison.lock();
        // A key that has come from another node was not in the comparison.
        comparison.configured.extend(snapshot.keys().cloned());
        let names = BTreeSet::from_iter(snapshot.values().filter_map(|last| last.name.as_ref()));
        for (onion, record) in &mut served.records {
            let is_configured = comparison.configured.contains(onion);
            if is_configured && record.last.is_none() {
                // An address of an earlier release that is withheld keeps its membership.
                let is_node = has_membership(&self.registry.common().state_dir);
                record.last = Some(LastServed { is_node, ..LastServed::default() });
            }
            if let Some(last) = &mut record.last {
                last.is_configured = is_configured;
                last.name.take_if(|name| names.contains(name));
            }
        }
        drop(comparison);
        for (shared, last) in services.values().zip(snapshot.values()) {
            let service = shared.config.lock().clone();
            let record = served.protect(&service, &shared.onion, shared.stems.lock().clone());
            let before = record.last.replace(last.clone());
            if before.is_some_and(|before| before.is_sealed && !last.is_sealed)
                && !last.has_credentials
                && self.unsealed.lock().insert(shared.onion.clone())
            {
                tracing::warn!(service = shared.name(), "{UNSEALED}");
            }
        }
    }
}

/// Returns `file` relative to `directory` if it lies there, and otherwise absolute.
fn relative_to(directory: &Path, file: &Path) -> std::path::PathBuf {
    let [directory, file] =
        [directory, file].map(|path| absolute(path).unwrap_or_else(|_| path.to_owned()));
    // JSON has only UTF-8. A path that is changed by this is just not found for the advice.
    file.strip_prefix(directory).unwrap_or(&file).to_string_lossy().into_owned().into()
}
