//! Requests between processes of this machine: status and orders on the admin socket, status on
//! OnionBalance's socket, the dashboard, and the hand-over from an old process to a new one
//! ([`succession`]).
//!
//! Compiled with the feature `admin`; without, `no_desk.rs` stands in its place.

mod dashboard;
mod succession;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;

pub(super) use self::dashboard::dashboard_problem;
use super::circuits;
use super::order::Order;
use super::parts::Parts;
use super::roster::{Roster, ServiceShared};
use super::status::{descriptor, status};
use super::vault::{Vault, VaultError, apart};
use crate::admin::status::{
    Engine, EventStatus, ProcessStatus, PublishedDescriptor, PublishedStatus, TurboStatus,
    VerifiedStatus,
};
use crate::admin::succession::Succession;
pub(super) use crate::admin::succession::{Predecessor, Successor};
use crate::admin::{
    AdminError, BackendRequest, CircuitId, ClientsAnswer, ClientsOrder, ClientsRefused,
    ClusterAnswer, ClusterOrder, ClusterRefused, ClusterVaultAnswer, ClusterVaultOrder, PathState,
    StatusSource, SwapAnswer, SwapRefused, SwapRequest, TurboOrder, TurboRefused, VaultAnswer,
    VaultOrder, VaultRefused, VerdictRequest, onionbalance,
};
use crate::base::clock::rfc3339;
use crate::base::log_book::{Entry, LevelRefused, LogBook};
use crate::base::redact::REDACTED;
use crate::base::socket_file;
use crate::base::state_dir::{StateDir, StateDirError};
use crate::config::Config;
use crate::limits;
use crate::onion::status::DescriptorStatus as Published;
use crate::vault::sealed::Passphrase;

/// See the module.
pub(super) struct Desk {
    /// What is asked for.
    parts: Parts,
    /// Tells the threads to leave.
    order: watch::Sender<Order>,
    /// What the new process takes.
    state_dir: Arc<StateDir>,
    /// Where the admin socket is.
    admin_socket: Option<PathBuf>,
    /// Where status is told as OnionBalance tells it.
    onionbalance_socket: Option<PathBuf>,
    /// The program's log, if it lets others read it.
    log_book: Option<Arc<dyn LogBook>>,
    /// Where the dashboard is, and its further host names.
    dashboard: Option<(SocketAddr, Vec<String>)>,
    /// Whether the process that this one takes over from still runs.
    beside_predecessor: AtomicBool,
    /// Tells that this process goes on after another one was to take over: the files of its sockets
    /// may be gone.
    went_on: watch::Sender<()>,
}

impl Desk {
    /// No request has come yet. `sockets`: the paths of the admin socket and of OnionBalance's.
    pub(super) fn new(
        parts: &Parts,
        order: &watch::Sender<Order>,
        state_dir: &Arc<StateDir>,
        sockets: (Option<PathBuf>, Option<PathBuf>),
        log_book: Option<Arc<dyn LogBook>>,
        dashboard: Option<(SocketAddr, Vec<String>)>,
    ) -> Arc<Desk> {
        let (admin_socket, onionbalance_socket) = sockets;
        Arc::new(Desk {
            parts: parts.clone(),
            order: order.clone(),
            state_dir: Arc::clone(state_dir),
            admin_socket,
            onionbalance_socket,
            log_book,
            dashboard,
            beside_predecessor: AtomicBool::new(false),
            went_on: watch::Sender::new(()),
        })
    }

    /// Answer on the admin socket, once the state directory is ours as `owner` says, in the place
    /// of a predecessor's if there is one. Comes back only with an error.
    pub(super) async fn serve(
        self: &Arc<Desk>,
        mut owner: watch::Receiver<bool>,
        replace: bool,
    ) -> String {
        let Some(path) = &self.admin_socket else { return std::future::pending().await };
        if owner.wait_for(|owner| *owner).await.is_err() {
            return std::future::pending().await;
        }
        let (source, went_on) = (Arc::clone(self) as _, self.went_on.subscribe());
        match crate::admin::serve_through_upgrades(path, place(replace), source, went_on).await {
            Ok(()) => std::future::pending().await,
            Err(error) => error.to_string(),
        }
    }

