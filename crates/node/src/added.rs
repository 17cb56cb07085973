//! Services that are added and removed while the process runs.
//!
//! ```text
//!   Running, admin socket, control port --add, remove--> AddedServices --> ServiceRegistry
//!   old process of an upgrade --definitions and keys---------^
//! ```
//!
//! An added service is an ordinary member of the registry, with a directory of its own ([`files`]).
//! Its key is in memory only, so the service ends with the last process that has the key. A reload
//! leaves it alone, and the readiness of the process does not depend on it.

pub(crate) mod files;
mod request;

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustbalance_components::change_lock::ChangeLock;
use rustbalance_components::command::RunCommand;
use rustbalance_components::registry::{ServiceOptions, ServiceRegistry, ServiceShared};
use rustbalance_components::single_onion;
use rustbalance_config::FullConfig;
use rustbalance_config::full::ServiceExtension;
use rustbalance_proxy::handler::Handlers;
use rustbalance_vault::limits::CLIENTS_MAX;
use rustbalance_vault::{MasterKey, OnionAddress, Protection, ServiceKeys};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub use self::request::{AddedService, NewService, ServiceError};
use self::request::{invalid, not_now};
use crate::handlers::missing_handlers;

/// The added services of a process.
pub(crate) struct AddedServices {
    registry: Arc<ServiceRegistry>,
    change_lock: Arc<ChangeLock>,
    command: watch::Receiver<RunCommand>,
    /// The configuration in force; `None` in a process that was started without one.
    config: Mutex<Option<Arc<FullConfig>>>,
    /// Those that are not removed, the oldest first. Changed under the lock of [`ChangeLock`].
    entries: Mutex<Vec<AddedEntry>>,
}

#[derive(Clone)]
struct AddedEntry {
    form: Arc<ServiceShared>,
    definition: ServiceDefinition,
    ends_with_process: bool,
}

/// Everything but the key that the next process needs to serve an added service.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ServiceDefinition {
    /// Names the service's directory.
    id: u64,
    /// The keys of its `[[service]]`.
    table: toml::Table,
    /// The directory at which its relative paths start.
    base: PathBuf,
    /// The mode in which the service was added, and which it keeps.
    is_single_onion: bool,
}

/// A definition that was checked against this process's configuration, with its key.
pub(crate) struct CheckedService {
    definition: ServiceDefinition,
    options: ServiceOptions,
    extension: ServiceExtension,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ServiceDefinition {
    /// Check the service for a process with this configuration and these handlers.
    pub(crate) fn check(
        self,
        key: MasterKey,
        config: &FullConfig,
        handlers: &Handlers,
    ) -> Result<CheckedService, ServiceError> {
        if config.cluster.enabled {
            return Err(ServiceError::InCluster);
        }
        if self.is_single_onion != config.single_onion().is_some() {
            let text = "[single_onion] differs from the mode in which the service was added; \
                        remove the added services first";
            return Err(ServiceError::Invalid(vec![text.to_owned()]));
        }
        let (service, extension) =
            config.check_added(&self.table, &self.base).map_err(|error| invalid(&error))?;
        let mut problems = missing_handlers(&service, handlers);
        problems.extend(rustbalance_components::clients::directory_problem(&service));
        if config.vault.requires_memory && key.protection() == Protection::Plain {
            problems.push("[vault] memory = \"require\", but no more memory can be locked".into());
        }
        if !problems.is_empty() {
            return Err(ServiceError::Invalid(problems));
        }
        let options = ServiceOptions {
            settings: service.settings,
            ports: service.ports,
            circuit_limits: service.circuit_limits,
            keys: Arc::new(key.into()),
        };
        Ok(CheckedService { definition: self, options, extension })
    }
}

impl AddedServices {
    /// Takes no service before [`Self::follow`] has given it a configuration.
    pub(crate) fn new(
        registry: &Arc<ServiceRegistry>,
        change_lock: &Arc<ChangeLock>,
        command: &watch::Receiver<RunCommand>,
    ) -> AddedServices {
        AddedServices {
            registry: Arc::clone(registry),
            change_lock: Arc::clone(change_lock),
            command: command.clone(),
            config: Mutex::default(),
            entries: Mutex::default(),
        }
    }

