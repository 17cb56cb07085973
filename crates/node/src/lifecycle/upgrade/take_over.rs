//! The new process's side of an upgrade. [`TakeOver::run`] performs the [`StartStep`] that the
//! state machine names, reports the step's outcome, and performs the resulting actions. It runs on
//! the control thread. The module `start` performs the two steps of every start, `Cores` and
//! `Directory`.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use crate::services::clients;
use futures::future::join_all;
use rustbalance_admin::DrainCommand;
use rustbalance_admin::revocations::OldProcess;
use rustbalance_admin::upgrade::{Predecessor, Successor};
use rustbalance_admin::visits::OldVisits;
use rustbalance_runtime as runtime;
use rustbalance_tor::{GuardShare, network};
use rustbalance_types::{circuit_number, clock};
use tokio::time::{sleep, timeout};

use super::links::{self, BorrowedLinks};
use super::{commands, old_streams, ration, revocations, visits};
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::steps::{StartAction, StartStep, StepOutcome};
use crate::limits;
use crate::services::added::AddedService;
use crate::wiring::Components;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a step. The error is a sentence for the operator.
type TakeOverResult = Result<(), String>;

/// Takes the services over from an old process.
pub(crate) struct TakeOver {
    process: Arc<ProcessContext>,
    links: BorrowedLinks,
    /// Whether the old process had a link to a guard when the upgrade began.
    old_had_guard: bool,
    /// The connection that carries revocations to the old process. It closes when that process
    /// exits.
    pub(crate) old_process: Arc<OldProcess>,
}

impl TakeOver {
    /// Opens the further connections to the old process. Call it before this process accepts a
    /// command or a client. Blocks.
    pub(crate) fn connect(predecessor: &Predecessor, process: &Arc<ProcessContext>) -> TakeOver {
        let admin_socket = process.config.admin_socket();
        if process.config.control.listen.is_some() {
            // Without the stream, the controllers lose their connections and services.
            *process.controllers.old_process.lock() = predecessor.ask_for_controllers().ok();
        }
        let old_process = OldProcess::connect(&admin_socket);
        // Keep the circuit numbers of the two processes distinct.
        circuit_number::begin_apart_from(old_process.next_serial());
        old_streams::include_in_locks(&old_process, process);
        commands::inherit(process);
        let old_had_guard = links::has_guard_link(&admin_socket);
        let links = BorrowedLinks::new(process);
        TakeOver { process: Arc::clone(process), links, old_had_guard, old_process }
    }

    /// Runs the upgrade, once the data cores run. Returns only if this process has to give up, with
    /// the reason.
    pub(crate) async fn run(&self, predecessor: Predecessor) -> String {
        self.process.progress.send_modify(|progress| progress.takes_over = true);
        // The admin socket is still the old process's.
        let old_visits = OldVisits::ask(&self.process.config.admin_socket());
        runtime::spawn(visits::follow(old_visits, Arc::clone(&self.process.components.recent)));
        let result = tokio::select! {
            biased;
            error = self.watch_old_process() => Err(error),
            () = self.send_revocations() => Ok(()),
            () = self.direct_old_drain() => Ok(()),
            result = self.run_steps(predecessor) => result,
        };
        if let Err(error) = result {
            return error;
        }
        ration::lift_limit_later(Arc::clone(&self.process)).await;
        tracing::info!("the old process has ended");
        pending().await
    }

    /// Performs the machine's steps until the start is finished.
    async fn run_steps(&self, predecessor: Predecessor) -> TakeOverResult {
        self.end_step(StartStep::Links, self.open_links(&predecessor).await)?;
        // `wake` registers the connection to the old process with this thread's runtime.
        let mut dialogue =
            predecessor.wake().map_err(|error| format!("cannot take over: {error}"))?;
        loop {
            let step = self.process.lifecycle.state().start_step();
            if step == StartStep::Finished {
                return Ok(());
            }
            tokio::select! {
                biased;
                // The machine skips some steps when the old process exits.
                () = self.process.lifecycle.wait_until(|state| state.start_step() != step) => {}
                result = self.perform(step, &mut dialogue) => self.end_step(step, result)?,
            }
        }
    }

