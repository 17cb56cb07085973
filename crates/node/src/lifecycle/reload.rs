//! Applies a changed configuration: adds, changes and removes services while the other services
//! keep running. SIGHUP and `Running::reconfigure` lead here.
//!
//! A service is identified by its onion address. When its name or its settings change, a new
//! generation of the service starts while the old generation keeps running. The new generation
//! establishes introduction points and publishes; only then does the old generation close its
//! points. The old generation's open streams run to their end. The newest generation's list of
//! authorized clients applies to all generations at once.

mod outcome;
mod refusals;
mod withdrawn_clients;

use std::sync::Arc;

use crate::change_lock::{ChangeError, ChangeLock};
use crate::keys::vault::{SealedKeysContext, VaultError};
use crate::run_command::{ChangeKind, RunCommand};
use crate::services::registry::{
    KeyedService, ServiceRegistry, ServiceShared, needs_new_generation, reconfigure,
};
use rustbalance_config::{FullConfig, check_ports, restart, workload};
use rustbalance_host::sizing::turbo_options;
use rustbalance_proxy::config::PortConfig;
use rustbalance_status::Engine;

use super::wanted_services::wanted_services;
use crate::error::{Cause, Error, ErrorKind};
use crate::notice::Notice;
use crate::preflight::compare::RunningServices;
use crate::preflight::keys::{CheckedKeys, MayWithhold, check_keys};
use crate::preflight::{address_warnings, unused_socket_warnings};
use crate::services::added::invalid;
use crate::services::clients::private_key_problems;
use crate::services::handlers::missing_handlers;
use crate::status::full_status;
use crate::wiring::Components;

/// The changes that [`crate::Running::reconfigure`] has begun, by service name.
///
/// A service is in no list if only its ports, backends or circuit limits have changed. A service
/// that keeps its name and gets another key is in both `added` and `removed`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changes {
    /// Services with a new onion address. Clients reach them once their descriptors are published.
    pub added: Vec<String>,
    /// Services that keep their address under another name or with other settings.
    pub changed: Vec<String>,
    /// Services that now drain and then end.
    pub removed: Vec<String>,
    /// Whether a `[[listen]]` socket was opened or closed.
    pub listeners: bool,
    /// The numbers of instances that change from or to 0, and so only at a restart, by their keys.
    pub deferred: Vec<String>,
}

impl Components {
    /// Applies `config`. `Running::reconfigure` documents the effects.
    pub(crate) fn reload(
        &self,
        config: &FullConfig,
        started_with: &FullConfig,
        mut notify: impl FnMut(Notice),
    ) -> Result<Changes, Error> {
        self.check_reloadable(config, started_with)?;
        let lock_count = *self.vault.lock_count();
        let unlocker = self.vault.unlocker();
        // Encrypted key files are opened as the new `[vault] unlock` says.
        unlocker.follow(&config.vault.unlock);
        let running = RunningServices::of(&full_status(self));
        let keys = check_keys(config, unlocker, MayWithhold::AsBefore(&running));
        let keys = keys.map_err(|problems| {
            Error::new(ErrorKind::Key, problems.into_iter().map(|problem| problem.text).collect())
        })?;
        let mut notices = Vec::new();
        let result = self.apply_locked(config, keys, lock_count, |notice| notices.push(notice));
        // `notify` is called only after the change lock is released, since it may request another
        // change.
        notices.into_iter().for_each(&mut notify);
        let changes = result?;
        let unused_sockets = unused_socket_warnings(self.listeners.sockets(), config);
        for warning in unused_sockets.into_iter().chain(address_warnings(config)) {
            notify(Notice::Warning(warning));
        }
        let served = self.registry.configured();
        if let Some(warning) = served.iter().find_map(|generation| generation.why_change_waits()) {
            notify(Notice::Warning(warning.to_owned()));
        }
        Ok(changes)
    }