    /// Check later services against `config`, but for the tables that only a restart changes.
    pub(crate) fn follow(&self, config: &FullConfig) {
        let mut config = config.clone();
        let mut current = lock(&self.config);
        if let Some(before) = current.as_deref() {
            config.admin = before.admin.clone();
            config.arti = before.arti.clone();
            config.cluster = before.cluster.clone();
        }
        *current = Some(Arc::new(config));
    }

    /// Serve the services of an upgrade's old process. Call it before any core runs. Blocks.
    pub(crate) fn inherit(&self, services: Vec<CheckedService>) -> Result<(), ServiceError> {
        services.into_iter().try_for_each(|service| {
            self.check_room_for(&service)?;
            self.serve(service, false).map(drop)
        })
    }

    /// Add a service. Blocks while it makes the service's directory.
    pub(crate) fn add(&self, service: NewService) -> Result<AddedService, ServiceError> {
        let NewService { mut table, key, clients, ends_with_process } = service;
        let _one_at_a_time = self.begin()?;
        let config = lock(&self.config).clone().ok_or(ServiceError::NoInstance)?;
        let common = self.registry.common();
        let id = RandomState::new().hash_one(());
        let directory = files::directory(&common.state_dir, id);
        table.entry("name").or_insert_with(|| format!("added-{:08x}", id >> 32).into());
        if !clients.is_empty() {
            authorize(&mut table, clients.len(), files::clients_directory(&directory))?;
        }
        let is_new = key.is_none();
        let key = key.unwrap_or_else(MasterKey::generate);
        let new_key = is_new.then(|| duplicate(&key));
        let base = std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/"));
        let is_single_onion = common.is_single_onion;
        let definition = ServiceDefinition { id, table, base, is_single_onion };
        let checked = definition.check(key, &config, &common.handlers)?;
        self.check_room_for(&checked)?;
        self.check_count(config.extension.added_services_max())?;
        if !is_new {
            let onion = checked.options.keys.onion_address().to_string();
            let refusal =
                single_onion::refusal(&common.state_dir, &checked.options.settings, &onion);
            refusal.map_or(Ok(()), |text| Err(ServiceError::Invalid(vec![text])))?;
        }
        let created = files::create(&directory, &clients);
        let created =
            created.map_err(|source| ServiceError::Io { path: directory.clone(), source });
        let served = created.and_then(|()| self.serve(checked, ends_with_process));
        let mut added = served.inspect_err(|_| files::erase(&directory))?;
        tracing::info!(service = added.name(), "the service is added");
        added.new_key = new_key;
        Ok(added)
    }

    /// Remove the service with this name or address. Its open streams go on for the drain time.
    pub(crate) fn remove(&self, service: &str) -> Result<(), ServiceError> {
        let is_meant = |form: &ServiceShared| {
            form.name() == service
                || form.onion == service
                || form.onion.strip_suffix(".onion") == Some(service)
        };
        let find = || lock(&self.entries).iter().find(|entry| is_meant(&entry.form)).cloned();
        // No other process has a service that ends with this one, so it can go at any time.
        let _one_at_a_time = match find() {
            Some(entry) if entry.ends_with_process => self.change_lock.lock(),
            _ => self.begin()?,
        };
        let Some(AddedEntry { form, .. }) = find() else {
            let is_configured = self.registry.configured().iter().any(|form| is_meant(form));
            return Err(if is_configured {
                ServiceError::Configured
            } else {
                ServiceError::Unknown
            });
        };
        lock(&self.entries).retain(|entry| !Arc::ptr_eq(&entry.form, &form));
        form.tell(RunCommand::Drain);
        if let Err(error) = form.service.end_points() {
            tracing::warn!(service = form.name(), "cannot erase its introduction points: {error}");
        }
        Ok(())
    }

    /// Returns the added services, the oldest first.
    pub(crate) fn list(&self) -> Vec<AddedService> {
        let entries = lock(&self.entries);
        entries.iter().map(|entry| AddedService::new(&entry.form, &self.command)).collect()
    }

    /// Returns the address of each added service, and whether the service ends with the process.
    pub(crate) fn addresses(&self) -> Vec<(OnionAddress, bool)> {
        let address = |entry: &AddedEntry| entry.form.keys.borrow().onion_address();
        lock(&self.entries).iter().map(|entry| (address(entry), entry.ends_with_process)).collect()
    }

