//! The control core, the thread named `control`. It runs the first Tor stack (arti's directory,
//! guard and circuit managers), publishes the services' descriptors, serves the admin socket and
//! the control port, and performs the steps of the [life cycle](crate::lifecycle).
//!
//! The control core cannot stall the data cores: it shares queues and atomics with them, but no
//! lock that is held across an await.
//!
//! Each lasting task is [`supervised`], so its panic ends neither it nor the process. The exception
//! is the life cycle: a step of a start, an upgrade or a drain cannot be repeated.

mod add_onion;
pub(crate) mod calls;
mod control_port;
mod controlled_process;
mod services;
mod without_tor;

use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::keys::vault::on_own_thread;
use crate::network::{link_ports, outages};
use crate::services::clients;
use crate::services::registry::ServiceShared;
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, maybe_done};
use rustbalance_runtime::{self as runtime, CoreId, Driver, pinning, supervised};
use rustbalance_tor::limits::NETWORK_RETRY_SECONDS;
use rustbalance_tor::{TorStack, protocols};
use rustbalance_types::clock;
use tokio::sync::watch;

use self::calls::CallReceiver;
use self::controlled_process::ControlledProcess;
use self::services::{ServiceRunner, fetch_remotes};
use crate::admin_handler::AdminHandler;
use crate::commands::CommandRunner;
use crate::commands::reload_queue::ReloadQueue;
use crate::commands::traffic::TrafficCommands;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::start;
use crate::lifecycle::steps::StartStep;
use crate::lifecycle::upgrade::{Predecessor, TakeOver};
use crate::limits;
use crate::progress;
use crate::wiring::Components;

/// Everything that the control thread owns.
pub(crate) struct ControlCore {
    process: Arc<ProcessContext>,
    commands: Arc<CommandRunner>,
    admin_handler: AdminHandler,
    /// In the new process of an upgrade: performs the upgrade's steps.
    take_over: Option<TakeOver>,
}

impl ControlCore {
    /// Start the thread. `predecessor` is the old process of an upgrade. Also returns the commands
    /// that other threads may give directly.
    pub(crate) fn spawn(
        process: ProcessContext,
        predecessor: Option<Predecessor>,
        reloads: ReloadQueue,
        calls: CallReceiver,
    ) -> std::io::Result<(JoinHandle<()>, Arc<TrafficCommands>)> {
        let process = Arc::new(process);
        let take_over = predecessor.as_ref().map(|old| TakeOver::connect(old, &process));
        let old_process = take_over.as_ref().map(|take_over| Arc::clone(&take_over.old_process));
        let commands = Arc::new(CommandRunner::new(&process, old_process.as_ref(), reloads));
        let traffic = Arc::clone(&commands.traffic);
        let admin_handler = AdminHandler::new(&process, &commands, old_process);
        let core = ControlCore { process, commands, admin_handler, take_over };
        let thread = std::thread::Builder::new().name("control".to_owned());
        Ok((thread.spawn(move || core.run(predecessor, calls))?, traffic))
    }

    fn run(self, predecessor: Option<Predecessor>, calls: CallReceiver) {
        if let Some(cpu) = self.process.resources.cpus.control
            && let Err(error) = pinning::pin_current_thread(cpu)
        {
            tracing::warn!("{error}; the control core runs unpinned");
        }
        let serve = || {
            #[cfg(feature = "fault-injection")]
            crate::fault::inject_into_control_core();
            match Driver::new() {
                Ok(driver) => driver.block_on(self.serve(predecessor, calls)),
                Err(error) => Err(format!("cannot start the control core: {error}")),
            }
        };
        // Even after a panic, stop the data cores and report the end through `progress`.
        let ended = catch_unwind(AssertUnwindSafe(serve))
            .unwrap_or_else(|_| Err("the control core panicked".to_owned()));
        self.process.lifecycle.update(LifecycleMachine::stop);
        self.process.components.data_cores.join();
        runtime::blocking::wait_for_disk();
        self.process.components.added.erase_files_at_end();
        self.process.components.events.close();
        tracing::debug!("released {}", self.process.state_dir.path().display());
        self.process.progress.send_modify(|progress| {
            progress.ended = Some(ended.err().unwrap_or_default());
        });
    }