    async fn perform(&self, step: StartStep, dialogue: &mut Successor) -> TakeOverResult {
        match step {
            StartStep::FirstPoint => self.wait_for_first_point(dialogue).await?,
            StartStep::Points => self.wait_for_points().await?,
            StartStep::AskForStateDir => {
                self.links.wait_while_guard_lost().await;
                dialogue.take().await.map_err(|error| {
                    format!("the old process did not release the state directory: {error}")
                })?;
                let process = Arc::clone(&self.process);
                // The task fails only by a panic, which the hook has logged.
                let _ = tokio::task::spawn_blocking(move || commands::inherit(&process)).await;
            }
            StartStep::LockStateDir => {
                let locked = self.process.state_dir.lock_soon().await;
                locked.map_err(|error| format!("cannot take over: {error}"))?;
            }
            StartStep::Publish => self.wait_until_published(dialogue.offer.stands_by).await?,
            StartStep::TakeSockets => self.links.take_sockets().await,
            StartStep::Notify => self.notify_old_process(dialogue).await?,
            StartStep::AwaitOldDrain => self.wait_for_old_drain(dialogue).await,
            StartStep::AwaitOldExit => {
                // A process that has closed the dialogue may still have clients and keys.
                dialogue.ended().await;
                poll_until(|| !self.old_process.is_connected()).await;
            }
            StartStep::Cores
            | StartStep::Links
            | StartStep::Directory
            | StartStep::Abandoned
            | StartStep::Finished => pending().await,
        }
        Ok(())
    }

    /// Reports the end of a step to the machine, and performs the resulting actions. Fails if this
    /// process has to give up.
    fn end_step(&self, step: StartStep, result: TakeOverResult) -> TakeOverResult {
        let Components { added, change_lock, listeners, recorder, registry, .. } =
            &self.process.components;
        self.poll_old_exit();
        let outcome = if result.is_ok() { StepOutcome::Done } else { StepOutcome::Failed };
        let error = result.err().unwrap_or_default();
        for action in
            self.process.lifecycle.update(|machine| machine.start_step_ended(step, outcome))
        {
            let services = registry.all();
            match action {
                StartAction::GiveUp => return Err(error),
                StartAction::Warn => tracing::warn!("{error}"),
                StartAction::DeferPoints => {
                    services.iter().for_each(|shared| shared.service.set_points_deferred(true));
                }
                StartAction::UseStateDir => {
                    clients::read_all(registry);
                    for error in listeners.rebind(&self.process.config.listens) {
                        // Not fatal: clients still come over Tor and through the other listeners.
                        tracing::error!("{error}; SIGHUP tries again");
                    }
                }
                StartAction::TakeAbandonedPoints => {
                    services.iter().for_each(|shared| shared.service.take_abandoned_points());
                }
                StartAction::TakeOver => {
                    services.iter().for_each(|shared| shared.service.set_points_deferred(false));
                    recorder.write_or_warn();
                    let no_change = change_lock.lock();
                    registry.name_client_lists();
                    drop(no_change);
                    registry.erase_unused_points();
                    added.erase_unused_files();
                    self.process.progress.send_modify(|progress| progress.takes_over = false);
                }
            }
        }
        Ok(())
    }

    /// Reports the old process's exit to the machine, and watches the shared links to guards.
    /// Returns only if this process has to give up, with the reason.
    async fn watch_old_process(&self) -> String {
        while self.process.lifecycle.state().is_taking_over() {
            self.poll_old_exit();
            if self.links.has_lost_guard() {
                self.allow_time_for_old_exit().await;
                // Without a connection to the old process, its exit cannot be seen. Giving up could
                // then leave the service without any process.
                let state = self.process.lifecycle.state();
                if state.gives_up_without_guard_link() && self.old_process.is_connected() {
                    let text = "a link to a guard has closed during the upgrade: the old process \
                                goes on; try again";
                    return text.to_owned();
                }
                self.links.forget();
            }
            sleep(POLL_INTERVAL).await;
        }
        pending().await
    }

