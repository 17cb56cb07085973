//! Services that are added and removed while the process runs.
//!
//! [`AddedServices`] enters them into the [`ServiceRegistry`]. Requests to add or remove a service
//! come from an embedding program (through `Running`), the admin socket and the control port. In an
//! upgrade, the new process gets the services' definitions and keys from the old process.
//!
//! An added service is an ordinary member of the registry, with a directory of its own ([`files`]).
//! Its key is in memory only, so the service ends with the last process that has the key. A reload
//! does not change an added service. The process counts as ready whether or not its added services
//! are published.

pub(crate) mod files;
mod request;
#[cfg(test)]
mod stored;

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use crate::change_lock::ChangeLock;
use crate::run_command::{ChangeKind, RunCommand};
use crate::services::registry::{KeyedService, ServiceRegistry, ServiceShared};
use crate::services::served::{ServedAddresses, protections};
use rustbalance_admin::{AdminError, AdminErrorKind};
use rustbalance_config::{FullConfig, ServiceConfig, check_added};
use rustbalance_onion::FileMask;
use rustbalance_proxy::handler::Handlers;
use rustbalance_torcontrol::ListedOnion;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::limits::CLIENTS_MAX;
use rustbalance_vault::{MasterKey, Protection, ServiceKeys};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) use self::request::invalid;
pub use self::request::{AddedService, NewService};
use self::request::{change_refused, write_failed};
use crate::services::handlers::missing_handlers;

/// The added services of a process.
pub(crate) struct AddedServices {
    registry: Arc<ServiceRegistry>,
    /// Allows one change of the services at a time, and none while the process ends or hands over.
    change_lock: Arc<ChangeLock>,
    /// Whether the whole process is to serve, drain or stop.
    command: watch::Receiver<RunCommand>,
    /// The configuration in force.
    config: watch::Receiver<Arc<FullConfig>>,
    /// The added services that have not been removed, the oldest first. Changed only while
    /// `change_lock` is held.
    entries: Mutex<Vec<AddedEntry>>,
}

#[derive(Clone)]
struct AddedEntry {
    /// The running service, as the registry holds it.
    shared: Arc<ServiceShared>,
    definition: ServiceDefinition,
}

/// Everything but the key that the new process of an upgrade needs to serve an added service.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ServiceDefinition {
    /// A random number that names the service's directory.
    id: u64,
    /// The service's `[[service]]` table.
    table: toml::Table,
    /// The directory against which the table's relative paths are resolved.
    base: PathBuf,
    /// Whether the service was added in single onion mode. It keeps that mode.
    is_single_onion: bool,
    /// A secret with which the service's files are masked, so that they cannot be matched with its
    /// published descriptors. A service that was added under release ac3aea46 has none.
    #[serde(default)]
    mask: FileMask,
    /// Whether the service ends with a controller's connection.
    #[serde(default)]
    is_bound: bool,
}

/// A definition that was checked against this process's configuration, with its key.
pub(crate) struct CheckedService {
    definition: ServiceDefinition,
    config: ServiceConfig,
    keys: Arc<ServiceKeys>,
}

impl ServiceDefinition {
    /// Check that a process with this configuration can serve the service. `handlers` are the
    /// in-process backends that an embedding program has registered.
    pub(crate) fn check(
        self,
        key: MasterKey,
        config: &FullConfig,
        handlers: &Handlers,
    ) -> Result<CheckedService, AdminError> {
        if config.cluster.enabled {
            let text = "a node of a cluster takes no service at run time, since the other nodes \
                        would not serve it; add it to the configuration of every node";
            return Err(AdminError::new(AdminErrorKind::Config, text));
        }
        if self.is_single_onion != config.single_onion.is_some() {
            let text = "[single_onion] differs from the mode in which the service was added; \
                        remove the added services first";
            return Err(AdminError::invalid(vec![text.to_owned()]));
        }
        let service =
            check_added(config, &self.table, &self.base).map_err(|error| invalid(&error))?;
        let mut problems = missing_handlers(&service, handlers);
        problems.extend(crate::services::clients::directory_problem(&service));
        if config.vault.requires_memory && key.protection() == Protection::Plain {
            problems.push("[vault] memory = \"require\", but no more memory can be locked".into());
        }
        if !problems.is_empty() {
            return Err(AdminError::invalid(problems));
        }
        Ok(CheckedService { definition: self, config: service, keys: Arc::new(key.into()) })
    }
}

