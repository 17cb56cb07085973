//! The control core, the thread named `control`. It runs the first Tor stack (arti's directory,
//! guard and circuit managers), publishes the services' descriptors, serves the admin socket and
//! the control port. It also performs the steps of the [life cycle](crate::lifecycle).
//!
//! Other threads, the *data cores*, carry the clients. The control core cannot stall them: it
//! shares queues and atomics with them, but no lock that is held across an await.

mod add_onion;
mod control_port;
mod controlled_process;
mod services;

use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use rustbalance_components::registry::ServiceShared;
use rustbalance_components::{clients, link_ports, outages};
use rustbalance_config::full::ControlKeys;
use rustbalance_runtime::{self as runtime, CoreId, Driver, pinning};
use rustbalance_tor::{ArtiSettings, OnionClient, TorStack};
use rustbalance_types::clock;
use rustbalance_types::log_book::LogBook;
use rustbalance_types::state_dir::StateDir;
use tokio::sync::watch;

use self::controlled_process::ControlledProcess;
use self::services::{ServiceRunner, fetch_remotes};
use crate::admin_handler::AdminHandler;
use crate::control_port::ReloadQueue;
use crate::lifecycle::Lifecycle;
use crate::lifecycle::drain::ProcessDrain;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::steps::{StartStep, StepOutcome};
use crate::lifecycle::upgrade::{Predecessor, TakeOver};
use crate::limits;
use crate::progress::{self, Progress};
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
    /// Reports the process's state, such as readiness, to the `Running` handle.
    pub(crate) progress: watch::Sender<Progress>,
    pub(crate) lifecycle: Lifecycle,
    /// Locked until this process ends, or until another process takes over.
    pub(crate) state_dir: Arc<StateDir>,
    /// In the new process of an upgrade: performs the upgrade's steps.
    pub(crate) take_over: Option<TakeOver>,
    /// The dialogue with the old process, until `take_over` continues it.
    pub(crate) predecessor: Option<Predecessor>,
    /// The control port's settings (`[control]`), as they were at the start.
    pub(crate) control_keys: ControlKeys,
    /// Takes the reload requests that arrive on the control port.
    pub(crate) reloads: ReloadQueue,
    /// The log's newest lines, for the control port's events.
    pub(crate) log_book: Option<Arc<dyn LogBook>>,
}

impl ControlCore {
    pub(crate) fn spawn(self) -> std::io::Result<JoinHandle<()>> {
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
        self.lifecycle.update(LifecycleMachine::stop);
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
        let predecessor = self.predecessor.take();
        let lifecycle = &self.lifecycle;
        let commanded_to_end = || lifecycle.wait_until(|state| !state.is_serving());
        tokio::select! {
            () = self.components.cores.all_up() => self.finish_step(StartStep::Cores),
            () = commanded_to_end() => return Ok(()),
        }
        let mut upgrade = match self.take_over.as_ref().zip(predecessor) {
            Some((take_over, predecessor)) => take_over.run(predecessor).boxed_local(),
            None => {
                link_ports::load(self.state_dir.path());
                pending().boxed_local()
            }
        };
        tokio::select! {
            biased;
            error = &mut upgrade => return Err(error),
            () = lifecycle.wait_until(|state| state.start_step() == StartStep::Directory) => {}
            () = commanded_to_end() => return Ok(()),
        }
        self.serve_with_tor(upgrade).boxed_local().await
    }

