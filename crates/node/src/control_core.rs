//! The control core, the thread named `control`. It runs the first Tor stack (arti's directory,
//! guard and circuit managers), publishes the services' descriptors, serves the admin socket and
//! the control port, and sequences the shutdown.
//!
//! Other threads, the *data cores*, carry the clients. The control core cannot stall them: it
//! shares queues and atomics with them, but no lock that is held across an await.

mod add_onion;
mod control_port;
mod controlled_process;
#[path = "lifecycle/drain.rs"]
mod drain;
#[path = "lifecycle/passed_connections.rs"]
mod passed_connections;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_components::command::RunCommand;
use rustbalance_components::keys::vault::renewal;
use rustbalance_components::registry::{ControlPart, ServiceShared};
use rustbalance_components::stacks::Stacks;
use rustbalance_components::{clients, health, link_ports, outages};
use rustbalance_config::full::ControlKeys;
use rustbalance_onion::Publisher;
use rustbalance_onion::external::remote;
use rustbalance_onion::publish::fence::Fence;
use rustbalance_onion::publish::notice::UploadObserver;
use rustbalance_onion::publish::permit::Reason;
use rustbalance_onion::status::{PublisherStatus, ServiceState};
use rustbalance_proxy::config::ListenConfig;
use rustbalance_runtime::{self as runtime, CoreId, Driver, pinning};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::{ArtiSettings, OnionClient, TorStack};
use rustbalance_types::clock;
use rustbalance_types::log_book::LogBook;
use rustbalance_types::state_dir::StateDir;
use rustbalance_vault::ServiceKeys;
use tokio::sync::watch;

use self::controlled_process::ControlledProcess;
use crate::admin_handler::{AdminHandler, Predecessor, Successor};
use crate::control_port::ReloadQueue;
use crate::limits;
use crate::running::Progress;
use crate::wiring::Components;

/// Everything that the control thread owns.
pub(crate) struct ControlCore {
    pub(crate) components: Components,
    pub(crate) admin_handler: Arc<AdminHandler>,
    /// The CPU that the thread is pinned to, if any.
    pub(crate) cpu: Option<usize>,
    pub(crate) arti: ArtiSettings,
    /// Whether the process is a node of a cluster. A node may start before it has any service,
    /// since the keys may come from another node later.
    pub(crate) is_node: bool,
    /// How long open streams may continue when a service or the process ends.
    pub(crate) drain_timeout: Duration,
    /// Listeners to open once the old process of an upgrade has released them.
    pub(crate) listens: Vec<ListenConfig>,
    /// Reports the process's state, such as readiness, to the `Running` handle.
    pub(crate) progress: watch::Sender<Progress>,
    /// Commands all threads to drain or stop.
    pub(crate) command: watch::Sender<RunCommand>,
    /// Locked until this process ends, or until another process takes over.
    pub(crate) state_dir: Arc<StateDir>,
    /// The old process of an upgrade.
    pub(crate) predecessor: Option<Predecessor>,
    /// Whether this process holds the state directory; in an upgrade, not until the old one
    /// releases it.
    pub(crate) owns_state_dir: watch::Sender<bool>,
    /// The control port's settings (`[control]`), as they were at the start.
    pub(crate) control_keys: ControlKeys,
    /// Takes the reload requests that arrive on the control port.
    pub(crate) reloads: ReloadQueue,
    /// The log's newest lines, for the control port's events.
    pub(crate) log_book: Option<Arc<dyn LogBook>>,
}

impl ControlCore {
    pub(crate) fn spawn(self) -> std::io::Result<JoinHandle<()>> {
        if let Some(predecessor) = &self.predecessor {
            self.admin_handler.connect_to_old_process(predecessor);
        }
        std::thread::Builder::new().name("control".to_owned()).spawn(move || self.run())
    }

    fn run(mut self) {
        if let Some(cpu) = self.cpu
            && let Err(error) = pinning::pin_current_thread(cpu)
        {
            tracing::warn!("{error}; the control core runs unpinned");
        }
        let serve = || {
            #[cfg(feature = "fault-injection")]
            rustbalance_components::fault::inject_into_control_core();
            match Driver::new() {
                Ok(driver) => driver.block_on(self.serve()),
                Err(error) => Err(format!("cannot start the control core: {error}")),
            }
        };
        // Even after a panic, stop the data cores and report the end through `progress`.
        let ended = catch_unwind(AssertUnwindSafe(serve))
            .unwrap_or_else(|_| Err("the control core panicked".to_owned()));
        self.command.send_replace(RunCommand::Stop);
        self.components.data_cores.join();
        runtime::blocking::wait_for_disk();
        self.components.added.erase_files_at_end();
        tracing::debug!("released {}", self.state_dir.path().display());
        self.progress.send_modify(|progress| {
            progress.ended = Some(ended.err().unwrap_or_default());
        });
    }

