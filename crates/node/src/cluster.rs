//! Runs this process as a node of a cluster: connects the crate `cluster` to the services and their
//! publishers. Compiled with the feature `cluster`; otherwise `no_cluster.rs` replaces it.
//!
//! All nodes serve the same onion addresses. One node at a time has the *publish permit*, and
//! uploads the descriptors for all. The descriptors list the introduction points of the *selected*
//! nodes.
//!
//! Nodes must answer each other within a few hundred milliseconds under any load, so the cluster
//! has its own thread. The control core passes to that thread:
//!
//! * the operator's commands, from the admin handler and `Running::cluster`;
//! * descriptors, which are announced to the cluster before their upload (`onion::publish::fence`);
//! * clients that another node should serve (`onion::rendezvous::referral`);
//! * this node's services, with their introduction points.
//!
//! In return, each service learns whether it has the permit. Each other node becomes an *external
//! instance* of the service: a source of introduction points outside this process.
//!
//! A *cluster-wide* service is one that all nodes serve. That is every service but the dashboard's.

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustbalance_cluster::files::{StoredMembership, identity};
use rustbalance_cluster::keys::vault::{ClusterVault, VaultHost};
use rustbalance_cluster::member::Host;
use rustbalance_cluster::membership::Membership;
use rustbalance_cluster::node::{Node, Waits};
use rustbalance_cluster::pace::Pace;
use rustbalance_cluster::protocol::Arrival;
use rustbalance_cluster::socket::{self, LinkListener};
use rustbalance_cluster::ticks;
use rustbalance_config::{ClusterConfig, ClusterPace, FullConfig};
use rustbalance_onion::intro_point::authentication::EstablishShared;
use rustbalance_onion::publish::fence::Fence;
use rustbalance_policy::roulette::grace::Grace;
use rustbalance_runtime as runtime;
use rustbalance_status::sampler::Sampler;
use rustbalance_status::{ClusterStatus, RouletteStatus};
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tokio::runtime::Builder;
use tokio::sync::watch;

use self::departure::Departure;
use self::disturbance::{Disturbance, count_sound_nodes};
use self::fence::NodeFence;
use self::local_node::{LocalNode, POLL};
use self::peers::PeerNodes;
use self::point_recipients::PointRecipients;
use crate::change_lock::ChangeLock;
use crate::hydra::Hydra;
use crate::keys::receiving::ReceivingService;
use crate::keys::transfer::KeyTransfer;
use crate::keys::vault::Vault;
use crate::limits;
use crate::services::registry::{ServiceRegistry, ServiceShared, is_cluster_wide};
use crate::traffic::listeners::Listeners;

mod commands;
mod departure;
mod differences;
mod disturbance;
mod fence;
mod hand_over;
mod local_node;
mod ok_to_stop;
mod peers;
mod point_recipients;
mod protections;
mod referrals;
mod removals;
mod report;
mod selection;
mod shared_points;
#[cfg(feature = "simulation")]
mod simulation;
mod status;
mod stored_level;

/// This process's cluster node. Holds `None` if `[cluster]` is not enabled.
pub struct Cluster(Option<Arc<LocalNode>>);

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if name.is_empty() { "node".to_owned() } else { name.to_owned() }
}

/// Returns an error message if the settings in `[cluster]` do not allow the process to start.
pub fn problem(config: &ClusterConfig) -> Option<String> {
    if !config.enabled {
        return None;
    }
    let Some(listen) = config.listen else {
        return Some(
            "[cluster] has no address: write where other nodes reach this one, as in listen = \
             \"192.0.2.1:7400\""
                .to_owned(),
        );
    };
    let advertised = config.advertise.unwrap_or(listen);
    advertised.ip().is_unspecified().then(|| {
        format!(
            "[cluster] other nodes cannot connect to {advertised}: write the address of this \
             machine that they see as `advertise`"
        )
    })
}

/// Whether this machine has founded or joined a cluster. A file that cannot be read counts.
pub(crate) fn is_member(config: &FullConfig) -> bool {
    config.cluster.enabled && !matches!(StoredMembership::load(&config.state_dir), Ok(None))
}