    /// Start the Tor stack, and run every task that lasts as long as the process. `upgrade` runs
    /// the rest of an upgrade, and completes only with an error.
    async fn serve_with_tor(&self, upgrade: LocalBoxFuture<'_, String>) -> Result<(), String> {
        let Components { cores, stacks, registry, daemons, listeners, memory, turbo, .. } =
            &self.components;
        let stack = TorStack::new(&self.arti, stacks.plan(), stacks.share())
            .map_err(|error| error.to_string())?;
        let owns_dir = || self.lifecycle.state_dir_ownership();
        let mut admin = std::pin::pin!(self.admin_handler.serve());
        let follow_services =
            progress::follow_services(&self.progress, &self.components, self.is_node, owns_dir());
        let drain = ProcessDrain {
            components: &self.components,
            lifecycle: &self.lifecycle,
            progress: &self.progress,
            step_time_max: self.drain_timeout,
            is_node: self.is_node,
        };
        let run_cluster = async {
            let Components { cluster, hydra, .. } = &self.components;
            self.lifecycle.wait_until(LifecycleMachine::owns_state_dir).await;
            cluster.start_membership(self.lifecycle.state().is_successor());
            cluster.run(registry, hydra).await;
        };
        // Start and stop managed C tor daemons when the operator changes their number.
        let follow_daemon_count = turbo.follow_daemons(listeners);
        let (end_daemons, daemons_end) = watch::channel(false);
        let daemons = daemons.run(&stack, owns_dir(), self.components.command.clone(), daemons_end);
        let mut daemons = std::pin::pin!(daemons);
        let ended = tokio::select! {
            ended = self.publish(Arc::clone(&stack)) => ended,
            error = upgrade => Err(error),
            error = stack.watch_protocols() => Err(error.to_string()),
            () = follow_services => Ok(()),
            () = memory.watch(registry, listeners, cores, stack.queue_quota()) => Ok(()),
            () = turbo.run() => Ok(()),
            () = outages::watch(registry, cores, stacks) => Ok(()),
            () = link_ports::keep(self.state_dir.path(), owns_dir()) => Ok(()),
            () = run_cluster => Ok(()),
            () = follow_daemon_count => Ok(()),
            () = cores.group.watch_lag() => Ok(()),
            error = &mut admin => Err(error),
            () = self.admin_handler.serve_onionbalance() => Ok(()),
            () = self.admin_handler.serve_dashboard() => Ok(()),
            () = drain.run() => Ok(()),
            () = daemons.as_mut() => Ok(()),
        };
        end_daemons.send_replace(true);
        daemons.await;
        stack.store_state();
        if self.lifecycle.state().owns_state_dir() {
            link_ports::store_at_end(self.state_dir.path());
        }
        ended
    }

    /// Report a step that every start has. No action follows such a step.
    fn finish_step(&self, step: StartStep) {
        self.lifecycle.update(|machine| machine.start_step_ended(step, StepOutcome::Done));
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
        if self.control_keys.listen.is_some() {
            runtime::spawn(control_port::send_events(
                self.components.clone(),
                self.log_book.clone(),
            ));
        }
        runtime::spawn(control_port::serve(process, self.lifecycle.clone()));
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

    /// Get a Tor directory, give the stack to the data cores, and publish once the life cycle
    /// allows that.
    async fn publish(&self, stack: Arc<TorStack>) -> Result<(), String> {
        let Components { bootstrap, stacks, registry, onion_clients, .. } = &self.components;
        let note_progress = |progress| bootstrap.note_progress(progress);
        // Several stacks must use different guards. The task that separates them has to run as soon
        // as there is a directory, since a stack requests no circuit until it knows which guards
        // are its own.
        let separate_guards = async {
            if stacks.count() > 1 {
                stack.keep_guards_apart().await;
            }
            pending::<()>().await;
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
        self.finish_step(StartStep::Directory);
        if !self.lifecycle.state().may_start_publishers() {
            bootstrap.set_waiting_for(Some("about to take over"));
        }
        tokio::select! {
            () = self.lifecycle.wait_until(LifecycleMachine::may_start_publishers) => {}
            () = &mut externals => {}
            () = &mut maintenance => {}
        }
        bootstrap.set_waiting_for(None);
        let client = OnionClient::new(&pool, &self.arti).map_err(|error| error.to_string())?;
        onion_clients.register(CoreId::CONTROL, client);
        let runner = ServiceRunner {
            components: &self.components,
            stack: &stack,
            pool: &pool,
            drain_timeout: self.drain_timeout,
        };
        let services = registry.for_each(|service| runner.run(service));
        futures::future::join3(services, externals, maintenance).await;
        Ok(())
    }
}