    /// Returns whether the old process is known to have exited, and reports that to the machine.
    fn poll_old_exit(&self) -> bool {
        let has_exited = self.old_process.has_ended();
        if has_exited && !self.process.lifecycle.state().has_old_process_exited() {
            self.process.lifecycle.update(LifecycleMachine::old_process_exited);
        }
        has_exited
    }

    /// Waits a moment for the old process to exit. An exiting process may close its links before
    /// its connections to this process.
    async fn allow_time_for_old_exit(&self) {
        let wait_max = Duration::from_millis(limits::HANDOVER_END_MS_MAX);
        let _ = timeout(wait_max, poll_until(|| self.poll_old_exit())).await;
    }

    /// Sends the revocations of this process's services to the old process. Never returns.
    async fn send_revocations(&self) {
        self.process.lifecycle.wait_until(LifecycleMachine::may_start_publishers).await;
        revocations::send_changes(&self.old_process, &self.process.components.registry).await;
    }

    /// Applies this process's reloads and its stop to the old process's streams. Never returns.
    async fn direct_old_drain(&self) {
        old_streams::send_changes(&self.old_process, &self.process).await;
        pending().await
    }

    /// Begins to use the old process's links. If the old process offers none, the guards will see
    /// two links from one address, so this process limits its rate of new circuits.
    async fn open_links(&self, predecessor: &Predecessor) -> TakeOverResult {
        let borrowed = match predecessor.ask_for_links() {
            Ok(Some(stream)) => self.links.receive(stream).await,
            Ok(None) => {
                ration::begin_new_share(&self.process.components.stacks, &predecessor.offer).await;
                Ok(())
            }
            Err(error) => Err(error),
        };
        if borrowed.is_err() {
            self.allow_time_for_old_exit().await;
        }
        borrowed.map_err(|error| format!("cannot get the links of the old process: {error}"))
    }

    /// Waits until some instance has an introduction point, unless none needs one or the old
    /// process allows a take-over without. In any case waits for a link to a guard, if the old
    /// process has one that does not pass.
    async fn wait_for_first_point(&self, dialogue: &Successor) -> TakeOverResult {
        let Components { registry, stacks, cores, .. } = &self.process.components;
        let has_point = || {
            let services = registry.all();
            let holders: Vec<_> =
                services.iter().flat_map(|shared| shared.service.table.point_holders()).collect();
            dialogue.offer.stands_by
                || holders.is_empty()
                || holders.iter().any(|local| !local.points().is_empty())
        };
        let is_ready = async {
            while self.old_had_guard && !dialogue.shares_links() && !self.reaches_guard().await {
                sleep(POLL_INTERVAL).await;
            }
            poll_until(has_point).await;
        };
        let seconds = limits::HANDOVER_FIRST_POINT_SECONDS_MAX;
        if timeout(Duration::from_secs(seconds), is_ready).await.is_ok() {
            return Ok(());
        }
        let is_refused = stacks.running().any(|stack| stack.creates_refused_total() > 0);
        let cause = if is_refused {
            "the guards refuse circuits"
        } else if cores.group.links().iter().all(|link| link.first_hop().relay.is_none()) {
            let cause = network::unreachable(cores.group.attempts().failures);
            &cause.unwrap_or_else(|| "no guard is reachable".to_owned())
        } else {
            "no relay has answered"
        };
        let missing = if has_point() { "link to a guard" } else { "introduction point" };
        Err(format!("no {missing} within {seconds} s: {cause}; the old process goes on"))
    }

    /// Whether any stack reaches a guard.
    async fn reaches_guard(&self) -> bool {
        let stacks = Vec::from_iter(self.process.components.stacks.running());
        join_all(stacks.iter().map(|stack| stack.reaches_guard())).await.contains(&true)
    }