    /// Tell status as OnionBalance does. Does not come back: where the socket cannot be made,
    /// clients are served all the same, as OnionBalance does it. The socket is tried again, since
    /// OnionBalance itself may still have it.
    pub(super) async fn serve_onionbalance(
        self: &Arc<Desk>,
        mut owner: watch::Receiver<bool>,
        replace: bool,
    ) {
        let Some(path) = &self.onionbalance_socket else { return std::future::pending().await };
        let mut place = place(replace);
        if owner.wait_for(|owner| *owner).await.is_err() {
            return std::future::pending().await;
        }
        let source: Arc<dyn StatusSource> = Arc::clone(self) as _;
        let mut told = String::new();
        loop {
            let went_on = self.went_on.subscribe();
            let ended = onionbalance::serve_through_upgrades(path, place, &source, went_on).await;
            let error = ended.err().map(|error| error.to_string()).unwrap_or_default();
            // The words are those for the other socket.
            let error = error.replace("the admin socket", "the socket");
            let error = error.replace("[admin] socket", "[admin] onionbalance_socket");
            if error != told {
                tracing::error!("there is no status in OnionBalance's form: {error}");
                told = error;
            }
            place = PathState::Free;
            tokio::time::sleep(Duration::from_secs(limits::SOCKET_RETRY_SECONDS)).await;
        }
    }
}

/// What is at the path of a new socket.
fn place(replace: bool) -> PathState {
    if replace { PathState::Predecessor } else { PathState::Free }
}

impl StatusSource for Desk {
    fn status(&self) -> ProcessStatus {
        status(&self.parts)
    }

    fn descriptors(&self) -> Vec<PublishedStatus> {
        descriptors(&self.parts.roster)
    }

    fn verify(&self, service: Option<String>) -> BoxFuture<'static, Vec<VerifiedStatus>> {
        let mut meant = self.parts.roster.served();
        meant.retain(|one| service.as_ref().is_none_or(|name| one.name() == name));
        let checks = meant.into_iter().map(|one| async move { verify(&one).await });
        futures::future::join_all(checks).boxed()
    }

    fn order_turbo(&self, order: TurboOrder) -> Result<TurboStatus, TurboRefused> {
        self.parts.turbo.order(order)
    }

    fn swap(&self, request: &SwapRequest) -> Result<SwapAnswer, SwapRefused> {
        self.parts.hydra.swap(&self.parts.roster, request)
    }

    fn order_vault(
        &self,
        order: VaultOrder,
    ) -> BoxFuture<'static, Result<VaultAnswer, VaultRefused>> {
        let vault = Arc::clone(&self.parts.vault);
        let work = apart(move || order_vault(&vault, &order));
        work.map(|done| done.unwrap_or_else(|error| Err(VaultRefused(error.to_string())))).boxed()
    }

    fn order_cluster(
        &self,
        order: ClusterOrder,
    ) -> BoxFuture<'static, Result<ClusterAnswer, ClusterRefused>> {
        self.parts.cluster.order(order)
    }

    fn order_cluster_vault(
        &self,
        order: ClusterVaultOrder,
    ) -> BoxFuture<'static, Result<ClusterVaultAnswer, ClusterRefused>> {
        self.parts.cluster.order_vault(order)
    }

    fn order_clients(
        &self,
        order: ClientsOrder,
    ) -> BoxFuture<'static, Result<ClientsAnswer, ClientsRefused>> {
        let (roster, changing) = (Arc::clone(&self.parts.roster), Arc::clone(&self.parts.changing));
        let refused = |error: &dyn std::error::Error| ClientsRefused(error.to_string());
        let work = apart(move || {
            let _one_at_a_time = changing.begin().map_err(|error| refused(&error))?;
            super::clients::order(&roster, &order)
        });
        work.map(move |done| done.unwrap_or_else(|error| Err(refused(&error)))).boxed()
    }

    fn events(&self, after: u64) -> Vec<EventStatus> {
        let entries = self.log_book.as_ref().map(|book| book.entries(after));
        entries.unwrap_or_default().iter().map(|entry| event(entry)).collect()
    }

    fn log_level(&self) -> Option<String> {
        self.log_book.as_ref().map(|book| book.level())
    }

    fn set_log_level(&self, directives: &str) -> Result<(), LevelRefused> {
        self.log_book.as_ref().ok_or(LevelRefused::NoLogBook)?.set_level(directives)
    }

    fn order_backend(&self, request: &BackendRequest) -> usize {
        order_backend(&self.parts.roster, request)
    }

    fn set_verdict(&self, request: &VerdictRequest) -> usize {
        let VerdictRequest { circuit, verdict, lifetime } = *request;
        circuits::set_verdict(&self.parts.roster, &self.parts.fronts, circuit, verdict, lifetime)
    }

    fn close_circuit(&self, circuit: CircuitId) -> BoxFuture<'static, bool> {
        circuits::close(&self.parts.roster, &self.parts.fronts, circuit).boxed()
    }

    fn succession(&self) -> Option<&dyn Succession> {
        Some(self)
    }
}