impl Cluster {
    /// Create the node, if `config` enables it. The node does nothing before [`Cluster::start`].
    /// The services in `receiving` get their keys from another node.
    ///
    /// # Errors
    /// A message that says why this machine cannot be a node.
    pub fn new(
        config: &ClusterConfig,
        receiving: Vec<ReceivingService>,
        registry: &Arc<ServiceRegistry>,
        change_lock: &Arc<ChangeLock>,
        listeners: &Arc<Listeners>,
        vault: &Arc<Vault>,
    ) -> Result<Cluster, String> {
        let Some(listen) = config.listen.filter(|_| config.enabled) else {
            return Ok(Cluster(None));
        };
        let state_dir = registry.common().state_dir.as_path();
        let identity = identity(state_dir).map_err(|error| error.to_string())?;
        let arrival = Arrival {
            ticket: None,
            name: config.name.clone().unwrap_or_else(host_name),
            addresses: vec![config.advertise.unwrap_or(listen).to_string()],
            weight: config.weight,
            services: Vec::new(),
        };
        let pace = match config.pace {
            ClusterPace::Lan => Pace::LAN,
            ClusterPace::Wan => Pace::WAN,
        };
        let waits = Waits {
            rotation: config.rotation,
            island: config.island_after,
            evict: config.evict_after,
            refound: config.refound_after,
            selection: selection::rules(config),
        };
        let keys = Arc::new(KeyTransfer::new(registry, change_lock, listeners, vault, receiving));

        let vault_host = VaultHost {
            identity: identity.clone(),
            name: arrival.name.clone(),
            address: config.advertise.unwrap_or(listen),
            state_dir: state_dir.to_owned(),
        };
        let vault =
            ClusterVault::new(vault_host, keys.clone()).map_err(|error| error.to_string())?;
        let vault = Arc::new(vault);
        keys.connect_vaults(&vault);
        let host = Host::new(identity, arrival, pace, keys.clone(), state_dir);
        let membership = Membership::new(host, waits, state_dir.to_owned());
        Ok(Cluster(Some(Arc::new(LocalNode {
            membership,
            listen,
            should_be_member: watch::Sender::new(false),
            hands_over: AtomicBool::new(false),
            is_stopped: watch::Sender::new(true),
            thread: OnceLock::new(),
            history: Default::default(),
            keys,
            point_recipients: Mutex::new(PointRecipients::new(vault.known_machines())),
            vault,
            follows_process: AtomicBool::new(false),
            listen_error: watch::Sender::default(),
            has_warned_alone: AtomicBool::new(false),
            configured_level: waits.selection.level,
            hydra_mode: config.hydra.mode,
            grace: Grace::new(waits.selection, config.roulette.reuse_points, config.roulette.grace),
        }))))
    }

    /// After a reload, replace the list of services whose keys come from another node.
    pub(crate) fn reconfigure(&self, receiving: Vec<ReceivingService>) {
        if let Some(local_node) = &self.0 {
            local_node.keys.set_receiving_services(receiving);
        }
    }

    /// Start the cluster's thread.
    ///
    /// # Errors
    /// The I/O error of creating the runtime or the thread.
    pub fn start(&self) -> std::io::Result<()> {
        let Some(local_node) = &self.0 else { return Ok(()) };
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let _ = local_node.thread.set(runtime.handle().clone());
        let should_be_member = local_node.should_be_member.subscribe();
        let local_node = Arc::downgrade(local_node);
        let work = move || runtime.block_on(run_membership(&local_node, should_be_member));
        std::thread::Builder::new().name("cluster".to_owned()).spawn(work)?;
        Ok(())
    }

    /// Become a member of the cluster as soon as possible. `follows_process` says whether another
    /// process on this machine has been the node until now.
    pub fn start_membership(&self, follows_process: bool) {
        if let Some(local_node) = &self.0 {
            local_node.follows_process.store(follows_process, Ordering::Relaxed);
            local_node.should_be_member.send_replace(true);
        }
    }

    /// Stop being a member, so that another process on this machine can become one. Another node
    /// takes over publishing, and the listen address is freed soon.
    pub(crate) fn stop_membership(&self) {
        if let Some(local_node) = &self.0 {
            local_node.should_be_member.send_replace(false);
        }
    }

    /// Stop being a member before the process ends. Waits, within a time limit, until other nodes
    /// have taken over this node's duties, such as publishing.
    pub async fn end(&self) {
        let Some(local_node) = &self.0 else { return };
        self.stop_membership();
        let timeout = Duration::from_secs(2 * limits::CLUSTER_LEAVE_SECONDS_MAX);
        let mut is_stopped = local_node.is_stopped.subscribe();
        let _ = tokio::time::timeout(timeout, is_stopped.wait_for(|is_stopped| *is_stopped)).await;
    }

