//! The old process's side of an upgrade. The admin socket's server turns each request of the new
//! process into a call of [`Succession`]. This file passes the request to the
//! state machine, and performs the actions that the machine returns. It runs on the control thread.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use crate::run_command::RunCommand;
use crate::services::clients;
use crate::services::registry::{ServiceRegistry, ServiceShared};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::revocations::OldProcess;
use rustbalance_admin::upgrade::{HandoverTerms, Succession, SuccessionError};
use rustbalance_admin::{AdminError, AdminErrorKind, DrainCommand, InheritedService, Revocation};
use rustbalance_config::DASHBOARD_SERVICE;
use rustbalance_link::handover;
use rustbalance_onion::service::permit::Reason;
use rustbalance_runtime as runtime;
use rustbalance_tor::GuardShare;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::{ServiceKeys, control_port};
use tokio::sync::watch;

use super::links::LentLinks;
use super::{old_streams, ration, revocations};
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::steps::{HandOverAction, HandOverEvent, OfferFacts, OfferRefusal};
use crate::services::added::ServiceDefinition;
use crate::services::served::files::link_to_name;
use crate::wiring::Components;

/// Hands this process's services over to a new process.
pub(crate) struct HandOverHandler {
    process: Arc<ProcessContext>,
    /// The process that this one has replaced, if any.
    predecessor: Option<Arc<OldProcess>>,
    links: LentLinks,
    /// The values of `is_bound` with which the new process has called [`Self::export_services`].
    exported: Mutex<BTreeSet<bool>>,
    /// The connection on which the new process waits for the dashboard's logins and counts.
    pub(crate) dashboard_stream: Mutex<Option<UnixStream>>,
    /// Signals that an upgrade has failed, and that this process continues.
    resumed: watch::Sender<()>,
}

impl Succession for HandOverHandler {
    fn offer(&self, settings: Option<&str>) -> Result<HandoverTerms, SuccessionError> {
        let Components { change_lock, registry, stacks, .. } = &self.process.components;
        // Wait for a change that is in progress.
        let _no_change = change_lock.lock();
        let link_obstacle = self.links.obstacle(settings);
        self.ask_machine_for_offer(link_obstacle.is_none()).map_err(refusal_error)?;
        tracing::info!("a new process starts, to take over");
        let shares = ration::split_allowance(
            ration::current_allowance(stacks),
            ration::current_limit(stacks),
        );
        match link_obstacle {
            // Lift a circuit limit that may remain from an upgrade that has just failed.
            None => stacks.set_share(None),
            Some(obstacle) => self.limit_circuits(shares.old_burst, obstacle),
        }
        // Store the guards now: the new process reads them from the disk, and arti on its own
        // writes them only once a minute.
        stacks.running().for_each(|stack| stack.store_state());
        self.exported.lock().clear();
        let configured = registry.configured();
        let names = configured.iter().map(|shared| shared.name().to_owned());
        Ok(HandoverTerms {
            state_dir: self.process.state_dir.path().to_owned(),
            creates: shares.new_burst,
            rest_ms: shares.new_rest_ms,
            // Leave out the dashboard's onion service, which has its own key on each machine.
            services: names.filter(|name| name != DASHBOARD_SERVICE).collect(),
            stands_by: allows_standby(&configured),
        })
    }

    fn shares_links(&self) -> bool {
        self.process.lifecycle.state().shares_links()
    }