/// Carry an order about sealed keys out. Blocks.
fn order_vault(vault: &Vault, order: &VaultOrder) -> Result<VaultAnswer, VaultRefused> {
    let refused = |error: VaultError| VaultRefused(error.to_string());
    let of_services = |services| VaultAnswer { services, ..VaultAnswer::default() };
    match order {
        VaultOrder::Lock { all } => vault.lock(*all).map(of_services).map_err(refused),
        VaultOrder::Unlock { passphrase } => {
            let passphrase = passphrase.as_ref().map(|text| {
                let text = text.expose().as_bytes();
                Passphrase::from_bytes(text).map_err(|error| VaultRefused(error.to_string()))
            });
            match vault.unlock(passphrase.transpose()?.as_ref()) {
                Err(VaultError::WantsPassphrase(_)) => {
                    Ok(VaultAnswer { wants_passphrase: true, ..VaultAnswer::default() })
                }
                opened => opened.map(of_services).map_err(refused),
            }
        }
        VaultOrder::Wipe => {
            let files = vault.wipe().map_err(refused)?;
            Ok(VaultAnswer { files, ..VaultAnswer::default() })
        }
    }
}

/// An entry of the log book, as the event log shows it.
fn event(entry: &Entry) -> EventStatus {
    EventStatus {
        number: entry.number,
        at: rfc3339(entry.at),
        level: entry.level.as_str().to_lowercase(),
        service: entry.service.clone(),
        text: entry.text.clone(),
    }
}

/// Give backends the order of a request, and say how many backends it named.
fn order_backend(roster: &Roster, request: &BackendRequest) -> usize {
    let BackendRequest { address, service, port, order } = request;
    let is_meant = |one: &ServiceShared| service.as_ref().is_none_or(|name| one.name() == name);
    let meant = roster.with_planes(is_meant).into_iter();
    let changed = meant.map(|one| one.plane.set_order(address, *port, *order)).sum();
    if changed > 0 {
        // What was typed may be an onion address.
        let backend = if address.contains(".onion") { REDACTED } else { address.as_str() };
        tracing::info!(backend, "the operator says: {order:?}");
    }
    changed
}

