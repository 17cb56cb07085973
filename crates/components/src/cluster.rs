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
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustbalance_admin::status::{ClusterStatus, RouletteStatus};
use rustbalance_cluster::files::identity;
use rustbalance_cluster::keys::vault::{ClusterVault, VaultHost};
use rustbalance_cluster::member::Host;
use rustbalance_cluster::membership::{Membership, MembershipStage};
use rustbalance_cluster::node::{Node, Waits};
use rustbalance_cluster::pace::Pace;
use rustbalance_cluster::protocol::{Arrival, Served, Unable};
use rustbalance_config::{Cluster as Config, ClusterPace};
use rustbalance_onion::Service;
use rustbalance_onion::external::point_text;
use rustbalance_onion::publish::fence::Fence;
use rustbalance_onion::publish::permit::Reason;
use rustbalance_policy::roulette::grace::Grace;
use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use tokio::runtime::Builder;
use tokio::sync::watch;

use self::fence::NodeFence;
use self::local_node::{LocalNode, POLL};
use self::offer::{offered_points, why_unable_to_publish};
use self::peers::PeerNodes;
use crate::change_lock::ChangeLock;
use crate::hydra::Hydra;
use crate::keys::receiving::ReceivingService;
use crate::keys::transfer::Keys;
use crate::keys::vault::Vault;
use crate::limits;
use crate::listeners::Listeners;
use crate::registry::{ServiceRegistry, ServiceShared, is_cluster_wide};

mod commands;
mod expected_keys;
mod fence;
mod local_node;
mod offer;
mod peers;
mod protections;
mod referrals;
mod rejoining;
mod selection;
mod status;

/// This process's cluster node. Holds `None` if `[cluster]` is not enabled.
pub struct Cluster(Option<Arc<LocalNode>>);

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if name.is_empty() { "node".to_owned() } else { name.to_owned() }
}