    /// Waits until each instance has a point, and the rate limit delays no circuit. If there are
    /// more instances than a descriptor has room for points, the surplus instances are not awaited.
    async fn wait_for_points(&self) -> TakeOverResult {
        let Components { registry, stacks, .. } = &self.process.components;
        let are_ready = || {
            registry.all().iter().all(|shared| shared.service.table.has_essential_points())
                && !ration::is_throttled(stacks)
        };
        let wait_max =
            ration::extended_timeout(registry, stacks, limits::HANDOVER_POINTS_SECONDS_MAX);
        let waited = timeout(wait_max, poll_until(are_ready)).await;
        waited.map_err(|_| "introduction points are still missing; taking over anyway".to_owned())
    }

    /// Waits until this process has published its descriptors. With `allows_standby`, it is enough
    /// that a service waits only for its cluster.
    async fn wait_until_published(&self, allows_standby: bool) -> TakeOverResult {
        let Components { registry, stacks, .. } = &self.process.components;
        let wait_max =
            ration::extended_timeout(registry, stacks, limits::HANDOVER_PUBLISH_SECONDS_MAX);
        let began = clock::now();
        let mut updates = self.process.progress.subscribe();
        let ready = updates.wait_for(|latest| latest.ready || (allows_standby && latest.stands_by));
        let is_ready = timeout(wait_max, ready).await.is_ok();
        let time_left = wait_max.saturating_sub(clock::since(began));
        if !is_ready || !self.wait_for_added_services(time_left).await {
            let seconds = wait_max.as_secs();
            return Err(format!(
                "nothing was published within {seconds} s: the old process goes on"
            ));
        }
        // Wait for the uploads that the rate limit on circuits delays. Meanwhile the old process
        // serves the clients that have its descriptor.
        let wait_max = Duration::from_secs(limits::HANDOVER_UPLOADS_SECONDS_MAX);
        let _ = timeout(wait_max, poll_until(|| !ration::is_throttled(stacks))).await;
        #[cfg(feature = "fault-injection")]
        crate::fault::while_unready().await;
        Ok(())
    }

    /// Waits until the added services are published. Returns `false` if the process has only added
    /// services, and none of them is published after `wait_max`. In all other cases a late service
    /// is tolerated, since the old process's descriptors and introduction points still work.
    async fn wait_for_added_services(&self, wait_max: Duration) -> bool {
        let services = self.process.components.added.list();
        let published = join_all(services.iter().map(AddedService::reachable));
        timeout(wait_max, published).await.is_ok()
            || services.iter().any(AddedService::is_reachable)
            || !self.process.components.registry.configured().is_empty()
    }

    async fn notify_old_process(&self, dialogue: &mut Successor) -> TakeOverResult {
        let stacks = &self.process.components.stacks;
        // An old process that does not obey ends within `drain_s`.
        let _ = Arc::clone(&self.old_process).command_drain(DrainCommand::KeepStreams).await;
        let notified = dialogue.published().await;
        // The answer may report a link that the two processes do not share.
        if self.needs_rationing(dialogue) && stacks.share().is_none() {
            stacks.set_share(Some(GuardShare::New(0)));
        }
        match notified {
            Ok(()) => Ok(()),
            Err(_) if self.poll_old_exit() => {
                Err("took over: the old process has ended early, as in a crash".to_owned())
            }
            Err(error) => Err(format!("the old process does not answer: {error}")),
        }
    }

    /// Waits while the old process still serves the clients that hold its descriptor.
    async fn wait_for_old_drain(&self, dialogue: &mut Successor) {
        tracing::info!("took over: the old process finishes its streams");
        let share = self.needs_rationing(dialogue).then_some(GuardShare::Serving);
        dialogue.drains().await;
        self.process.components.stacks.set_share(share);
        tracing::info!("the old process takes no new clients, and drains");
    }

    /// Whether a guard may see links from both processes.
    fn needs_rationing(&self, dialogue: &Successor) -> bool {
        !dialogue.shares_links() && !self.poll_old_exit()
    }
}

async fn poll_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}