    /// Applies only the ports of the service `name`, with the checks of a reload.
    pub(crate) fn set_ports(&self, name: &str, ports: &[PortConfig]) -> Result<(), Error> {
        let _one_at_a_time = self.change_lock.begin().map_err(change_error)?;
        // After a reload, several generations of a service may share one proxy.
        let services = self.registry.one_per_proxy(|shared| shared.name() == name);
        if services.is_empty() {
            return Err(Error::config(vec![format!("there is no service {name:?}")]));
        }
        let config = Arc::clone(&self.config.borrow());
        let checked = check_ports(&config, name, ports).map_err(|error| invalid(&error))?;
        let mut problems = missing_handlers(&checked, &self.registry.common().handlers);
        problems.extend(private_key_problems(&checked));
        if !problems.is_empty() {
            return Err(Error::config(problems));
        }
        services.iter().for_each(|shared| shared.proxy.set_ports(ports.to_vec()));
        Ok(())
    }

    /// The part of [`Self::reload`] that runs under the [`ChangeLock`], which allows one
    /// change at a time. It changes nothing until its checks have passed.
    ///
    /// Locking the vault wipes the decrypted keys from memory. `lock_count` is how often the vault
    /// had been locked before `keys` were read. If the count has risen since, the change is
    /// refused.
    fn apply_locked(
        &self,
        config: &FullConfig,
        keys: CheckedKeys,
        lock_count: u64,
        mut notify: impl FnMut(Notice),
    ) -> Result<Changes, Error> {
        let Components { registry, listeners, change_lock, added, turbo, .. } = self;
        let _one_at_a_time = change_lock.begin().map_err(change_error)?;
        let served = self.registry.configured_names();
        let mut keyless = config.services.iter().zip(&keys.keys).filter(|(_, keys)| keys.is_none());
        if keyless.any(|(service, _)| served.contains(&service.settings.name)) {
            // The keys have arrived from another node since the files were read.
            let text = "a service's keys have just arrived from another node: try again";
            return Err(Error::new(ErrorKind::Busy, vec![text.to_owned()]).transient());
        }
        let listens = listeners.plan(&config.listens).map_err(listen_error)?;
        let lock_count_guard = self.vault.lock_count();
        if *lock_count_guard != lock_count {
            return Err(Error::from_cause(ErrorKind::Busy, VaultError::LockedMeanwhile).transient());
        }
        let unlocker = self.vault.unlocker();
        let sealed_keys = SealedKeysContext { unlocker, served: registry.configured() };
        let wanted = wanted_services(config, keys, &sealed_keys, false, &mut notify)?;
        let is_none_left = wanted.is_empty() && added.list().is_empty();
        if is_none_left && (!served.is_empty() || config.cluster.enabled) {
            return Err(change_error(ChangeError::NoService));
        }
        let conflicts = added.conflicts(&wanted.keyed);
        if !conflicts.is_empty() {
            return Err(Error::config(conflicts));
        }
        let mut changes =
            change_services(registry, change_lock, wanted.keyed).map_err(change_error)?;
        self.set_config(config);
        self.hostname_files.refresh();
        self.cluster.reconfigure(wanted.receiving);
        self.vault.reconfigure(config);
        self.hydra.configure(config.hydra);
        drop(lock_count_guard);
        self.recorder.reconfigure(wanted.comparison);
        // `turbo` changes the number of instances at run time. Its engine is the kind of instance
        // whose number it changes: in-process instances, or C tor daemons (`Engine::Ctor`).
        let options = turbo_options(&workload(config));
        if turbo.engine() != options.map(|options| options.engine) {
            changes.deferred.push("[turbo] instances".to_owned());
        } else if let Some(options) = options {
            turbo.configure(options);
        }
        let has_fixed_daemons = turbo.engine() != Some(Engine::Ctor);
        if has_fixed_daemons && !self.daemons.set_wanted_count(config.ctor.instances) {
            changes.deferred.push("[ctor] instances".to_owned());
        }
        changes.deferred.iter().for_each(|key| notify(Notice::Warning(restart::zero_notice(key))));
        // Listeners change after the services, since they forward clients to the services.
        changes.listeners = listeners.apply(listens).map_err(listen_error)?;
        listeners.update_daemon_listeners().map_err(listen_error)?;
        Ok(changes)
    }