/// Returns an error message if the settings in `[cluster]` do not allow the process to start.
pub fn problem(config: &Config) -> Option<String> {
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

impl Cluster {
    /// Create the node, if `config` enables it. The node does nothing before [`Cluster::start`].
    /// The services in `receiving` get their keys from another node.
    ///
    /// # Errors
    /// A message that says why this machine cannot be a node.
    pub fn new(
        config: &Config,
        receiving: &[ReceivingService],
        state_dir: &Path,
        registry: &Arc<ServiceRegistry>,
        change_lock: &Arc<ChangeLock>,
        listeners: &Arc<Listeners>,
        vault: &Arc<Vault>,
    ) -> Result<Cluster, String> {
        let Some(listen) = config.listen.filter(|_| config.enabled) else {
            return Ok(Cluster(None));
        };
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
            naming: selection::rules(config),
        };
        let keys = Arc::new(Keys::new(registry, change_lock, listeners, vault, receiving.to_vec()));
        // The crate `cluster` reads and stores this node's keys through `keeper`.
        let keeper = Arc::clone(&keys);
        let vault_host = VaultHost {
            identity: identity.clone(),
            name: arrival.name.clone(),
            address: config.advertise.unwrap_or(listen),
            state_dir: state_dir.to_owned(),
        };
        let vault =
            ClusterVault::new(vault_host, keeper.clone()).map_err(|error| error.to_string())?;
        let vault = Arc::new(vault);
        keys.connect_vaults(&vault);
        let host = Host { identity, arrival, pace, keeper, wrong_frames: Arc::default() };
        let membership = Membership::new(host, waits, state_dir.to_owned());
        Ok(Cluster(Some(Arc::new(LocalNode {
            membership,
            listen,
            should_be_member: watch::Sender::new(false),
            is_stopped: watch::Sender::new(true),
            thread: OnceLock::new(),
            keys,
            vault,
            takes_over: AtomicBool::new(false),
            listen_error: watch::Sender::default(),
            has_warned_alone: AtomicBool::new(false),
            hydra_mode: config.hydra.mode,
            grace: Grace::new(waits.naming, config.roulette.reuse_points, config.roulette.grace),
        }))))
    }

    /// After a reload, replace the list of services whose keys come from another node.
    pub fn reconfigure(&self, receiving: Vec<ReceivingService>) {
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

    /// Become a member again, after an upgrade has failed.
    pub fn resume(&self) {
        self.start_membership(true);
    }

    /// Become a member of the cluster as soon as possible. `takes_over` says whether this is the
    /// new process of an upgrade.
    pub fn start_membership(&self, takes_over: bool) {
        if let Some(local_node) = &self.0 {
            local_node.takes_over.store(takes_over, Ordering::Relaxed);
            local_node.should_be_member.send_replace(true);
        }
    }

    /// Stop being a member, so that a new process on this machine can become one. Another node
    /// takes over publishing, and the listen address is freed soon.
    pub fn stop_membership(&self) {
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
        let mut last_sample = (clock::now(), local_node.keys.bytes_total());
        loop {
            if let Ok(node) = local_node.membership.node() {
                let elapsed_ms =
                    u64::try_from(clock::since(last_sample.0).as_millis()).unwrap_or(u64::MAX);
                if elapsed_ms >= 1000 {
                    let before = last_sample.1;
                    let now = local_node.keys.bytes_total();
                    let rate = |now: u64, before| now.saturating_sub(before) * 1000 / elapsed_ms;
                    node.member().note_traffic((rate(now.0, before.0), rate(now.1, before.1)));
                    last_sample = (clock::now(), now);
                }
                let services: Vec<_> = registry
                    .served()
                    .into_iter()
                    .filter(|service| is_cluster_wide(service))
                    .collect();
                let bytes_max = limits::CLUSTER_SERVES_BYTES_MAX / services.len().max(1);
                let protections_of = |service: &Arc<ServiceShared>| {
                    (service.onion.clone(), protections::of_this_node(&service.service))
                };
                node.note_protections(services.iter().map(protections_of).collect());
                local_node.remember_protections(&node);
                // These points are in descriptors that HSDirs have accepted from this node.
                let accepted_points = |service: &Arc<ServiceShared>| {
                    (service.onion.clone(), service.service.accepted_points())
                };
                node.note_accepted_points(services.iter().map(accepted_points).collect());
                node.note_serves(
                    services.iter().map(|service| report(service, hydra, bytes_max)).collect(),
                );
                let clients = services.iter().map(|shared| shared.service.open_circuits() as u64);
                node.member().note_clients(clients.sum());
                let lacks_keys =
                    (!local_node.keys.services_without_keys().is_empty()).then_some(Unable::NoKeys);
                let unable = || services.iter().find_map(|service| why_unable_to_publish(service));
                let is_behind = || is_clock_behind(&node, &services).then_some(Unable::Behind);
                node.note_unable(lacks_keys.or_else(unable).or_else(is_behind));
                let signable = services.iter().filter(|service| can_sign(service)).count();
                node.note_signs(u16::try_from(signable).unwrap_or(u16::MAX));
                node.note_flooded(services.iter().any(|service| hydra.is_flooded(service)));
            }
            runtime::sleep(rustbalance_cluster::ticks::until_next(POLL)).await;
        }
    }

    /// Returns the check that a service's publisher must pass before each upload. Also withholds
    /// the service's publish permit, until the cluster makes this node the publisher.
    pub fn fence(&self, service: &ServiceShared) -> Option<Arc<dyn Fence>> {
        let local_node = self.0.as_ref().filter(|_| is_cluster_wide(service))?;
        local_node.set_permit(service);
        let service = Arc::clone(&service.service);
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

    /// The name of the node that publishes, if one does.
    pub fn publisher(&self) -> Option<String> {
        let node = self.0.as_ref()?.membership.node().ok()?;
        status::publisher(&node)
    }

    /// If this node lacks keys of a service, returns a message with the cause and the remedy.
    pub fn key_advice(&self, service: &ServiceShared) -> Option<String> {
        self.0.as_ref()?.vault.advice(&service.onion)
    }

    /// Returns a message if the nodes differ in the protections of a service: anonymity, client
    /// authorization or proof of work.
    pub fn protection_difference(&self, service: &ServiceShared) -> Option<String> {
        self.0.as_ref().filter(|_| is_cluster_wide(service))?.protection_difference(service)
    }

    /// How many instances of a service run on nodes that are selected for the descriptors, but do
    /// not answer or offer no point.
    pub fn silent_instances(&self, service: &ServiceShared) -> usize {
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
            let takes_over = local_node.takes_over.load(Ordering::Relaxed);
            let listener = listen(&local_node, takes_over).await;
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
                () = local_node.vault.run(takes_over) => {}
                () = membership => {}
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

/// Bind the address at which this node listens for other nodes, and retry until that succeeds. In
/// an upgrade (`takes_over`) the old process holds the address at first, so a failure is reported
/// only after a grace period.
async fn listen(local_node: &LocalNode, takes_over: bool) -> TcpListener {
    let grace = Duration::from_secs(u64::from(takes_over) * 4 * limits::CLUSTER_LEAVE_SECONDS_MAX);
    let address = local_node.listen;
    let started_at = clock::now();
    loop {
        let bound = TcpListener::bind(address);
        match bound.and_then(|listener| listener.set_nonblocking(true).map(|()| listener)) {
            Ok(listener) => {
                local_node.listen_error.send_replace(None);
                return listener;
            }
            Err(error)
                if clock::since(started_at) >= grace
                    && local_node.listen_error.borrow().is_none() =>
            {
                let text = cannot_listen(address, &error);
                tracing::error!("{text}");
                local_node.listen_error.send_replace(Some(text));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL / 2).await;
    }
}

fn cannot_listen(address: SocketAddr, error: &std::io::Error) -> String {
    format!(
        "cannot listen for other nodes at {address}: {error}; free that address, or change \
         `listen` in [cluster]"
    )
}

/// Returns an error message if the node's listen address cannot be bound now. The process can start
/// anyway: it keeps trying to bind the address.
pub fn address_problem(config: &Config) -> Option<String> {
    let address = config.listen.filter(|_| config.enabled)?;
    TcpListener::bind(address).err().map(|error| cannot_listen(address, &error))
}

/// Builds this node's report on a service for the other nodes, in at most `bytes_max` bytes.
fn report(service: &Arc<ServiceShared>, hydra: &Hydra, bytes_max: usize) -> Served {
    let offered = offered_points(service);
    Served {
        onion: service.onion.clone(),
        instances: status::reported_instances(service, offered.instances),
        // A node with weaker protections than the others is left out of the descriptors. It reports
        // 0 %, so that even nodes of earlier releases neither select it nor send it clients.
        percent: if service.service.cluster_terms().is_left_out { 0 } else { offered.percent },
        congestion_control: offered.congestion_control,
        usual_introductions: hydra.rounded_baseline(service),
        accepted: service.peer_state.accepted_selection(),
        lacks_points: offered.lacks_points,
        pow_effort: service
            .service
            .pow
            .as_ref()
            .map(|pow| pow.own_effort())
            .filter(|effort| *effort > 0),
        points: publishable(
            offered.points.iter().filter_map(point_text::write),
            service.service.settings.intro_points_max,
            bytes_max.saturating_sub(service.onion.len()),
        ),
    }
}

/// Truncates a list of encoded introduction points. The result fits into `bytes`, and has no more
/// points than the descriptors of one time period can list.
fn publishable(
    points: impl Iterator<Item = String>,
    per_descriptor_max: u8,
    mut bytes: usize,
) -> Vec<String> {
    let fits = |point: &String| bytes.checked_sub(point.len()).map(|left| bytes = left).is_some();
    let points_max = limits::DOCUMENTS_PER_PERIOD_MAX * usize::from(per_descriptor_max);
    points.take(points_max).take_while(fits).collect()
}

/// Whether this node can sign descriptors of a service, for at least one current time period.
fn can_sign(service: &ServiceShared) -> bool {
    // `live` has the time periods that are published now. They are unknown without a Tor directory.
    let has_directory = service.publisher.borrow().live.is_some();
    has_directory && !service.service.publish_right.is_withheld(Reason::NoKeys)
}

/// Whether both the relays and another node report that this machine's clock is slow. Both must
/// agree, so that a lying guard alone cannot stop this node from publishing.
fn is_clock_behind(node: &Node, services: &[Arc<ServiceShared>]) -> bool {
    // `ahead_ms` is how far the clock of the relays, or of another node, is ahead of this one.
    let exceeds_limit = |ahead_ms: i64| ahead_ms >= limits::CLOCK_SKEW_PUBLISH_MS_MAX.cast_signed();
    let skews = services.iter().map(|service| service.publisher.borrow().clock_skew_ms);
    node.member().clocks().values().any(|(_, ahead_ms)| exceeds_limit(*ahead_ms))
        && skews.flatten().any(exceeds_limit)
}

impl LocalNode {
    /// Keep a service's publish permit and the other nodes' points up to date, for as long as the
    /// future is polled.
    async fn run_service(&self, service: &ServiceShared) {
        let mut stage = self.membership.stage();
        let mut peers = PeerNodes::new();
        let mut grace = self.grace.clone();
        let mut last_logged = None;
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
            let is_cut_off = |node: &Arc<Node>| !node.has_quorum() || node.has_lost_machines();
            service.peer_state.note_cut_off(node.as_ref().is_some_and(is_cut_off));
            // `follow_peers` reads the replicated state too, and tells the service which nodes are
            // selected. Read `state` first, so that the service's view is never older than `state`.
            let state = node.as_ref().map(|node| node.member().current());
            let difference = self.follow_peers(service, node.as_deref(), &mut peers);
            if let Some(difference) = difference.as_ref().filter(|_| difference != last_logged) {
                tracing::warn!(service = service.name(), "{difference}");
            }
            last_logged = difference;
            let cluster = node.as_deref().zip(state.as_deref());
            service
                .peer_state
                .note_standing(selection::standing(cluster, self.hydra_mode), clock::now());
            selection::follow_hsdirs(service, cluster, &mut grace);
            let permit_changed = async {
                match lease {
                    Some(mut lease) => drop(lease.changed().await),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = runtime::sleep(rustbalance_cluster::ticks::until_next(POLL)) => {}
                _ = stage.changed() => {}
                () = permit_changed => {}
            }
        }
    }

    /// Grant a service's publish permit if the cluster lets this node publish. Otherwise withhold
    /// the permit, and record why.
    fn set_permit(&self, service: &ServiceShared) {
        let reason = match &*self.membership.stage().borrow() {
            MembershipStage::Outside => Some(Reason::NotJoined),
            // While the node searches for the other nodes (`Gathering`), it publishes only if the
            // HSDirs have no usable descriptor.
            MembershipStage::Gathering if service.service.publish_right.is_unpublished() => None,
            MembershipStage::Gathering => Some(Reason::Alone),
            MembershipStage::Member(node)
                if node.is_publisher() && LocalNode::may_publish(node, &service.service) =>
            {
                None
            }
            // This node is the publisher, but the cluster was founded again without some nodes.
            // Those nodes may be publishing too.
            MembershipStage::Member(node) if node.is_publisher() => Some(Reason::Alone),
            MembershipStage::Member(_) => Some(Reason::NotDrawn),
        };
        let permit = &service.service.publish_right;
        // Withhold for the new reason first, so that the permit is never granted in between.
        if let Some(reason) = reason {
            permit.withhold_with(reason, self.rejoining_message(reason));
        }
        let reasons = [Reason::NotJoined, Reason::Alone, Reason::NotDrawn];
        // Clear each of these reasons, except the one that applies now.
        let cleared = reasons.into_iter().filter(|candidate| Some(*candidate) != reason);
        cleared.for_each(|reason| permit.give_back(reason));
    }

    /// Whether `node`, which the cluster has made the publisher, may upload descriptors. If the
    /// cluster was founded again without some nodes, those may be publishing too. Then `node` may
    /// upload only if the HSDirs have no usable descriptor.
    fn may_publish(node: &Node, service: &Service) -> bool {
        !node.has_lost_machines() || service.publish_right.is_unpublished()
    }
}

#[cfg(test)]
mod tests {
    use super::{limits, publishable};

    #[test]
    fn the_points_of_the_largest_node_fit_into_a_message() {
        let points = || std::iter::repeat_n("x".repeat(242), 256 * 20);
        assert_eq!(publishable(points(), 16, limits::CLUSTER_SERVES_BYTES_MAX / 12).len(), 96);
        let share = limits::CLUSTER_SERVES_BYTES_MAX / limits::SERVICES_MAX;
        assert_eq!(publishable(points(), 20, share).len(), share / 242);
    }
}