    fn send_links(&self, stream: UnixStream) -> BoxFuture<'static, io::Result<()>> {
        if self.shares_links() {
            self.links.send(stream)
        } else {
            async { Err(io::Error::other("no links were offered")) }.boxed()
        }
    }

    fn export_services(&self, is_bound: bool) -> Result<Vec<InheritedService>, AdminError> {
        let refused = |text: &str| AdminError::new(AdminErrorKind::Other, text);
        if !self.process.lifecycle.state().is_handing_over() {
            return Err(refused("only the new process of an upgrade gets the added services"));
        }
        let encode = |(definition, keys): (ServiceDefinition, Arc<ServiceKeys>)| {
            let ServiceKeys::Master(key) = &*keys else { return None };
            let definition = serde_json::to_value(definition).ok()?;
            Some(InheritedService { definition, key: control_port::print(key) })
        };
        let services: Option<Vec<_>> =
            self.process.components.added.export(is_bound).into_iter().map(encode).collect();
        let services = services.ok_or_else(|| refused("an added service cannot be sent"))?;
        self.exported.lock().insert(is_bound);
        Ok(services)
    }

    fn keep_controllers_stream(&self, stream: UnixStream) {
        if self.process.lifecycle.state().is_handing_over() {
            *self.process.controllers.new_process.lock() = Some(stream);
        }
    }

    fn keep_dashboard_stream(&self, stream: UnixStream) {
        if self.process.lifecycle.state().is_handing_over() {
            *self.dashboard_stream.lock() = Some(stream);
        }
    }

    fn end_predecessor(&self) -> BoxFuture<'static, ()> {
        old_streams::end_for_upgrade(self.predecessor.clone(), self.process.lifecycle.clone())
            .boxed()
    }

    fn follow(&self, revocation: Revocation) -> BoxFuture<'_, Option<bool>> {
        revocations::follow(&self.process, revocation).boxed()
    }

    fn successor_ended(&self) {
        old_streams::obey(&self.process, DrainCommand::SuccessorEnded);
    }

    fn recent_visits(&self) -> serde_json::Value {
        serde_json::json!(self.process.components.recent.visit_spans(clock::now()))
    }

    fn release_state_dir(&self) -> Result<(), SuccessionError> {
        self.apply(HandOverEvent::StateDirRequested)
    }

    fn leave(&self) {
        // Only unlocking the state directory can fail, and this event does not unlock it.
        let _ = self.apply(HandOverEvent::Succeeded);
    }

    fn drains(&self) -> BoxFuture<'static, ()> {
        let stacks = Arc::clone(&self.process.components.stacks);
        let lifecycle = self.process.lifecycle.clone();
        let share = (!self.shares_links()).then_some(GuardShare::Leaving);
        async move {
            lifecycle.wait_until(|state| state.command() >= RunCommand::Drain).await;
            stacks.set_share(share);
        }
        .boxed()
    }

    fn resume(&self) -> Result<(), SuccessionError> {
        // Resume only with the state directory's lock: the new process may publish for as long as
        // it holds that lock.
        self.process.state_dir.lock()?;
        // The event makes the machine admit changes again. This guard delays them until the process
        // has resumed.
        let _no_change = self.process.components.change_lock.lock();
        self.apply(HandOverEvent::Failed)
    }
}

impl HandOverHandler {
    pub(crate) fn new(
        process: &Arc<ProcessContext>,
        predecessor: Option<Arc<OldProcess>>,
    ) -> HandOverHandler {
        HandOverHandler {
            process: Arc::clone(process),
            predecessor,
            links: LentLinks::new(process),
            exported: Mutex::default(),
            dashboard_stream: Mutex::default(),
            resumed: watch::Sender::new(()),
        }
    }

    /// Returns a receiver that is notified after each failed upgrade. A socket whose file the new
    /// process has replaced or removed is then bound again.
    pub(crate) fn resumptions(&self) -> watch::Receiver<()> {
        self.resumed.subscribe()
    }

    fn ask_machine_for_offer(&self, can_share_links: bool) -> Result<(), OfferRefusal> {
        let Components { vault, registry, .. } = &self.process.components;
        // While this guard lives, the operator cannot lock the keys.
        let key_locks = vault.lock_count();
        let facts = OfferFacts {
            is_reloading: !registry.reloading_names().is_empty(),
            key_locks: *key_locks,
            has_locked_keys: vault.unlocker().is_locked()
                && registry.served().iter().any(|shared| shared.is_locked()),
            can_share_links,
        };
        self.process.lifecycle.update(|machine| machine.offer(facts))
    }

