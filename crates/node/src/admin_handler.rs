//! Answers requests from other processes of this machine. [`AdminHandler`] runs on the control
//! thread, and serves:
//!
//! * the admin socket, with status and commands;
//! * a status socket in OnionBalance's format;
//! * the dashboard.
//!
//! The requests of an upgrade's new process go on to [`HandOverHandler`].
//!
//! Compiled with the feature `admin`; otherwise `no_admin_handler.rs` replaces it.

mod dashboard;
mod probes;
mod services;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use crate::keys::vault::{Vault, VaultError, on_own_thread};
use crate::registry::{ServiceRegistry, ServiceShared};
use crate::{admission, circuits};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::probe::ProbeRefused;
use rustbalance_admin::revocations::OldProcess;
use rustbalance_admin::seal::SealAnswer;
use rustbalance_admin::services::ServiceCommands;
use rustbalance_admin::status::{
    Engine, EventStatus, FullStatus, PublishedDescriptor, PublishedStatus, TurboStatus,
    VerifiedStatus,
};
use rustbalance_admin::traffic::{AdmissionRequest, BusyCircuit, ServiceAdmission, TrafficRefused};
use rustbalance_admin::upgrade::Succession;
use rustbalance_admin::{
    BackendRequest, CircuitId, ClientsAnswer, ClientsCommand, ClientsRefused, ClusterAnswer,
    ClusterCommand, ClusterRefused, ClusterVaultAnswer, ClusterVaultCommand, PathState,
    ReloadAnswer, StatusSource, SwapAnswer, SwapRefused, SwapRequest, TurboCommand, TurboRefused,
    VaultAnswer, VaultCommand, VaultRefused, VerdictRequest, onionbalance,
};
use rustbalance_onion::probe::ProbeReport;
use rustbalance_onion::service::clients::ExportedClients;
use rustbalance_onion::status::LiveDescriptor;
use rustbalance_types::clock::rfc3339;
use rustbalance_types::log_book::{Entry, LevelRefused};
use rustbalance_types::redact::REDACTED;
use rustbalance_types::secret::{SecretBytes, SecretText};
use rustbalance_vault::sealed::Passphrase;

use self::probes::ProbeQueue;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::upgrade::{HandOverHandler, TakeOver};
use crate::reload_queue::{ReloadQueue, request_reload};
use crate::status::{descriptor, full_status};
use crate::wiring::Components;
use crate::{commands, limits};

/// Serves the admin socket, OnionBalance's status socket and the dashboard.
pub(crate) struct AdminHandler {
    process: Arc<ProcessContext>,
    /// The connection to the old process of an upgrade, kept after that process has ended.
    old_process: Option<Arc<OldProcess>>,
    hand_over: HandOverHandler,
    /// The probes that the admin socket has asked for.
    probes: ProbeQueue,
    reloads: ReloadQueue,
}

impl AdminHandler {
    /// Create the handler. It binds no socket yet.
    pub(crate) fn new(
        process: &Arc<ProcessContext>,
        take_over: Option<&TakeOver>,
        reloads: &ReloadQueue,
    ) -> AdminHandler {
        let old_process = take_over.and_then(|take_over| take_over.old_process.clone());
        AdminHandler {
            process: Arc::clone(process),
            hand_over: HandOverHandler::new(process, old_process.clone()),
            old_process,
            probes: ProbeQueue::default(),
            reloads: reloads.clone(),
        }
    }

    /// Returns the connection to the old process of an upgrade, while that process runs.
    pub(crate) fn running_old_process(&self) -> Option<Arc<OldProcess>> {
        self.old_process.clone().filter(|_| self.process.lifecycle.state().is_beside_old_process())
    }

    /// Close a circuit of this process, or of the old process of an upgrade; returns whether the
    /// circuit was open.
    pub(crate) async fn close_in_either_process(&self, circuit: CircuitId) -> Result<bool, String> {
        let closed = rustbalance_admin::revocations::close_circuit(self, circuit).await;
        closed.map_err(|error| error.to_string())
    }