    /// Report this node's services and status to the other nodes, for as long as the future is
    /// polled.
    pub async fn run(&self, registry: &ServiceRegistry, hydra: &Hydra) {
        let Some(local_node) = &self.0 else { return std::future::pending().await };
        let mut bytes: Sampler<_> = Sampler::new(clock::now(), local_node.keys.bytes_total());
        loop {
            if let Ok(node) = local_node.membership.node() {
                local_node.update_history(&node);
                if clock::since(bytes.latest_at) >= Duration::from_secs(1) {
                    bytes.note(clock::now(), local_node.keys.bytes_total());
                    let rates = [bytes.rate(|it| Some(it.0)), bytes.rate(|it| Some(it.1))];
                    node.member().note_traffic(rates.map(|rate| rate.unwrap_or(0.0) as u64).into());
                }
                local_node.report_services(&node, &registry.cluster_wide(), hydra);
            } else {
                local_node.keep_shared_points(&registry.cluster_wide());
            }
            runtime::sleep(ticks::until_next(POLL)).await;
        }
    }

    /// Returns the check that a service's publisher must pass before each upload. Also withholds
    /// the service's publish permit, until the cluster makes this node the publisher.
    pub fn fence(&self, service: &Arc<ServiceShared>) -> Option<Arc<dyn Fence>> {
        let local_node = self.0.as_ref().filter(|_| is_cluster_wide(service))?;
        local_node.set_permit(service);
        let service = Arc::downgrade(service);
        Some(Arc::new(NodeFence { local_node: Arc::clone(local_node), service }))
    }

    /// Keep one service's publish permit and the other nodes' introduction points up to date. Also
    /// refer the clients that this node cannot serve to other nodes. Runs for as long as the future
    /// is polled.
    pub async fn run_service(&self, service: &ServiceShared) {
        let Some(local_node) = self.0.as_ref().filter(|_| is_cluster_wide(service)) else {
            return std::future::pending().await;
        };
        tokio::select! {
            () = local_node.run_service(service) => {}
            () = local_node.refer_clients(service) => {}
        }
    }

    /// Close the introduction points of absent nodes, for as long as the future is polled.
    pub async fn close_absent_points(&self, pool: &dyn EstablishShared) {
        let Some(local_node) = &self.0 else { return std::future::pending().await };
        local_node.close_absent_points(pool).await;
    }

    /// The name of the node that publishes, if one does.
    pub fn publisher(&self) -> Option<String> {
        let node = self.0.as_ref()?.membership.node().ok()?;
        status::publisher(&node, &node.member().current())
    }

    /// If this node lacks keys of a service, returns a message with the cause and the remedy.
    pub(crate) fn key_advice(&self, service: &ServiceShared) -> Option<String> {
        self.0.as_ref()?.vault.advice(&service.onion)
    }

    /// Whether another node may be about to open keys that are locked since this process started.
    /// Is `false` after a minute at the latest.
    pub(crate) fn expects_keys(&self) -> bool {
        self.0.as_ref().is_some_and(|local_node| local_node.vault.expects_keys(clock::boot_time()))
    }

    /// Whether a service runs on credentials that no node can renew before `vault unlock`.
    pub(crate) fn needs_unlock(&self, service: &ServiceShared) -> bool {
        self.0.as_ref().and_then(|node| node.vault.unlock_deadline(&service.onion)).is_some()
    }

    /// Returns a message if the nodes differ in whether they have a service, in its ports, or in
    /// its protections: anonymity, client authorization or proof of work.
    pub(crate) fn difference(&self, service: &ServiceShared) -> Option<String> {
        let local_node = self.0.as_ref().filter(|_| is_cluster_wide(service))?;
        local_node.protection_difference(service).or_else(|| local_node.port_difference(service))
    }

    /// How many instances of a service run on nodes that are selected for the descriptors, but do
    /// not answer or offer no point.
    pub(crate) fn silent_instances(&self, service: &ServiceShared) -> usize {
        let node = self.0.as_ref().and_then(|local_node| local_node.membership.node().ok());
        node.map_or(0, |node| status::silent_instances(&node, service))
    }

    /// The status of Roulette, which rotates the selected nodes: its level, and the nodes that are
    /// selected now.
    pub fn roulette(&self) -> RouletteStatus {
        self.0.as_ref().map(|local_node| local_node.roulette()).unwrap_or_default()
    }

    /// The cluster, as this node knows it; `None` if this process is not a node.
    pub fn status(&self) -> Option<ClusterStatus> {
        self.0.as_ref().map(|local_node| local_node.status())
    }
}