    /// Makes `config` the configuration in force. `[admin]`, `[arti]` and `[cluster]` keep their
    /// earlier values, since only a restart changes them.
    fn set_config(&self, config: &FullConfig) {
        let mut config = config.clone();
        self.config.send_modify(|in_force| {
            config.admin = in_force.admin.clone();
            config.arti = in_force.arti.clone();
            config.cluster = in_force.cluster.clone();
            *in_force = Arc::new(config);
        });
    }
}

fn change_error(error: ChangeError) -> Error {
    let kind = match error {
        ChangeError::NoService => return Error::from_cause(ErrorKind::Config, error),
        ChangeError::Ending | ChangeError::HandingOver => ErrorKind::Busy,
        ChangeError::Service(_) => ErrorKind::StateDir,
    };
    Error::from_cause(kind, error).transient()
}

fn listen_error(error: impl Into<Cause>) -> Error {
    Error::from_cause(ErrorKind::Address, error).transient()
}

/// Change the registry's services to `wanted`. The caller holds `change_lock`.
fn change_services(
    registry: &ServiceRegistry,
    change_lock: &ChangeLock,
    wanted: Vec<KeyedService>,
) -> Result<Changes, ChangeError> {
    let mut changes = Changes::default();
    let mut running = registry.all_configured();
    running.retain(|generation| generation.command() < RunCommand::Drain);
    let mut new_generations = Vec::new();
    let mut updates = Vec::new();
    let mut kept_onions = Vec::new();
    let mut key_updates = Vec::new();
    for KeyedService { config, keys } in wanted {
        let name = config.settings.name.clone();
        let onion = keys.onion_address().to_string();
        let generations: Vec<Arc<ServiceShared>> =
            running.iter().filter(|generation| generation.onion == onion).cloned().collect();
        kept_onions.push(onion);
        updates.push((generations.clone(), config.clone()));
        match generations.last() {
            Some(newest) if !needs_new_generation(newest, &config) => {
                key_updates.push((Arc::clone(newest), keys));
                continue;
            }
            Some(_) => changes.changed.push(name),
            None => changes.added.push(name),
        }
        new_generations.push(registry.make(config, keys, generations)?);
    }
    // From here on nothing fails.
    for (service, keys) in key_updates {
        service.set_keys(keys);
        registry.configure_clients(&service);
    }
    for (generations, config) in updates {
        reconfigure(&generations, &config);
    }
    for removed in running.iter().filter(|generation| !kept_onions.contains(&generation.onion)) {
        if removed.command() == RunCommand::Serve {
            changes.removed.push(removed.name().to_owned());
        }
        removed.advance_to(RunCommand::Drain);
    }
    registry.add(new_generations);
    if change_lock.allows(ChangeKind::Removal) {
        registry.name_client_lists();
        registry.erase_unused_points();
    }
    changes.removed.dedup();
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;
    use std::path::Path;
    use std::sync::Arc;

    use crate::daemons::{DaemonOptions, Daemons};
    use crate::services::registry::testing::{keys, registry, service, settings};
    use crate::traffic::listeners::Listeners;
    use rustbalance_config::ServiceConfig;
    use rustbalance_proxy::config::{BackendAddress, ListenConfig, PortConfig, PortTarget};
    use rustbalance_proxy::passed::PassedSockets;
    use rustbalance_proxy::status::BackendCommand;
    use rustbalance_status::BackendState;

    use super::{
        ChangeError, ChangeLock, Changes, KeyedService, RunCommand, ServiceRegistry,
        change_services,
    };
    use crate::lifecycle::Lifecycle;
    use crate::lifecycle::machine::LifecycleMachine;
    use crate::lifecycle::steps::{HandOverEvent, OfferFacts};

    /// A process that serves `a` and `b`.
    struct Process {
        registry: Arc<ServiceRegistry>,
        change_lock: ChangeLock,
        lifecycle: Lifecycle,
    }

    fn process(directory: &Path) -> Process {
        let registry = Arc::new(registry(directory));
        registry.add(["a", "b"].map(|key| service(&registry, key, key)).to_vec());
        let lifecycle = Lifecycle::new(LifecycleMachine::new());
        Process { registry, change_lock: lifecycle.new_change_lock(), lifecycle }
    }

    impl Process {
        /// Serve the `wanted` services from now on.
        fn set_services(&self, wanted: Vec<KeyedService>) -> Result<Changes, ChangeError> {
            let _one_at_a_time = self.change_lock.begin()?;
            change_services(&self.registry, &self.change_lock, wanted)
        }

        /// Returns an empty set of listeners.
        fn listeners(&self) -> Listeners {
            let daemons = Daemons::new(DaemonOptions::default(), &self.registry);
            Listeners::new(1, PassedSockets::default(), &self.registry, &Arc::new(daemons))
        }
    }

    /// Returns a service with `points` introduction points, whose key is the file `key`.
    fn keyed(directory: &Path, key: &str, name: &str, points: u8) -> KeyedService {
        let config = ServiceConfig::new(settings(name, points), Vec::new());
        KeyedService { config, keys: keys(directory, key) }
    }

    /// The names of `services`.
    fn names(services: &[&str]) -> Vec<String> {
        services.iter().map(|&name| name.to_owned()).collect()
    }

    #[test]
    fn a_service_is_known_by_its_address() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let process = process(at);
        let change = |wanted: Vec<KeyedService>| process.set_services(wanted);
        let as_before = change(vec![keyed(at, "a", "a", 3), keyed(at, "b", "b", 3)]);
        assert_eq!(as_before.expect("it serves"), Changes::default());
        assert_eq!(process.registry.all().len(), 2);

        // Another key under an old name, and an old key under another name.
        let changes = change(vec![keyed(at, "c", "a", 3), keyed(at, "b", "new", 3)]);
        let expected = Changes {
            added: names(&["a"]),
            changed: names(&["new"]),
            removed: names(&["a"]),
            ..Changes::default()
        };
        assert_eq!(changes.expect("it serves"), expected);
        let all = process.registry.all();
        let commands: Vec<_> =
            all.iter().map(|generation| (generation.first_name(), generation.command())).collect();
        let serve = RunCommand::Serve;
        let expected = [("a", RunCommand::Drain), ("b", serve), ("new", serve), ("a", serve)];
        assert_eq!(commands, expected);
        let replaced = all[2].take_control_part().expect("no publisher runs").replaces;
        assert!(replaced.len() == 1 && Arc::ptr_eq(&replaced[0], &all[1]));
        // The new generation shares the state of backends and circuits, which is reported only
        // once.
        assert!(Arc::ptr_eq(&all[2].proxy, &all[1].proxy));
        assert_eq!(process.registry.one_per_proxy(|_| true).len(), 3);
        assert_eq!(
            process.registry.one_per_proxy(|generation| generation.name() == "new").len(),
            1
        );
        assert!(all[3].take_control_part().expect("no publisher runs").replaces.is_empty());

        // Again before the first change has been published: both older generations are replaced.
        let changes = change(vec![keyed(at, "b", "new", 2)]);
        let expected =
            Changes { changed: names(&["new"]), removed: names(&["a"]), ..Changes::default() };
        assert_eq!(changes.expect("it serves"), expected);
        let newest = process.registry.generations(&all[1].onion).pop().expect("it is served");
        assert_eq!(newest.take_control_part().expect("no publisher runs").replaces.len(), 2);
    }

    #[test]
    fn backends_keep_their_commands_when_a_service_gets_other_settings() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let process = process(at);
        let address = BackendAddress::Unix(at.join("app.sock"));
        let with = |points| {
            let target = PortTarget::backends([address.clone()]);
            let [mut a, b] = ["a", "b"].map(|key| keyed(at, key, key, points));
            a.config.ports = vec![PortConfig::new(80, target)];
            vec![a, b]
        };
        process.set_services(with(3)).expect("it serves");
        let proxy = Arc::clone(&process.registry.all()[0].proxy);
        assert_eq!(
            proxy.set_backend_command(&address.to_string(), None, BackendCommand::Maintenance),
            1
        );
        process.set_services(with(4)).expect("it serves");
        let generations = process.registry.all();
        let generations: Vec<_> =
            generations.iter().filter(|generation| generation.name() == "a").collect();
        assert_eq!(generations.len(), 2);
        assert_eq!(generations[1].proxy.status()[0].state, BackendState::Maintenance);
    }

    #[test]
    fn a_reload_erases_stored_points_only_after_the_take_over() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let process = process(at);
        let unused = process.registry.common().state_dir.join("points/unused");
        for state in [LifecycleMachine::taking_over(), LifecycleMachine::new()] {
            process.lifecycle.update(|machine| *machine = state);
            std::fs::create_dir_all(&unused).expect("there is room");
            process.set_services(vec![keyed(at, "a", "a", 3)]).expect("the process serves");
            assert_eq!(unused.exists(), state.is_successor());
        }
    }

    /// A listener of the service `a`.
    fn listen(address: BackendAddress, backlog: u32) -> ListenConfig {
        ListenConfig {
            address,
            service: "a".to_owned(),
            virtual_port: Some(80),
            proxy_protocol: false,
            backlog,
        }
    }

    #[test]
    fn a_listener_that_cannot_be_opened_costs_no_other_at_a_take_over() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let listeners = process(directory.path()).listeners();
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback is up");
        let address = taken.local_addr().expect("it is bound");
        let ours = listen(BackendAddress::Unix(directory.path().join("listener.sock")), 10);
        let wanted = [listen(BackendAddress::Tcp(address), 10), ours.clone()];
        let failed = listeners.rebind(&wanted);
        assert_eq!(failed.len(), 1);
        assert!(failed[0].to_string().contains(&address.to_string()), "{}", failed[0]);
        let serving = listeners.all();
        assert_eq!(serving.iter().map(|listener| listener.config()).collect::<Vec<_>>(), [&ours]);
        listeners.end();
    }

    #[test]
    fn a_listener_that_cannot_be_opened_changes_no_other() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let listeners = process(directory.path()).listeners();
        let path = directory.path().join("listener.sock");
        let ours = |backlog| listen(BackendAddress::Unix(path.clone()), backlog);
        let inode = || std::fs::metadata(&path).map(|file| file.ino()).expect("the socket exists");
        assert!(listeners.set(&[ours(10)]).expect("the path is free"));
        let before = inode();
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback is up");
        let taken = BackendAddress::Tcp(taken.local_addr().expect("it is bound"));
        // The first listener has changed settings, and could be opened.
        let wanted = [ours(20), listen(taken, 10)];
        listeners.set(&wanted).expect_err("one is taken");
        assert_eq!(inode(), before);
        assert_eq!(listeners.all()[0].config(), &ours(10));
        assert!(listeners.set(&wanted[..1]).expect("it can be ours again"));
        assert_ne!(inode(), before);
        assert!(!listeners.set(&wanted[..1]).expect("nothing changes"));
        listeners.end();
        assert!(!path.exists());
    }

    #[test]
    fn a_process_that_ends_or_hands_over_changes_nothing() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let process = process(at);
        let refused = |wanted| process.set_services(wanted).expect_err("it is refused");
        process
            .lifecycle
            .update(|machine| machine.offer(OfferFacts::default()))
            .expect("it serves");
        assert!(matches!(refused(vec![keyed(at, "a", "a", 4)]), ChangeError::HandingOver));
        process.lifecycle.update(|machine| machine.hand_over(HandOverEvent::Failed));
        process.lifecycle.update(|machine| machine.drain(false));
        assert!(matches!(refused(vec![keyed(at, "a", "a", 4)]), ChangeError::Ending));
        let all = process.registry.all();
        let commands: Vec<_> = all.iter().map(|generation| generation.command()).collect();
        assert_eq!(commands, [RunCommand::Serve; 2]);
    }
}