    /// Serve the admin socket, once this process owns the state directory. Returns only with an
    /// error.
    pub(crate) async fn serve(self: &Arc<AdminHandler>) -> String {
        let path = &self.process.config.admin_socket();
        self.process.lifecycle.wait_until(LifecycleMachine::owns_state_dir).await;
        let source = Arc::clone(self) as _;
        let resumed = self.hand_over.resumptions();
        let serve = rustbalance_admin::serve(path, self.first_path_state(), source, resumed);
        let served = tokio::select! {
            served = serve => served,
            () = self.probes.run(&self.process.components) => Ok(()),
        };
        match served {
            Ok(()) => pending().await,
            Err(error) => error.to_string(),
        }
    }

    /// Serve the status socket in OnionBalance's format, once this process owns the state
    /// directory. Never returns: as in OnionBalance, a socket that cannot be bound does not stop
    /// the service. The bind is retried, since OnionBalance itself may still hold the socket.
    pub(crate) async fn serve_onionbalance(self: &Arc<AdminHandler>) {
        let Some(path) = &self.process.config.onionbalance_socket() else { return pending().await };
        self.process.lifecycle.wait_until(LifecycleMachine::owns_state_dir).await;
        let mut path_state = self.first_path_state();
        let source: Arc<dyn StatusSource> = Arc::clone(self) as _;
        let mut logged_error = String::new();
        loop {
            let resumed = self.hand_over.resumptions();
            let ended = onionbalance::serve(path, path_state, &source, resumed).await;
            let error = ended.err().map(|error| error.to_string()).unwrap_or_default();
            // The message names the admin socket; reword it for this socket.
            let error = error.replace("the admin socket", "the socket");
            let error = error.replace("[admin] socket", "[admin] onionbalance_socket");
            if error != logged_error {
                tracing::error!("cannot serve the OnionBalance status socket: {error}");
                logged_error = error;
            }
            path_state = PathState::Free;
            tokio::time::sleep(Duration::from_secs(limits::SOCKET_RETRY_SECONDS)).await;
        }
    }

    /// Returns the expected state of a socket's path at the first bind. The new process of an
    /// upgrade replaces the old process's socket.
    fn first_path_state(&self) -> PathState {
        let is_successor = self.process.lifecycle.state().is_successor();
        if is_successor { PathState::Predecessor } else { PathState::Free }
    }
}

impl StatusSource for AdminHandler {
    fn status(&self) -> FullStatus {
        full_status(&self.process.components)
    }

    fn descriptors(&self) -> Vec<PublishedStatus> {
        descriptors(&self.process.components.registry)
    }