impl AddedServices {
    /// Create an empty set.
    pub(crate) fn new(
        registry: &Arc<ServiceRegistry>,
        change_lock: &Arc<ChangeLock>,
        command: watch::Receiver<RunCommand>,
        config: &watch::Sender<Arc<FullConfig>>,
    ) -> AddedServices {
        AddedServices {
            registry: Arc::clone(registry),
            change_lock: Arc::clone(change_lock),
            command,
            config: config.subscribe(),
            entries: Mutex::default(),
        }
    }

    /// Serve the services that another process has exported. Call it before the threads of this
    /// process are started. Blocks.
    pub(crate) fn import(&self, services: Vec<CheckedService>) -> Result<(), AdminError> {
        services.into_iter().try_for_each(|service| {
            self.check_can_serve(&service)?;
            self.serve(service).map(drop)
        })
    }

    /// Add a service. Blocks while it makes the service's directory.
    pub(crate) fn add(&self, service: NewService) -> Result<AddedService, AdminError> {
        let NewService { mut table, key, clients, is_bound } = service;
        let _one_at_a_time = self.lock_changes()?;
        let config = Arc::clone(&self.config.borrow());
        let common = self.registry.common();
        let id = RandomState::new().hash_one(());
        let directory = files::directory(&common.state_dir, id);
        table.entry("name").or_insert_with(|| format!("added-{:08x}", id >> 32).into());
        if !clients.is_empty() {
            require_client_auth(&mut table, clients.len(), files::clients_directory(&directory))?;
        }
        let is_new_key = key.is_none();
        let key = key.unwrap_or_else(MasterKey::generate);
        let new_key = is_new_key.then(|| copy_key(&key));
        let base = std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/"));
        let is_single_onion = common.is_single_onion;
        let mask = FileMask::random();
        let definition = ServiceDefinition { id, table, base, is_single_onion, mask, is_bound };
        let checked = definition.check(key, &config, &common.handlers)?;
        // Not a part of `check`: a file that is lost later must not prevent an upgrade.
        let problems = crate::services::clients::private_key_problems(&checked.config);
        if !problems.is_empty() {
            return Err(AdminError::invalid(problems));
        }
        self.check_can_serve(&checked)?;
        self.check_count(config.added_services_max)?;
        // An existing key may have been that of a configured service with more protections.
        if !is_new_key {
            let onion = checked.keys.onion_address().to_string();
            let refusal = ServedAddresses::load(&common.state_dir).map_or_else(Some, |served| {
                protections::refusal(&served, &common.state_dir, &checked.config, &onion)
            });
            if let Some(text) = refusal {
                return Err(AdminError::invalid(vec![text]));
            }
        }
        let created = files::create(&directory, &clients);
        let created = created.map_err(|error| write_failed(&directory, error));
        let served = created.and_then(|()| self.serve(checked));
        let mut added = served.inspect_err(|_| files::erase(&directory))?;
        tracing::info!(service = added.name(), "the service is added");
        added.new_key = new_key;
        Ok(added)
    }

    /// Remove the service with this name or address. Its open streams may continue until the time
    /// limit for draining is reached.
    pub(crate) fn remove(&self, service: &str) -> Result<(), AdminError> {
        let _one_at_a_time = self.lock_changes()?;
        drain(&*self.take_out(service)?);
        Ok(())
    }