/// The published descriptors, with the receipt of each HSDir.
fn descriptors(roster: &Roster) -> Vec<PublishedStatus> {
    let published = |one: &Published| PublishedDescriptor {
        descriptor: descriptor(one),
        documents: one.variants.clone(),
        hsdirs: one.uploads.clone(),
    };
    let served = roster.served();
    let service = |one: &Arc<ServiceShared>| PublishedStatus {
        service: one.name().to_owned(),
        onion: one.onion.clone(),
        descriptors: one.publisher.borrow().descriptors.iter().map(published).collect(),
    };
    served.iter().map(service).collect()
}

/// Have the HSDirs of a service asked what they hold.
async fn verify(shared: &ServiceShared) -> VerifiedStatus {
    let mut publisher = shared.publisher.subscribe();
    let published = !publisher.borrow().descriptors.is_empty();
    let wanted = shared.service.want_check();
    let longest = Duration::from_secs(limits::VERIFY_SECONDS_WAIT_MAX);
    let done = publisher
        .wait_for(|now| now.verification.as_ref().is_some_and(|found| found.answers >= wanted));
    let done = match published {
        true => tokio::time::timeout(longest, done).await.is_ok_and(|done| done.is_ok()),
        false => false,
    };
    let now = shared.publisher.borrow().clone();
    let reason = match (published, done) {
        (false, _) if now.by_another => {
            Some("another node publishes; run this command on that node".to_owned())
        }
        (false, _) => Some("nothing is published yet".to_owned()),
        (true, false) => Some(now.reason.unwrap_or_else(|| "the HSDirs take too long".to_owned())),
        (true, true) => now.alarm.clone(),
    };
    let guests = shared.service.guests();
    let nodes = guests.iter().filter(|one| one.config.engine == Engine::Node);
    VerifiedStatus {
        nodes: nodes.map(|one| (one.number, one.config.label.clone())).collect(),
        service: shared.name().to_owned(),
        onion: shared.onion.clone(),
        reason,
        alarm: now.alarm.is_some(),
        verification: now.verification.filter(|_| done),
    }
}

/// The process that runs and serves this configuration's state directory, to take over from.
///
/// # Errors
/// What is in the way, in a sentence.
pub(super) fn find_predecessor(config: &Config) -> Result<Option<Predecessor>, String> {
    let found = Predecessor::find(&config.admin_socket()).map_err(|error| error.to_string())?;
    let real = |path: &std::path::Path| std::fs::canonicalize(path).ok();
    match found {
        Some(other) if real(&other.offer.state_dir) != real(&config.state_dir) => Err(format!(
            "the process that runs has another state_dir: {}",
            other.offer.state_dir.display()
        )),
        found => Ok(found),
    }
}

/// The names of the services that the process serves which is taken over from.
pub(super) fn served_by(predecessor: &Predecessor) -> &[String] {
    &predecessor.offer.services
}

/// Whether the admin socket's path is free.
///
/// # Errors
/// What is in the way.
fn check_place(config: &Config) -> Result<(), AdminError> {
    let socket = config.admin_socket();
    crate::admin::check(&socket, socket.parent() == Some(&*config.state_dir))
}

/// As `check_place`, for a start.
///
/// # Errors
/// What is in the way, in a sentence.
pub(super) fn check_socket(config: &Config) -> Result<(), String> {
    check_place(config).map_err(|error| error.to_string())
}

/// What is wrong with the place of the admin socket, and whether that is because the service runs
/// already.
pub(super) fn socket_problem(config: &Config) -> Option<(String, bool)> {
    let socket = config.admin_socket();
    let in_state_dir = socket.parent() == Some(&*config.state_dir);
    match check_place(config) {
        Err(error @ AdminError::InUse { .. }) => Some((error.to_string(), true)),
        Err(error) => Some((error.to_string(), false)),
        Ok(()) if in_state_dir && socket_file::is_listened_on(&socket) => {
            let error = StateDirError::InUse { path: config.state_dir.clone() };
            Some((error.to_string(), true))
        }
        Ok(()) => None,
    }
}