    fn verify(&self, service: Option<String>) -> BoxFuture<'static, Vec<VerifiedStatus>> {
        let mut services = self.process.components.registry.served();
        services.retain(|shared| service.as_ref().is_none_or(|name| shared.name() == name));
        let checks = services.into_iter().map(|shared| async move { verify(&shared).await });
        futures::future::join_all(checks).boxed()
    }

    fn probe_service(
        &self,
        target: serde_json::Value,
        client_key: Option<SecretBytes<32>>,
    ) -> BoxFuture<'static, Result<ProbeReport, ProbeRefused>> {
        match serde_json::from_value(target) {
            Ok(target) => self.probes.request(target, client_key),
            Err(error) => std::future::ready(Err(ProbeRefused(error.to_string()))).boxed(),
        }
    }

    /// Change the number of instances (sets of introduction points and circuits).
    fn order_turbo(&self, command: TurboCommand) -> Result<TurboStatus, TurboRefused> {
        self.process.components.turbo.command(command)
    }

    /// Replace a published instance of a service with a standby instance.
    fn swap(&self, request: &SwapRequest) -> Result<SwapAnswer, SwapRefused> {
        self.process.components.hydra.swap(&self.process.components.registry, request)
    }

    fn order_vault(
        &self,
        command: VaultCommand,
    ) -> BoxFuture<'static, Result<VaultAnswer, VaultRefused>> {
        let vault = Arc::clone(&self.process.components.vault);
        let work = on_own_thread(move || command_vault(&vault, &command));
        work.map(|done| done.unwrap_or_else(|error| Err(VaultRefused(error.to_string())))).boxed()
    }

    fn reload_configuration(&self) -> BoxFuture<'static, Option<ReloadAnswer>> {
        request_reload(self.reloads.clone()).boxed()
    }

    fn seal_keys(
        &self,
        passphrase: Option<SecretText>,
    ) -> BoxFuture<'static, Result<SealAnswer, VaultRefused>> {
        let vault = Arc::clone(&self.process.components.vault);
        let work = on_own_thread(move || vault.seal(parse(passphrase.as_ref())?.as_ref()));
        work.map(|done| done.unwrap_or_else(|error| Err(VaultRefused(error.to_string())))).boxed()
    }

    fn order_cluster(
        &self,
        command: ClusterCommand,
    ) -> BoxFuture<'static, Result<ClusterAnswer, ClusterRefused>> {
        commands::cluster(&self.process.components, command)
    }

    fn command_cluster_vault(
        &self,
        command: ClusterVaultCommand,
    ) -> BoxFuture<'static, Result<ClusterVaultAnswer, ClusterRefused>> {
        self.process.components.cluster.command_vault(command)
    }

    fn command_clients(
        &self,
        command: ClientsCommand,
    ) -> BoxFuture<'static, Result<ClientsAnswer, ClientsRefused>> {
        commands::clients(self.process.components.clone(), self.old_process(), command).boxed()
    }

    fn added_services(&self) -> Option<&dyn ServiceCommands> {
        Some(self)
    }

    fn old_process(&self) -> Option<Arc<OldProcess>> {
        self.running_old_process()
    }

    fn follow_clients(&self, onion: &str, update: serde_json::Value) -> Option<bool> {
        let update: ExportedClients = serde_json::from_value(update).ok()?;
        // During a reload the service runs in two generations; use the newest.
        let Some(newest) = self.process.components.registry.generations(onion).pop() else {
            return Some(false);
        };
        newest.service.import_clients(&update);
        Some(true)
    }

    fn events(&self, after: u64) -> Vec<EventStatus> {
        let entries = self.process.log_book.as_ref().map(|log| log.entries(after));
        entries.unwrap_or_default().iter().map(|entry| event(entry)).collect()
    }

    fn log_level(&self) -> Option<String> {
        self.process.log_book.as_ref().map(|log| log.level())
    }

    fn set_log_level(&self, directives: &str) -> Result<(), LevelRefused> {
        self.process.log_book.as_ref().ok_or(LevelRefused::NoLogBook)?.set_level(directives)
    }

    fn order_backend(&self, request: &BackendRequest) -> usize {
        command_backend(&self.process.components.registry, request)
    }

    fn set_verdict(&self, request: &VerdictRequest) -> usize {
        let VerdictRequest { circuit, verdict, lifetime } = *request;
        let Components { registry, listeners, .. } = &self.process.components;
        circuits::set_verdict(registry, listeners, circuit, verdict, lifetime)
    }

    fn close_circuit(&self, circuit: CircuitId) -> BoxFuture<'static, bool> {
        let Components { registry, listeners, .. } = &self.process.components;
        circuits::close(registry, listeners, circuit).boxed()
    }

    fn busiest_circuits(&self, count: usize) -> Vec<BusyCircuit> {
        circuits::busiest(&self.process.components.registry, count)
    }

    fn command_admission(
        &self,
        request: &AdmissionRequest,
    ) -> Result<Vec<ServiceAdmission>, TrafficRefused> {
        let Components { registry, change_lock, .. } = &self.process.components;
        admission::command(registry, change_lock, request)
    }

    fn has_released_state(&self) -> bool {
        !self.process.lifecycle.state().owns_state_dir()
    }

    fn succession(&self) -> Option<&dyn Succession> {
        Some(&self.hand_over)
    }
}

/// Parse the passphrase of a request, if it has one.
fn parse(passphrase: Option<&SecretText>) -> Result<Option<Passphrase>, VaultRefused> {
    let parsed = passphrase.map(|text| Passphrase::from_bytes(text.expose().as_bytes()));
    parsed.transpose().map_err(|error| VaultRefused(error.to_string()))
}