/// Run the membership whenever `should_be_member` is true. Returns when the [`LocalNode`] is
/// dropped.
async fn run_membership(
    local_node: &std::sync::Weak<LocalNode>,
    mut should_be_member: watch::Receiver<bool>,
) {
    while should_be_member.wait_for(|should| *should).await.is_ok() {
        let Some(local_node) = local_node.upgrade() else { return };
        local_node.is_stopped.send_replace(false);
        let stop = async {
            let _ = should_be_member.wait_for(|should| !*should).await;
            // Leave the cluster temporarily, so that another node publishes and this machine's next
            // process can rejoin.
            local_node.membership.make_room().await;
        };
        let member = async {
            let follows_process = local_node.follows_process.load(Ordering::Relaxed);
            let listener = listen(&local_node, follows_process).await;
            let membership = async {
                loop {
                    if let Err(error) = Box::pin(local_node.membership.run(&listener)).await {
                        tracing::error!("this node is in no cluster: {error}");
                    }
                    tokio::time::sleep(Duration::from_secs(limits::SOCKET_RETRY_SECONDS)).await;
                }
            };
            tokio::select! {
                biased;
                () = local_node.vault.run(follows_process) => {}
                () = membership => {}
                () = local_node.keep_level() => {}
            }
        };
        tokio::select! {
            () = stop => {}
            () = member => {}
        }
        local_node.membership.end().await;
        local_node.is_stopped.send_replace(true);
    }
}

/// Bind the address at which this node listens for other nodes, and retry until that succeeds. With
/// `follows_process`, the other process holds the address at first, so a failure is reported only
/// after a grace period.
async fn listen(local_node: &LocalNode, follows_process: bool) -> LinkListener {
    let grace_seconds = if follows_process { 4 * limits::CLUSTER_LEAVE_SECONDS_MAX } else { 0 };
    let address = local_node.listen;
    let started_at = clock::now();
    loop {
        match socket::bind(address).await {
            Ok(listener) => {
                local_node.listen_error.send_replace(None);
                return listener;
            }
            Err(error) => {
                let is_reported = local_node.listen_error.borrow().is_some();
                if !is_reported && clock::since(started_at).as_secs() >= grace_seconds {
                    let text = cannot_listen(address, &error);
                    tracing::error!("{text}");
                    local_node.listen_error.send_replace(Some(text));
                }
            }
        }
        tokio::time::sleep(POLL / 2).await;
    }
}

fn cannot_listen(address: SocketAddr, error: &std::io::Error) -> String {
    format!(
        "cannot listen for other nodes at {address}: {error}; {}, or change `listen` in [cluster]",
        rustbalance_runtime::listen::advice(error)
    )
}

/// Returns an error message if the node's listen address cannot be bound now. The process can start
/// anyway: it keeps trying to bind the address.
pub(crate) fn address_problem(config: &ClusterConfig) -> Option<String> {
    let address = config.listen.filter(|_| config.enabled)?;
    TcpListener::bind(address).err().map(|error| cannot_listen(address, &error))
}

impl LocalNode {
    /// Keep a service's publish permit and the other nodes' points up to date, for as long as the
    /// future is polled.
    async fn run_service(&self, service: &ServiceShared) {
        let mut stage = self.membership.stage();
        let mut peers = PeerNodes::new();
        let mut grace = self.grace.clone();
        let mut last_logged = None;
        let mut disturbance = Disturbance::default();
        let mut departure = Departure::default();
        loop {
            // Clients may know the points that this process or an earlier one has published. Such
            // points stay open for a grace period after the node ceases to be selected. Check at
            // every poll, because a node that starts with locked keys reads its stored points only
            // later.
            if service.service.has_inheritable_points() {
                grace.note_published();
            }
            let node = self.membership.node().ok();
            let lease = node.as_ref().map(|node| node.watch_lease());
            self.set_permit(service);
            let is_cut_off = |node: &Arc<Node>| !node.has_quorum() || node.may_be_minority();
            service.peer_state.note_cut_off(node.as_ref().is_some_and(is_cut_off));
            let sound_nodes = node.as_ref().map_or(0, |node| count_sound_nodes(node, service));
            service.peer_state.note_disturbed(disturbance.poll(sound_nodes, clock::now()));
            // `follow_peers` reads the replicated state too, and tells the service which nodes are
            // selected. Read `state` first, so that the service's view is never older than `state`.
            let state = node.as_ref().map(|node| node.member().current());
            let difference = self.follow_peers(service, node.as_deref(), &mut peers);
            if let Some(difference) = difference.as_ref().filter(|_| difference != last_logged) {
                tracing::warn!(service = service.name(), "{difference}");
            }
            last_logged = difference;
            let cluster = node.as_deref().zip(state.as_deref());
            let standing = selection::standing(cluster, self.hydra_mode);
            service.peer_state.note_standing(standing, clock::now());
            selection::follow_hsdirs(service, cluster, &mut grace);
            departure = departure.follow(self.membership.is_in_no_cluster(), service);
            let permit_changed = async {
                match lease {
                    Some(mut lease) => drop(lease.changed().await),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = runtime::sleep(ticks::until_next(POLL)) => {}
                _ = stage.changed() => {}
                () = permit_changed => {}
            }
        }
    }
}