    /// Serve until the command to stop, or until a fatal error.
    async fn serve(
        &self,
        predecessor: Option<Predecessor>,
        calls: CallReceiver,
    ) -> Result<(), String> {
        self.process.components.cores.group.enter(CoreId::CONTROL);
        self.spawn_tasks_without_tor();
        let lifecycle = &self.process.lifecycle;
        let upgrade = self.take_over.as_ref().zip(predecessor);
        let mut start_steps = start::run_steps(&self.process, upgrade).boxed_local();
        tokio::select! {
            biased;
            error = &mut start_steps => return Err(error),
            () = lifecycle.wait_until(|state| state.start_step() == StartStep::Directory) => {}
            () = lifecycle.wait_until(|state| !state.is_serving()) => return Ok(()),
        }
        // The socket stays until the state is stored: it shows that this process still runs.
        let mut admin_socket =
            supervised("admin socket", || self.admin_handler.serve()).boxed_local();
        let mut tasks = self.run_tasks(start_steps, &mut admin_socket, calls).boxed_local();
        if self.process.uses_tor {
            tokio::select! {
                biased;
                () = self.wait_while_protocol_required() => {}
                ended = &mut tasks => return ended,
            }
            return self.serve_with_tor(tasks).boxed_local().await;
        }
        tokio::select! {
            ended = tasks => ended,
            () = without_tor::run_services(&self.process.components) => Ok(()),
        }
    }

    /// Run the tasks that last as long as the process, and need no Tor stack. `start_steps`
    /// performs the remaining steps of the start, and completes only with an error.
    async fn run_tasks(
        &self,
        start_steps: LocalBoxFuture<'_, String>,
        admin_socket: impl Future<Output = String>,
        calls: CallReceiver,
    ) -> Result<(), String> {
        let ProcessContext { components, lifecycle, progress, .. } = &*self.process;
        let Components { cores, registry, cluster, hydra, turbo, .. } = components;
        let follow_services = supervised("readiness", || {
            let owns_dir = lifecycle.state_dir_ownership();
            progress::follow_services(progress, components, self.process.is_node(), owns_dir)
        });
        let probes = supervised("probes", || self.commands.run_probes());
        let handler = &self.admin_handler;
        let as_owner = async {
            lifecycle.wait_until(LifecycleMachine::owns_state_dir).await;
            cluster.start_membership(lifecycle.state().is_successor());
            tokio::join!(
                supervised("cluster reports", || cluster.run(registry, hydra)),
                calls.serve(Arc::clone(&self.commands) as _)
            );
        };
        tokio::select! {
            error = start_steps => Err(error),
            () = follow_services => Ok(()),
            () = supervised("turbo", || turbo.run()) => Ok(()),
            () = as_owner => Ok(()),
            () = supervised("lag of cores", || cores.group.watch_lag()) => Ok(()),
            error = runtime::when_woken(admin_socket) => Err(error),
            () = runtime::when_woken(probes) => Ok(()),
            () = supervised("OnionBalance socket", || handler.serve_onionbalance()) => Ok(()),
            () = supervised("dashboard", || handler.serve_dashboard()) => Ok(()),
            () = runtime::when_woken(self.process.drain()) => Ok(()),
        }
    }

    /// Waits while the cached consensus requires a subprotocol that this program lacks. An exit
    /// would make the supervisor start the process again and again, and no status would say why.
    /// The new process of an upgrade does not wait: it fails, and the old process goes on.
    async fn wait_while_protocol_required(&self) {
        let ProcessContext { components, lifecycle, resources, .. } = &*self.process;
        while !lifecycle.state().is_successor()
            && let Some(missing) = protocols::cached(&resources.arti)
            && missing.required_at.is_some()
        {
            components.bootstrap.set_waiting_for(Some(&missing.to_string()));
            components.bootstrap.note_protocols(Some(missing));
            runtime::sleep(Duration::from_secs(NETWORK_RETRY_SECONDS)).await;
        }
    }