/// Carry out a vault command. Blocks.
fn command_vault(vault: &Vault, command: &VaultCommand) -> Result<VaultAnswer, VaultRefused> {
    let refused = |error: VaultError| VaultRefused(error.to_string());
    let answer_with = |services| VaultAnswer { services, ..VaultAnswer::default() };
    match command {
        // With `all`, the credentials that are derived from the master keys are dropped too.
        VaultCommand::Lock { all } => vault.lock(*all).map(answer_with).map_err(refused),
        VaultCommand::Unlock { passphrase } => {
            match vault.unlock(parse(passphrase.as_ref())?.as_ref()) {
                Err(VaultError::WantsPassphrase(_)) => {
                    Ok(VaultAnswer { wants_passphrase: true, ..VaultAnswer::default() })
                }
                // The command may be repeated.
                Err(error @ VaultError::NothingLocked) => {
                    vault.opened_files().map(answer_with).ok_or_else(|| refused(error))
                }
                opened => opened.map(answer_with).map_err(refused),
            }
        }
        VaultCommand::Wipe => {
            let files = vault.wipe().map_err(refused)?;
            Ok(VaultAnswer { files, ..VaultAnswer::default() })
        }
    }
}

/// Convert a log entry to an event for the admin socket.
fn event(entry: &Entry) -> EventStatus {
    EventStatus {
        number: entry.number,
        at: rfc3339(entry.at),
        level: entry.level.as_str().to_lowercase(),
        service: entry.service.clone(),
        text: entry.text.clone(),
    }
}

/// Apply a request's command to the backends that it names; returns their number.
fn command_backend(registry: &ServiceRegistry, request: &BackendRequest) -> usize {
    let BackendRequest { address, service, port, order: command } = request;
    let is_target =
        |shared: &ServiceShared| service.as_ref().is_none_or(|name| shared.name() == name);
    // During a reload, the old and the new generation of a service share one proxy. Each proxy must
    // get the command only once.
    let services = registry.one_per_proxy(is_target).into_iter();
    let changed = services.map(|shared| shared.proxy.set_order(address, *port, *command)).sum();
    if changed > 0 {
        // The operator may have typed an onion address.
        let backend = if address.contains(".onion") { REDACTED } else { address.as_str() };
        tracing::info!(backend, "backend command: {command:?}");
    }
    changed
}

/// The published descriptors, with the result of the upload to each HSDir.
fn descriptors(registry: &ServiceRegistry) -> Vec<PublishedStatus> {
    let published = |current: &LiveDescriptor| PublishedDescriptor {
        descriptor: descriptor(current),
        documents: current.variants.clone(),
        hsdirs: current.uploads.clone(),
    };
    let served = registry.served();
    let service = |shared: &Arc<ServiceShared>| PublishedStatus {
        service: shared.name().to_owned(),
        onion: shared.onion.clone(),
        descriptors: shared.publisher.borrow().descriptors.iter().map(published).collect(),
    };
    served.iter().map(service).collect()
}

/// Ask a service's HSDirs which descriptors they hold.
async fn verify(shared: &ServiceShared) -> VerifiedStatus {
    let mut publisher = shared.publisher.subscribe();
    let is_published = !publisher.borrow().descriptors.is_empty();
    let request_number = shared.service.want_check();
    let wait_max = Duration::from_secs(limits::VERIFY_SECONDS_WAIT_MAX);
    // Requests for a verification are numbered. `found.answers` is the number of the latest request
    // that the result `found` covers.
    let checked = publisher.wait_for(|status| {
        status.verification.as_ref().is_some_and(|found| found.answers >= request_number)
    });
    let is_done = is_published
        && tokio::time::timeout(wait_max, checked).await.is_ok_and(|done| done.is_ok());
    let status = shared.publisher.borrow().clone();
    let reason = if is_done {
        status.alarm.clone()
    } else if is_published {
        Some(status.reason.unwrap_or_else(|| "the HSDirs take too long".to_owned()))
    } else if status.by_another {
        Some("another node publishes; run this command on that node".to_owned())
    } else {
        Some("nothing is published yet".to_owned())
    };
    let externals = shared.service.external_instances();
    let nodes = externals.iter().filter(|external| external.config.engine == Engine::Node);
    VerifiedStatus {
        nodes: nodes.map(|external| (external.number, external.config.label.clone())).collect(),
        service: shared.name().to_owned(),
        onion: shared.onion.clone(),
        reason,
        alarm: status.alarm.is_some(),
        verification: status.verification.filter(|_| is_done),
    }
}