    /// Passes an event to the machine, and performs the resulting actions.
    fn apply(&self, event: HandOverEvent) -> Result<(), SuccessionError> {
        for action in self.process.lifecycle.update(|machine| machine.hand_over(event)) {
            match action {
                HandOverAction::StopPublishing => self.stop_publishing(),
                HandOverAction::UnlockStateDir => self.process.state_dir.give_up()?,
                HandOverAction::Retire => self.retire(),
                HandOverAction::StopDialling => self.stop_dialling(),
                HandOverAction::Resume => self.resume_serving(),
            }
        }
        Ok(())
    }

    fn stop_publishing(&self) {
        let Components { cluster, registry, .. } = &self.process.components;
        // End this process's membership, so that the new process can join the cluster.
        cluster.stop_membership();
        for shared in serving(registry) {
            shared.service.permit.withhold(Reason::HandedOver, None);
            link_to_name(&shared.directory, &shared.stems.lock().publisher, shared.name());
        }
    }

    fn retire(&self) {
        tracing::info!("the new process has published: this process finishes its streams");
        // A process without a control port fetches no service that is bound to a connection.
        for is_bound in [false, true] {
            let count = self.process.components.added.export(is_bound).len();
            if count > 0 && !self.exported.lock().contains(&is_bound) {
                tracing::warn!("{count} added services end: the new process has not taken them");
            }
        }
        // Without these keys, this process can outlive a lock in the new one.
        self.process.components.vault.drop_keys_for_good();
    }

    fn stop_dialling(&self) {
        self.links.stop_dialling();
        if !handover::shares_all_guards() {
            self.process.lifecycle.update(LifecycleMachine::unshared_link_found);
            self.limit_circuits(0, "a link to a guard has opened during the upgrade");
        }
    }

    fn resume_serving(&self) {
        let Components { cluster, listeners, registry, .. } = &self.process.components;
        // Close the circuits that the new process has built on this process's links.
        handover::remove_guests();
        *self.process.controllers.new_process.lock() = None;
        *self.dashboard_stream.lock() = None;
        // The new process may have changed the authorized clients: read them before the next
        // descriptor is built.
        clients::read_all(registry);
        for shared in serving(registry) {
            shared.service.permit.clear(Reason::HandedOver);
        }
        // The new process may have acted as this machine's node meanwhile, hence `true`.
        cluster.start_membership(true);
        // Keep the limit on new circuits for a while: the new process's links may still be open.
        runtime::spawn(ration::lift_limit_later(Arc::clone(&self.process)));
        self.resumed.send_replace(());
        for error in listeners.rebind(&listeners.configs()) {
            tracing::error!("{error}; SIGHUP tries again");
        }
        tracing::warn!("the new process did not take over: this process continues");
    }

    /// Limits this process to `burst` circuits at once, and to a slow rate afterwards. `reason`
    /// says why the links cannot be shared.
    fn limit_circuits(&self, burst: u64, reason: &str) {
        tracing::warn!("circuits are rationed, since the links cannot pass: {reason}");
        self.process.components.stacks.set_share(Some(GuardShare::Old(burst)));
    }
}

fn refusal_error(refusal: OfferRefusal) -> SuccessionError {
    match refusal {
        OfferRefusal::Ending => SuccessionError::Ending,
        OfferRefusal::Reloading => SuccessionError::Changing,
        OfferRefusal::OldProcessRuns => SuccessionError::BesidePredecessor,
        OfferRefusal::LockedSinceExport => SuccessionError::KeysLocked,
        OfferRefusal::KeysLocked => SuccessionError::Locked,
        OfferRefusal::HandingOver => SuccessionError::Succeeded,
    }
}

/// Returns every generation of a service that has not been commanded to end.
fn serving(registry: &ServiceRegistry) -> impl Iterator<Item = Arc<ServiceShared>> {
    registry.all().into_iter().filter(|shared| shared.command() == RunCommand::Serve)
}

/// Whether the new process may take over before it has published. It may if no service is
/// configured. It also may if a configured service of this process is not published either: the
/// service waits for its cluster, or has never been reachable.
fn allows_standby(configured: &[Arc<ServiceShared>]) -> bool {
    let is_unpublished = |shared: &Arc<ServiceShared>| {
        let status = shared.publisher.borrow();
        status.stands_by || !status.is_up
    };
    configured.is_empty() || configured.iter().any(is_unpublished)
}