    /// Serve until the command to stop, or until a fatal error.
    async fn serve(&mut self) -> Result<(), String> {
        self.components.cores.group.enter(CoreId::CONTROL);
        self.spawn_tasks_without_tor();
        let mut command = self.components.command.clone();
        tokio::select! {
            () = self.components.cores.all_up() => {}
            _ = command.wait_for(|command| *command != RunCommand::Serve) => return Ok(()),
        }
        let predecessor = self.predecessor.take();
        if let Some(predecessor) = &predecessor {
            self.progress.send_modify(|progress| progress.takes_over = true);
            tokio::select! {
                begun = self.admin_handler.begin_upgrade(predecessor) => begun?,
                _ = command.wait_for(|command| *command != RunCommand::Serve) => return Ok(()),
            }
        } else {
            link_ports::load(self.state_dir.path());
        }
        let Components { cores, stacks, registry, daemons, listeners, memory, turbo, .. } =
            &self.components;
        let stack = TorStack::new(&self.arti, stacks.plan(), stacks.share())
            .map_err(|error| error.to_string())?;
        let is_upgrade = predecessor.is_some();
        let owns_dir = || self.owns_state_dir.subscribe();
        let mut admin = std::pin::pin!(self.admin_handler.serve(owns_dir(), is_upgrade));
        let onionbalance = self.admin_handler.serve_onionbalance(owns_dir(), is_upgrade);
        let dashboard = self.admin_handler.serve_dashboard(owns_dir(), is_upgrade);
        let publish = self.publish(Arc::clone(&stack), predecessor);
        let watch_progress = self.watch_progress();
        let mut cluster_may_start = owns_dir();
        let run_cluster = async {
            let Components { cluster, hydra, .. } = &self.components;
            if cluster_may_start.wait_for(|owns| *owns).await.is_ok() {
                cluster.start_membership(is_upgrade);
            }
            cluster.run(registry, hydra).await;
        };
        // Start and stop managed C tor daemons when the operator changes their number.
        let follow_daemon_count = turbo.follow_daemons(listeners);
        let (end_daemons, daemons_end) = watch::channel(false);
        let daemons = daemons.run(&stack, owns_dir(), self.components.command.clone(), daemons_end);
        let mut daemons = std::pin::pin!(daemons);
        let ended = tokio::select! {
            ended = publish => ended,
            error = self.admin_handler.watch_inherited_links() => Err(error),
            error = stack.watch_protocols() => Err(error.to_string()),
            () = watch_progress => Ok(()),
            () = memory.watch(registry, listeners, cores, stack.queue_quota()) => Ok(()),
            () = turbo.run() => Ok(()),
            () = outages::watch(registry, cores, stacks) => Ok(()),
            () = link_ports::keep(self.state_dir.path(), owns_dir()) => Ok(()),
            () = run_cluster => Ok(()),
            () = follow_daemon_count => Ok(()),
            () = cores.group.watch_lag() => Ok(()),
            error = &mut admin => Err(error),
            () = onionbalance => Ok(()),
            () = dashboard => Ok(()),
            () = self.drain_on_command() => Ok(()),
            () = daemons.as_mut() => Ok(()),
        };
        end_daemons.send_replace(true);
        daemons.await;
        stack.store_state();
        if *self.owns_state_dir.borrow() {
            link_ports::store_at_end(self.state_dir.path());
        }
        ended
    }

    /// Spawn the tasks that need no Tor directory.
    fn spawn_tasks_without_tor(&self) {
        self.watch_backends();
        self.watch_deadlines();
        let Components { hostname_files, registry, .. } = self.components.clone();
        runtime::spawn(async move { hostname_files.run(&registry).await });
        let components = self.components.clone();
        let recent = Arc::clone(&components.recent);
        runtime::spawn(recent.watch(move || crate::status::full_status(&components)));
        let process = ControlledProcess {
            components: self.components.clone(),
            admin_handler: Arc::clone(&self.admin_handler),
            reloads: self.reloads.clone(),
            keys: self.control_keys.clone(),
        };
        let settings = self.control_keys.clone();
        if settings.listen.is_some() {
            runtime::spawn(control_port::send_events(
                self.components.clone(),
                self.log_book.clone(),
            ));
        }
        let is_upgrade = self.predecessor.is_some();
        let owns_state_dir = self.owns_state_dir.subscribe();
        runtime::spawn(control_port::serve(process, settings, owns_state_dir, is_upgrade));
    }