    /// Start the Tor stack, and run its tasks until `other_tasks` end.
    async fn serve_with_tor(
        &self,
        other_tasks: LocalBoxFuture<'_, Result<(), String>>,
    ) -> Result<(), String> {
        let ProcessContext { components, lifecycle, resources, state_dir, .. } = &*self.process;
        let Components { cores, stacks, registry, daemons, listeners, memory, turbo, .. } =
            components;
        let stack = TorStack::new(&resources.arti, stacks.plan(), stacks.share())
            .map_err(|error| error.to_string())?;
        let owns_dir = || lifecycle.state_dir_ownership();
        // Start and stop managed C tor daemons when the operator changes their number.
        let follow_daemon_count =
            supervised("number of daemons", || turbo.follow_daemons(listeners));
        let (end_daemons, daemons_end) = watch::channel(false);
        let daemons = supervised("daemons", || {
            daemons.run(&stack, owns_dir(), components.command.clone(), daemons_end.clone())
        });
        let mut daemons = std::pin::pin!(maybe_done(daemons));
        let run_daemons = async {
            let end_early = async {
                self.process.wait_for_end_of_daemons().await;
                end_daemons.send_replace(true);
            };
            tokio::join!(daemons.as_mut(), end_early, pending::<()>());
        };
        let note_protocols = |missing| components.bootstrap.note_protocols(missing);
        let protocols = supervised("subprotocols", || stack.watch_protocols(note_protocols));
        let keep_link_ports =
            supervised("link ports", || link_ports::keep(state_dir.path(), owns_dir()));
        let quota = stack.queue_quota();
        let ended = tokio::select! {
            ended = self.publish(Arc::clone(&stack)) => ended,
            ended = other_tasks => ended,
            error = protocols => Err(error.to_string()),
            () = supervised("memory", || memory.watch(registry, listeners, cores, quota)) => Ok(()),
            () = supervised("outages", || outages::watch(registry, cores, stacks)) => Ok(()),
            () = keep_link_ports => Ok(()),
            () = follow_daemon_count => Ok(()),
            () = run_daemons => Ok(()),
        };
        end_daemons.send_replace(true);
        daemons.await;
        stack.store_state();
        stacks.running().for_each(|stack| stack.store_state());
        if lifecycle.state().owns_state_dir() {
            link_ports::store_at_end(state_dir.path());
        }
        ended
    }

    /// Spawn the tasks that need no Tor directory.
    fn spawn_tasks_without_tor(&self) {
        self.watch_backends();
        self.spawn_supervised("deadlines", watch_deadlines);
        self.spawn_supervised("failed writes", repeat_failed_writes);
        self.spawn_supervised("hostname files", |components| async move {
            components.hostname_files.run(&components.registry).await;
        });
        self.spawn_supervised("recent figures", |components| {
            Arc::clone(&components.recent).watch(move || crate::status::full_status(&components))
        });
        self.spawn_supervised("bottleneck", |components| async move {
            components.bottleneck.run(|| crate::status::observe(&components)).await;
        });
        self.spawn_supervised("events", |components| async move {
            let status = || crate::status::full_status(&components);
            components.events.run(status, || components.cluster.roulette().level).await;
        });
        if self.process.config.control.listen.is_some() {
            let log_book = self.process.log_book.clone();
            self.spawn_supervised("control port's events", move |components| {
                control_port::send_events(components, log_book.clone())
            });
        }
        runtime::spawn(control_port::serve(ControlledProcess {
            process: Arc::clone(&self.process),
            commands: Arc::clone(&self.commands),
        }));
    }