    /// Remove a service as tor does: it refuses new streams, and its open streams run to their end.
    /// If more than `added_services_max` such services wait, the oldest loses its streams.
    pub(crate) fn remove_after_streams(&self, service: &str) -> Result<(), AdminError> {
        let _one_at_a_time =
            self.change_lock.begin_change(ChangeKind::Removal).map_err(change_refused)?;
        let removed = self.take_out(service)?;
        removed.finishes_streams.store(true, Ordering::Relaxed);
        drain(&removed);
        let count_max = self.config.borrow().added_services_max;
        let services = self.registry.all();
        let waiting =
            services.iter().filter(|shared| shared.finishes_streams.load(Ordering::Relaxed));
        for oldest in waiting.rev().skip(count_max) {
            tracing::warn!(service = oldest.name(), "too many removed services have open streams");
            oldest.service.table.close_circuits();
        }
        Ok(())
    }

    /// Take the service with this name or address out of `entries`. The caller holds `change_lock`.
    fn take_out(&self, service: &str) -> Result<Arc<ServiceShared>, AdminError> {
        let is_target = |shared: &ServiceShared| {
            shared.name() == service
                || shared.onion == service
                || shared.onion.strip_suffix(".onion") == Some(service)
        };
        let found = self.entries.lock().iter().find(|entry| is_target(&entry.shared)).cloned();
        let Some(AddedEntry { shared, .. }) = found else {
            let is_configured = self.registry.configured().iter().any(|shared| is_target(shared));
            return Err(if is_configured {
                let text =
                    "this service is configured: remove it from the configuration, and reload";
                AdminError::new(AdminErrorKind::Config, text)
            } else {
                AdminError::new(
                    AdminErrorKind::NotFound,
                    "no added service has this name or address",
                )
            });
        };
        self.entries.lock().retain(|entry| !Arc::ptr_eq(&entry.shared, &shared));
        Ok(shared)
    }

    /// Returns the added services, the oldest first.
    pub(crate) fn list(&self) -> Vec<AddedService> {
        let entries = self.entries.lock();
        entries.iter().map(|entry| AddedService::new(&entry.shared, &self.command)).collect()
    }

    /// Returns the added services as the control port lists them.
    pub(crate) fn addresses(&self) -> Vec<ListedOnion> {
        let describe = |entry: &AddedEntry| ListedOnion {
            address: entry.shared.keys.borrow().onion_address(),
            is_detached: !entry.definition.is_bound,
        };
        self.entries.lock().iter().map(describe).collect()
    }

    /// Returns the definition and the keys of added services. With `is_bound`, these are the
    /// services that end with a controller's connection; otherwise they are all the others.
    #[cfg_attr(not(feature = "admin"), expect(dead_code, reason = "there is no upgrade"))]
    pub(crate) fn export(&self, is_bound: bool) -> Vec<(ServiceDefinition, Arc<ServiceKeys>)> {
        let entries = self.entries.lock();
        let of_kind = entries.iter().filter(|entry| entry.definition.is_bound == is_bound);
        let keys = |entry: &AddedEntry| Arc::clone(&entry.shared.keys.borrow());
        of_kind.map(|entry| (entry.definition.clone(), keys(entry))).collect()
    }

    /// Returns an error message for each configured service that has the name or the key of an
    /// added service.
    pub(crate) fn conflicts(&self, configured: &[KeyedService]) -> Vec<String> {
        let entries = self.entries.lock();
        let conflict = |service: &KeyedService| {
            let name = &service.config.settings.name;
            let onion = service.keys.onion_address().to_string();
            let mut services = entries.iter().map(|entry| &entry.shared);
            let added =
                services.find(|shared| shared.name() == name || shared.onion == onion)?.name();
            Some(format!(
                "service {name:?} has the name or the key of a service that was added at run \
                 time; `rustbalance service remove {added}` removes that service"
            ))
        };
        configured.iter().filter_map(conflict).collect()
    }

    /// Remove the directories of added services that this process does not run. Call it only when
    /// no other process needs these directories. Blocks.
    pub(crate) fn erase_unused_files(&self) {
        let _one_at_a_time = self.change_lock.lock();
        let services = self.registry.all().into_iter().filter(|shared| shared.is_added);
        let kept: Vec<_> = services.map(|shared| shared.directory.clone()).collect();
        files::erase_all_but(&self.registry.common().state_dir, &kept);
    }