    /// Run health checks and name look-ups for each service's backends, from the moment when the
    /// service is registered. They need no Tor, so they finish before the first client can connect.
    fn watch_backends(&self) {
        let registry = Arc::clone(&self.components.registry);
        runtime::spawn(async move {
            let watch = |service: Arc<ServiceShared>| {
                // `plane` is the service's proxy, with its ports and backends.
                runtime::spawn(rustbalance_proxy::health::watch(Arc::downgrade(&service.plane)));
                futures::future::ready(())
            };
            registry.for_each(watch).await;
        });
    }

    /// Enforce two kinds of deadline. Close the circuits of revoked clients. Drop the copy of the
    /// keys that was made for the new process of an upgrade, once that process has had time to read
    /// it. This is a separate task, so that it runs in every state of a service or an upgrade.
    fn watch_deadlines(&self) {
        let registry = Arc::clone(&self.components.registry);
        let vault = Arc::clone(&self.components.vault);
        runtime::spawn(async move {
            loop {
                clients::disconnect_due(&registry, clock::now());
                vault.unlocker().expire_handed_over(clock::now());
                tokio::time::sleep(Duration::from_millis(limits::DISCONNECT_POLL_MS)).await;
            }
        });
    }

    /// Get a Tor directory, give the stack to the data cores, take over from the old process if
    /// there is one, and publish.
    async fn publish(
        &self,
        stack: Arc<TorStack>,
        predecessor: Option<Predecessor>,
    ) -> Result<(), String> {
        let Components { bootstrap, stacks, registry, onion_clients, .. } = &self.components;
        let note_progress = |progress| bootstrap.note_progress(progress);
        // Several stacks must use different guards. The task that separates them has to run as soon
        // as there is a directory, since a stack requests no circuit until it knows which guards
        // are its own.
        let separate_guards = async {
            if stacks.count() > 1 {
                stack.keep_guards_apart().await;
            }
            std::future::pending::<()>().await;
        };
        let maintenance = async {
            futures::future::join(separate_guards, stack.keep_directory()).await;
        };
        let mut maintenance = std::pin::pin!(maintenance);
        tokio::select! {
            () = stack.watch_bootstrap(note_progress) => {}
            () = &mut maintenance => {}
            done = stack.bootstrap() => done.map_err(|error| error.to_string())?,
        }
        bootstrap.note_directory();
        stack.bind_guards();
        // arti stores guards only once a minute. Store them now, so that a process that is killed
        // earlier keeps its guards.
        stack.store_state();
        stacks.register(0, &stack);
        let pool = stack.circuit_pool().map_err(|error| error.to_string())?;
        // Fetch the introduction points of instances on other machines. This starts before the
        // take-over from an old process, which waits for these points too.
        let externals = registry.for_each(|service| fetch_remotes(service, pool.clone()));
        let mut externals = std::pin::pin!(externals);
        let successor = tokio::select! {
            successor = self.take_over(predecessor) => successor?,
            () = &mut externals => None,
            () = &mut maintenance => None,
        };
        bootstrap.set_waiting_for(None);
        let client = OnionClient::new(&pool, &self.arti).map_err(|error| error.to_string())?;
        onion_clients.register(CoreId::CONTROL, client);
        let services =
            registry.for_each(|service| self.run_service(service, stack.clone(), pool.clone()));
        let upgrade = async {
            match successor {
                Some(successor) => {
                    self.admin_handler.finish_upgrade(successor, &self.progress).await
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = futures::future::join3(services, externals, maintenance) => Ok(()),
            error = upgrade => Err(error),
        }
    }

    /// Publish a service until it is handed over or drains; then wait until its clients have left.
    async fn run_service(
        &self,
        service: Arc<ServiceShared>,
        stack: Arc<TorStack>,
        pool: CircuitPool,
    ) {
        let Some(control_part) = service.take_control_part() else { return };
        let serve_late_clients = async {
            service.wait_until(RunCommand::HandedOver).await;
            // Clients that hold an older descriptor still use its introduction points.
            let draining = service.wait_until(RunCommand::Drain);
            let _ = tokio::time::timeout(self.drain_timeout, draining).await;
        };
        let Components { stacks, memory, vault, cluster, hydra, .. } = &self.components;
        // `hydra` replaces flooded instances. First it decides which instances are published, and
        // which stand by as replacements.
        hydra.assign_first_roles(&service);
        // In a cluster, several nodes have the service's key. The fence is the cluster's check that
        // must approve each upload of a descriptor.
        let fence = cluster.fence(&service);
        let observer = self.components.control_port.observer(service.keys.borrow().onion_address());
        let pools = (pool, Arc::clone(stacks));
        tokio::select! {
            () = cluster.run_service(&service) => {}
            // Renews the stored credentials, which let the service publish with locked keys.
            () = renewal::run(&service, vault) => {}
            () = publish_service(&service, control_part, fence, observer, stack, pools) => {}
            () = hydra.watch(&service) => {}
            () = health::watch(&service, stacks, &memory.overload, &self.components.command) => {}
            () = serve_late_clients => {}
        }
        let replaced = service.command() == RunCommand::HandedOver;
        service.advance_to(RunCommand::Drain);
        let clients_gone = async {
            while service.service.is_busy() || service.service.open_circuits() > 0 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let deadline = async {
            if replaced {
                // Open streams are not cut while a newer generation of the service (started by a
                // reload) serves the address.
                self.components.registry.address_removed(&service.onion).await;
            }
            while service.finishes_streams.load(Ordering::Relaxed) && service.service.is_busy() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            tokio::time::sleep(self.drain_timeout).await;
        };
        tokio::select! {
            () = clients_gone => {}
            () = deadline => {}
        }
        service.service.close_circuits();
        service.advance_to(RunCommand::Stop);
        if service.is_added {
            crate::added::files::erase(&service.directory);
        }
        self.components.registry.remove(&service);
        match replaced {
            true => tracing::debug!(service = service.name(), "its older generation has ended"),
            false => tracing::info!(service = service.name(), "the service has ended"),
        }
    }

    /// Take over from the old process, if there is one. Afterwards this process holds the state
    /// directory, and so has the revision counters of the descriptors that were published last.
    async fn take_over(
        &self,
        predecessor: Option<Predecessor>,
    ) -> Result<Option<Successor>, String> {
        let Some(predecessor) = predecessor else { return Ok(None) };
        self.components.bootstrap.set_waiting_for(Some("about to take over"));
        let successor = self.admin_handler.take_over(predecessor).await?;
        self.owns_state_dir.send_replace(true);
        clients::read_all(&self.components.registry);
        for error in self.components.listeners.take_over(&self.listens) {
            // Not fatal: clients that come over Tor or through other listeners are still served.
            tracing::error!("{error}; free the address, and SIGHUP tries again");
        }
        Ok(Some(successor))
    }

    /// Keep `progress` up to date, for as long as the future is polled.
    async fn watch_progress(&self) {
        let mut bootstrap = self.components.bootstrap.subscribe();
        let mut registry = self.components.registry.subscribe();
        loop {
            registry.mark_unchanged();
            let served = self.components.registry.configured();
            let mut publishers: Vec<_> =
                served.iter().map(|service| service.publisher.subscribe()).collect();
            let onions: Vec<_> = served.iter().map(|service| service.onion.clone()).collect();
            let waiting_for = bootstrap.borrow_and_update().clone();
            let states: Vec<PublisherStatus> =
                publishers.iter_mut().map(|status| status.borrow_and_update().clone()).collect();
            self.progress.send_if_modified(|progress| {
                let before = progress.clone();
                progress.onions.clone_from(&onions);
                progress.ready |= self.is_ready(&states, waiting_for.is_none());
                progress.stands_by |= self.is_up_or_standing_by(&states) || progress.ready;
                let unready = states.iter().find(|status| status.state != ServiceState::Ready);
                let default_state = match progress.ready || self.is_node {
                    true => ServiceState::Ready,
                    false => ServiceState::Starting,
                };
                progress.state = unready.map_or(default_state, |status| status.state);
                progress.text = waiting_for
                    .clone()
                    .or_else(|| unready.and_then(|status| status.reason.clone()))
                    .unwrap_or_default();
                *progress != before
            });
            let changed = publishers.iter_mut().map(|publisher| publisher.changed().boxed());
            // `select_all` needs at least one future, but a node that still waits for its keys from
            // another node may have no service.
            let never = futures::future::pending().boxed();
            tokio::select! {
                _ = bootstrap.changed() => {}
                _ = registry.changed() => {}
                _ = futures::future::select_all(changed.chain([never])) => {}
            }
        }
    }

    /// Whether every configured service is up. If there is no such service, a process outside a
    /// cluster is ready once its bootstrap is done.
    fn is_ready(&self, publishers: &[PublisherStatus], is_bootstrapped: bool) -> bool {
        match publishers.is_empty() {
            true => !self.is_node && is_bootstrapped,
            false => publishers.iter().all(|publisher| publisher.is_up),
        }
    }

    /// Whether every configured service is up, or waits only for its cluster.
    fn is_up_or_standing_by(&self, publishers: &[PublisherStatus]) -> bool {
        match publishers.is_empty() {
            // In an upgrade, `true` lets this process replace the old one. The old process may have
            // services, so a process without any may replace it only as a node of a cluster, and
            // only once it holds the state directory.
            true => self.is_node && *self.owns_state_dir.borrow(),
            false => publishers.iter().all(|publisher| publisher.is_up || publisher.stands_by),
        }
    }
}

/// Publish one service, for as long as the future is polled. After a reload, the service's new
/// generation publishes once it has introduction points; the old generation keeps serving until
/// then.
async fn publish_service(
    service: &ServiceShared,
    control_part: ControlPart,
    fence: Option<Arc<dyn Fence>>,
    observer: UploadObserver,
    stack: Arc<TorStack>,
    (pool, stacks): (CircuitPool, Arc<Stacks>),
) {
    let ControlPart { mut revisions, replaces: old_generations } = control_part;
    // Use weak references. A generation that has left the registry must be dropped with its keys,
    // because `vault lock` finds only the keys of the generations in the registry.
    let mut old_generations: Vec<_> =
        old_generations.into_iter().map(|old| Arc::downgrade(&old)).collect();
    if !old_generations.is_empty() {
        wait_for_points(service).await;
        wait_for_keys(service).await;
        for old in old_generations.iter().filter_map(Weak::upgrade) {
            old.service.publish_right.withhold(Reason::Replaced);
            service.service.inherit_descriptors(&old.service);
        }
    }
    // Another process or another generation may have published since the revision counters were
    // read.
    if let Err(error) = revisions.reload() {
        tracing::warn!("{error}");
    }
    let onion = Arc::clone(&service.service);
    let (publisher, mut status) = Publisher::new(onion, service.keys.subscribe(), revisions);
    // The key of a service that was added at run time may have been used elsewhere before. So the
    // publisher has no history of the descriptors that the HSDirs may hold.
    let publisher = publisher.beside(fence).without_history(service.is_added).observed_by(observer);
    let publisher = publisher.with_spare_pool(Arc::new(move || stacks.spare_pool()));
    let forward_status = async {
        while status.changed().await.is_ok() {
            let latest = status.borrow_and_update().clone();
            if latest.is_up {
                let older = old_generations.drain(..).filter_map(|old| old.upgrade());
                older.for_each(|old| old.advance_to(RunCommand::HandedOver));
            }
            service.publisher.send_replace(latest);
        }
    };
    futures::future::join(publisher.run(stack, pool), forward_status).await;
}

/// Wait until the service has keys to publish with. If the operator has locked the keys
/// (`vault lock`), a new generation has none, unless credentials for publishing are stored on disk.
/// During the wait, the old generation keeps publishing with the keys that it has. Its descriptors
/// already admit the authorized clients of the new generation.
async fn wait_for_keys(service: &ServiceShared) {
    let has_keys = |keys: &Arc<ServiceKeys>| match &**keys {
        ServiceKeys::Locked(locked) => locked.stored.is_some(),
        _ => true,
    };
    if !has_keys(&service.keys.borrow()) {
        tracing::warn!(
            service = service.name(),
            "the keys are locked: of the changed settings, only ports, circuit limits and \
             [service.clients] apply before `rustbalance vault unlock`"
        );
    }
    // Cannot fail: `service` holds the sender.
    let _ = service.keys.subscribe().wait_for(has_keys).await;
}

/// Keep fetching the introduction points of a service's instances on other machines, until the
/// service is handed over or drains.
async fn fetch_remotes(service: Arc<ServiceShared>, pool: CircuitPool) {
    tokio::select! {
        // Returns at once if there are no remote instances.
        () = remote::keep(&service.service, &pool) => {}
        () = service.wait_until(RunCommand::HandedOver) => {}
    }
}

/// Wait until every instance of the service has an introduction point. After a timeout, one point
/// on any instance is enough.
async fn wait_for_points(service: &ServiceShared) {
    let deadline = clock::now() + Duration::from_secs(limits::HANDOVER_POINTS_SECONDS_MAX);
    let has_enough_points = || match clock::now() < deadline {
        true => service.service.has_points_everywhere(),
        false => service.service.has_points(),
    };
    while !has_enough_points() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