    /// Returns the services that the new process of an upgrade shall serve, with their keys.
    #[cfg_attr(not(feature = "admin"), expect(dead_code, reason = "there is no upgrade"))]
    pub(crate) fn for_successor(&self) -> Vec<(ServiceDefinition, Arc<ServiceKeys>)> {
        let entries = lock(&self.entries);
        let lasting = entries.iter().filter(|entry| !entry.ends_with_process);
        let keys = |entry: &AddedEntry| Arc::clone(&entry.form.keys.borrow());
        lasting.map(|entry| (entry.definition.clone(), keys(entry))).collect()
    }

    /// A sentence for each configured service that has the name or the key of an added one.
    pub(crate) fn conflicts(&self, configured: &[ServiceOptions]) -> Vec<String> {
        let entries = lock(&self.entries);
        let conflict = |options: &ServiceOptions| {
            let name = &options.settings.name;
            let onion = options.keys.onion_address().to_string();
            let mut forms = entries.iter().map(|entry| &entry.form);
            let added = forms.find(|form| form.name() == name || form.onion == onion)?.name();
            Some(format!(
                "service {name:?} has the name or the key of a service that was added at run \
                 time; `rustbalance service remove {added}` removes that service"
            ))
        };
        configured.iter().filter_map(conflict).collect()
    }

    /// Remove the files that earlier processes have left. No other process may need them. Blocks.
    pub(crate) fn erase_unused_files(&self) {
        let _one_at_a_time = self.change_lock.lock();
        let forms = self.registry.all().into_iter().filter(|form| form.is_added);
        let kept: Vec<_> = forms.map(|form| form.directory.clone()).collect();
        files::erase_all_but(&self.registry.common().state_dir, &kept);
    }

    /// Remove all files at the end of the process, unless another process has the services.
    pub(crate) fn erase_files_at_end(&self) {
        if self.registry.owns_points() && !self.change_lock.is_handing_over() {
            files::erase_all_but(&self.registry.common().state_dir, &[]);
        }
    }

    /// Take the lock on changes. In an upgrade that may still fail, a change would get lost.
    fn begin(&self) -> Result<MutexGuard<'_, ()>, ServiceError> {
        let guard = self.change_lock.begin().map_err(not_now)?;
        self.registry.owns_points().then_some(guard).ok_or(ServiceError::Upgrading)
    }

    /// Check that an instance can carry the service, and that its name and address are free.
    fn check_room_for(&self, service: &CheckedService) -> Result<(), ServiceError> {
        if self.registry.common().instances.all().is_empty() {
            return Err(ServiceError::NoInstance);
        }
        let name = &service.options.settings.name;
        let onion = service.options.keys.onion_address().to_string();
        let mut forms = self.registry.all();
        forms.retain(|form| form.command() < RunCommand::Drain);
        if forms.iter().any(|form| form.onion == onion) {
            return Err(ServiceError::AddressTaken);
        }
        match forms.iter().any(|form| form.name() == name) {
            true => Err(ServiceError::NameTaken(name.clone())),
            false => Ok(()),
        }
    }

    /// Check that fewer than `most` services are added, and fewer than that many drain.
    fn check_count(&self, most: usize) -> Result<(), ServiceError> {
        let live = lock(&self.entries).len();
        let all = self.registry.all().iter().filter(|form| form.is_added).count();
        match () {
            () if live >= most => Err(ServiceError::Full(most)),
            () if all.saturating_sub(live) > most => Err(ServiceError::Draining),
            () => Ok(()),
        }
    }

    fn serve(
        &self,
        CheckedService { definition, options, extension }: CheckedService,
        ends_with_process: bool,
    ) -> Result<AddedService, ServiceError> {
        let directory = files::directory(&self.registry.common().state_dir, definition.id);
        let form = self.registry.make_added(options, &extension, directory.clone());
        let form = form.map_err(|error| ServiceError::Io {
            path: directory,
            source: std::io::Error::other(error),
        })?;
        self.registry.add(vec![Arc::clone(&form)]);
        let added = AddedService::new(&form, &self.command);
        lock(&self.entries).push(AddedEntry { form, definition, ends_with_process });
        Ok(added)
    }
}

/// Make the service of `table` private, with so many clients in `directory`.
fn authorize(
    table: &mut toml::Table,
    count: usize,
    directory: PathBuf,
) -> Result<(), ServiceError> {
    let invalid = |text: String| Err(ServiceError::Invalid(vec![text]));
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

fn duplicate(key: &MasterKey) -> MasterKey {
    MasterKey::from_tor_file_bytes(&key.to_tor_file_bytes()).expect("a key reads its own bytes")
}