    /// Remove the files of all added services when the process ends, unless the other process of an
    /// upgrade may still serve them.
    pub(crate) fn erase_files_at_end(&self) {
        if self.change_lock.allows(ChangeKind::Removal) {
            files::erase_all_but(&self.registry.common().state_dir, &[]);
        }
    }

    fn lock_changes(&self) -> Result<MutexGuard<'_, ()>, AdminError> {
        self.change_lock.begin_change(ChangeKind::AddedServices).map_err(change_refused)
    }

    /// Check that this process has an instance (a set of introduction points and circuits) to run
    /// the service on, and that the service's name and address are free.
    fn check_can_serve(&self, service: &CheckedService) -> Result<(), AdminError> {
        if self.registry.common().instances.all().is_empty() {
            let text = "an added service needs an instance in this process; set [turbo] instances";
            return Err(AdminError::new(AdminErrorKind::Config, text));
        }
        let name = &service.config.settings.name;
        let onion = service.keys.onion_address().to_string();
        let mut services = self.registry.all();
        services.retain(|shared| shared.command() < RunCommand::Drain);
        if services.iter().any(|shared| shared.onion == onion) {
            let text = "this process serves the key's onion address already";
            return Err(AdminError::new(AdminErrorKind::AddressTaken, text));
        }
        if services.iter().any(|shared| shared.name() == name) {
            let text = format!("there is a service {name:?} already; choose another name");
            return Err(AdminError::new(AdminErrorKind::Config, text));
        }
        Ok(())
    }

    /// Check that fewer than `count_max` added services run, and that at most `count_max` removed
    /// services still drain.
    fn check_count(&self, count_max: usize) -> Result<(), AdminError> {
        let running = self.entries.lock().len();
        let added_count = self.registry.all().iter().filter(|shared| shared.is_added).count();
        if running >= count_max {
            let text = format!(
                "the limit of {count_max} added services is reached; remove one, or raise \
                 added_services_max"
            );
            return Err(AdminError::new(AdminErrorKind::Config, text));
        }
        if added_count.saturating_sub(running) > count_max {
            let text = "too many removed services still drain; try again in a minute";
            return Err(AdminError::new(AdminErrorKind::NotYet, text));
        }
        Ok(())
    }

    /// Start a checked service, by entering it into the registry and into `entries`.
    fn serve(
        &self,
        CheckedService { definition, config, keys }: CheckedService,
    ) -> Result<AddedService, AdminError> {
        let directory = files::directory(&self.registry.common().state_dir, definition.id);
        let shared = self.registry.make_added(config, keys, directory.clone(), definition.mask);
        let shared = shared.map_err(|error| write_failed(&directory, error))?;
        self.registry.add(vec![Arc::clone(&shared)]);
        let added = AddedService::new(&shared, &self.command);
        self.entries.lock().push(AddedEntry { shared, definition });
        Ok(added)
    }
}

/// Make a removed service drain, and erase its introduction points.
fn drain(shared: &ServiceShared) {
    shared.advance_to(RunCommand::Drain);
    if let Err(error) = shared.service.end_points() {
        tracing::warn!(service = shared.name(), "cannot erase its introduction points: {error}");
    }
}

/// Turn client authorization on in a `[[service]]` table. The keys of the `count` clients will be
/// read from `directory`.
fn require_client_auth(
    table: &mut toml::Table,
    count: usize,
    directory: PathBuf,
) -> Result<(), AdminError> {
    let invalid = |text: String| Err(AdminError::invalid(vec![text]));
    if count > CLIENTS_MAX {
        return invalid(format!("a descriptor has room for {CLIENTS_MAX} clients"));
    }
    let directory = std::path::absolute(&directory).unwrap_or(directory);
    let clients =
        toml::Table::from_iter([("directory".into(), (&*directory.to_string_lossy()).into())]);
    match table.insert("clients".to_owned(), clients.into()) {
        Some(_) => invalid("clients: give keys of clients or this table, not both".to_owned()),
        None => Ok(()),
    }
}

fn copy_key(key: &MasterKey) -> MasterKey {
    MasterKey::from_tor_file_bytes(&key.to_tor_file_bytes()).expect("a key reads its own bytes")
}