    fn spawn_supervised<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        start: impl Fn(Components) -> F + Send + 'static,
    ) {
        let components = self.process.components.clone();
        runtime::spawn(supervised(name, move || start(components.clone())));
    }

    /// Run health checks and name look-ups for each service's backends, from the moment when the
    /// service is registered. They need no Tor, so they finish before the first client can connect.
    fn watch_backends(&self) {
        let registry = Arc::clone(&self.process.components.registry);
        runtime::spawn(async move {
            let watch = |service: Arc<ServiceShared>| {
                runtime::spawn(rustbalance_proxy::health::watch(Arc::downgrade(&service.proxy)));
                futures::future::ready(())
            };
            registry.for_each(watch).await;
        });
    }

    /// Get a Tor directory, give the stack to the data cores, and publish once the life cycle
    /// allows that.
    async fn publish(&self, stack: Arc<TorStack>) -> Result<(), String> {
        let ProcessContext { components, config, .. } = &*self.process;
        let Components { bootstrap, stacks, registry, .. } = components;
        bootstrap.note_stack(&stack);
        let note_progress = |progress| bootstrap.note_progress(progress);
        // Several stacks must use different guards. The task that separates them has to run as soon
        // as there is a directory, since a stack requests no circuit until it knows which guards
        // are its own.
        let separate_guards = async {
            if stacks.count() > 1 {
                supervised("guards of stacks", || stack.keep_guards_apart()).await;
            }
            pending::<()>().await;
        };
        let mut separate_guards = std::pin::pin!(separate_guards);
        tokio::select! {
            () = supervised("progress of the start", || stack.watch_bootstrap(note_progress)) => {}
            () = &mut separate_guards => {}
            done = supervised("first directory", || stack.bootstrap()) => {
                done.map_err(|error| error.to_string())?;
            }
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
        tokio::select! {
            () = start::wait_until_may_publish(&self.process) => {}
            () = &mut externals => {}
            () = &mut separate_guards => {}
        }
        bootstrap.set_waiting_for(None);
        let runner =
            ServiceRunner { components, stack: &stack, pool: &pool, drain_timeout: config.drain };
        let services = registry.for_each(|service| runner.run(service));
        let close_absent_points = || components.cluster.close_absent_points(&pool);
        tokio::select! {
            _ = futures::future::join3(services, externals, separate_guards) => {}
            () = supervised("points of absent nodes", close_absent_points) => {}
        }
        Ok(())
    }
}

/// Enforce two kinds of deadline. Close the circuits of revoked clients. Drop the copy of the keys
/// that was made for the new process of an upgrade, once that process has had time to read it. This
/// is a separate task, so that it runs in every state of a service or an upgrade.
async fn watch_deadlines(components: Components) {
    loop {
        clients::disconnect_due(&components.registry, clock::now());
        components.vault.unlocker().expire_handed_over(clock::now());
        runtime::sleep_aligned(Duration::from_millis(limits::DISCONNECT_POLL_MS)).await;
    }
}

/// Repeat the writes of the commands that hold in memory only: a wipe, or a client's removal. Also
/// keep the records of the addresses up to date.
async fn repeat_failed_writes(components: Components) {
    let Components { registry, recorder, vault, change_lock, .. } = &components;
    loop {
        // A thread that cannot be started is tried again too.
        if vault.has_files_left() {
            let vault = Arc::clone(vault);
            let _ = on_own_thread(move || vault.remove_files_left()).await;
        }
        if !clients::are_stored(registry) {
            let registry = Arc::clone(registry);
            let lock = Arc::clone(change_lock);
            let _ = on_own_thread(move || clients::store_again(&registry, &lock)).await;
        }
        if !recorder.is_written() {
            let recorder = Arc::clone(recorder);
            let _ = on_own_thread(move || recorder.write()).await;
        }
        runtime::sleep_aligned(Duration::from_millis(limits::WRITE_RETRY_MS)).await;
    }
}
