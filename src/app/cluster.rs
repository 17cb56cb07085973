//! This process as a node of a cluster: joins `cluster` to publishers and services. Compiled with
//! the feature `cluster`; without, `no_cluster.rs` stands in its place.
//!
//! ```text
//!   thread `cluster`                                 control core
//!   ----------------                                 ------------
//!   Life: member after member  <--- orders --------  desk, `Running::cluster`
//!     | right to publish  --------------------->     PublishRight of each service
//!     | announce, before an upload  <----------      publisher (`onion::fence`)
//!     | points of the other nodes  ------------->    guests of each service
//!     | clients for other nodes  <---------------    introductions (`onion::referral`)
//!     '- what this node serves  <---------------     points of each service
//! ```
//!
//! Nodes have to hear each other within some hundred milliseconds, whatever else is done, so they
//! have a thread of their own.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use self::fence::NodeFence;
use self::grace::Grace;
use self::keys::{KeyParts, Keys};
use self::sisters::Sisters;
use super::hydra::Hydra;
use super::options::FromCluster;
use super::roster::{Roster, ServiceShared};
use crate::admin::status::{ClusterStatus, RouletteStatus};
use crate::cluster::clock;
use crate::cluster::files::identity;
use crate::cluster::life::{Life, LifeStage};
use crate::cluster::member::Host;
use crate::cluster::node::{Node, Waits};
use crate::cluster::pace::Pace;
use crate::cluster::protocol::{Arrival, Served, Unable};
use crate::cluster::vault::{ClusterVault, VaultHost};
use crate::config::{Cluster as Config, ClusterPace, DASHBOARD_SERVICE, HydraMode};
use crate::limits;
use crate::onion::fence::Fence;
use crate::onion::right::Reason;
use crate::onion::{OwnPoints, Service, point_text};
use crate::runtime;

mod fence;
mod grace;
mod keys;
mod naming;
mod orders;
mod referring;
mod sisters;
mod status;

/// How often rights and points are looked at; a right that is new is noticed at once.
const LOOK: Duration = Duration::from_millis(limits::CLUSTER_LOOK_MS);

/// A node of a cluster, or none.
pub(super) struct Cluster(Option<Arc<LocalNode>>);

/// See the module.
struct LocalNode {
    /// The machine's members.
    life: Life,
    /// Where it is reached.
    listen: SocketAddr,
    /// Whether there shall be a member in this process.
    wanted: watch::Sender<bool>,
    /// Whether there is none, and the address is free.
    rests: watch::Sender<bool>,
    /// The thread.
    thread: OnceLock<Handle>,
    /// The services' keys.
    keys: Arc<Keys>,
    /// The vaults of all nodes.
    vault: Arc<ClusterVault>,
    /// Whether another process of this machine, or this one, was the node until a moment ago.
    takes_over: AtomicBool,
    /// Why nothing listens at its address, once that has lasted.
    trouble: watch::Sender<Option<String>>,
    /// Whether the operator was told of a node with other services.
    warned: AtomicBool,
    /// Whether swaps are off, manual or automatic.
    hydra_mode: HydraMode,
    /// What becomes of this node's introduction points after its turn.
    grace: Grace,
}

/// What is behind a lock: nothing that panics is done while one is held.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The host's name.
fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if name.is_empty() { "node".to_owned() } else { name.to_owned() }
}

/// What a start lacks to be a node, in a sentence, if something.
pub(super) fn problem(config: &Config) -> Option<String> {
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
    let seen = config.advertise.unwrap_or(listen);
    seen.ip().is_unspecified().then(|| {
        format!(
            "[cluster] other nodes cannot connect to {seen}: write the address of this machine \
             that they see as `advertise`"
        )
    })
}

impl Cluster {
    /// As the configuration says; nothing is done before [`Cluster::run`]. The keys of the services
    /// `from_cluster` come from another node.
    ///
    /// # Errors
    /// Why this machine cannot be a node, in a sentence.
    pub(super) fn new(
        (config, from_cluster): &(Config, Vec<FromCluster>),
        state_dir: &Path,
        parts: KeyParts<'_>,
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
            naming: naming::rules(config),
        };
        let keys = Arc::new(Keys::new(parts, from_cluster.clone()));
        let keeper = Arc::clone(&keys);
        let own = VaultHost {
            identity: identity.clone(),
            name: arrival.name.clone(),
            address: config.advertise.unwrap_or(listen),
            state_dir: state_dir.to_owned(),
        };
        let vault = ClusterVault::new(own, keeper.clone()).map_err(|error| error.to_string())?;
        let vault = Arc::new(vault);
        keys.share_with(&vault);
        let host = Host { identity, arrival, pace, keeper, wrong_frames: Arc::default() };
        let life = Life::new(host, waits, state_dir.to_owned());
        Ok(Cluster(Some(Arc::new(LocalNode {
            life,
            listen,
            wanted: watch::Sender::new(false),
            rests: watch::Sender::new(true),
            thread: OnceLock::new(),
            keys,
            vault,
            takes_over: AtomicBool::new(false),
            trouble: watch::Sender::default(),
            warned: AtomicBool::new(false),
            hydra_mode: config.hydra.mode,
            grace: Grace::new(waits.naming, &config.roulette),
        }))))
    }

    /// The keys of these services come from another node, as another configuration says.
    pub(super) fn follow(&self, from_cluster: Vec<FromCluster>) {
        if let Some(place) = &self.0 {
            place.keys.follow(from_cluster);
        }
    }

    /// Start the thread.
    ///
    /// # Errors
    /// What the system says.
    pub(super) fn start(&self) -> std::io::Result<()> {
        let Some(place) = &self.0 else { return Ok(()) };
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let _ = place.thread.set(runtime.handle().clone());
        let (wanted, place) = (place.wanted.subscribe(), Arc::downgrade(place));
        let work = move || runtime.block_on(keep_member(&place, wanted));
        std::thread::Builder::new().name("cluster".to_owned()).spawn(work)?;
        Ok(())
    }

    /// Be a member from now on, as soon as that is possible.
    pub(super) fn go_on(&self) {
        self.begin(true);
    }

    /// [`Self::go_on`] for the first time, in a process that `takes_over` from another one or not.
    pub(super) fn begin(&self, takes_over: bool) {
        if let Some(place) = &self.0 {
            place.takes_over.store(takes_over, Ordering::Relaxed);
            place.wanted.send_replace(true);
        }
    }

    /// Make room for another process of this machine: another node publishes, and the address is
    /// free soon.
    pub(super) fn make_room(&self) {
        if let Some(place) = &self.0 {
            place.wanted.send_replace(false);
        }
    }

    /// Leave in order before the process ends, if that takes no longer than it may.
    pub(super) async fn end(&self) {
        let Some(place) = &self.0 else { return };
        self.make_room();
        let longest = Duration::from_secs(2 * limits::CLUSTER_LEAVE_SECONDS_MAX);
        let mut rests = place.rests.subscribe();
        let _ = tokio::time::timeout(longest, rests.wait_for(|rests| *rests)).await;
    }

    /// Tell the other nodes what this one serves, for as long as the future is polled.
    pub(super) async fn run(&self, roster: &Roster, hydra: &Hydra) {
        let Some(place) = &self.0 else { return std::future::pending().await };
        let mut counted = (Instant::now(), place.keys.bytes_total());
        loop {
            if let Ok(node) = place.life.node() {
                let ms = u64::try_from(counted.0.elapsed().as_millis()).unwrap_or(u64::MAX);
                if ms >= 1000 {
                    let (before, now) = (counted.1, place.keys.bytes_total());
                    let rate = |now: u64, before| now.saturating_sub(before) * 1000 / ms;
                    node.member().note_traffic((rate(now.0, before.0), rate(now.1, before.1)));
                    counted = (Instant::now(), now);
                }
                let services: Vec<_> =
                    roster.served().into_iter().filter(|one| is_shared(one)).collect();
                let bytes_max = limits::CLUSTER_SERVES_BYTES_MAX / services.len().max(1);
                node.note_serves(
                    services.iter().map(|one| served(one, hydra, bytes_max)).collect(),
                );
                let clients = services.iter().map(|one| one.service.open_circuits() as u64);
                node.member().note_clients(clients.sum());
                let lacks_keys = (!place.keys.missing().is_empty()).then_some(Unable::NoKeys);
                let unable = || services.iter().find_map(|one| unable(one));
                let is_behind = || is_behind(&node, &services).then_some(Unable::Behind);
                node.note_unable(lacks_keys.or_else(unable).or_else(is_behind));
                let signs = services.iter().filter(|one| can_sign(one)).count();
                node.note_signs(u16::try_from(signs).unwrap_or(u16::MAX));
                node.note_flooded(services.iter().any(|one| hydra.is_flooded(one)));
            }
            runtime::sleep(clock::until_next(LOOK)).await;
        }
    }

    /// What the publisher of a service asks before an upload. Until this node is drawn, nothing is
    /// published.
    pub(super) fn fence(&self, service: &ServiceShared) -> Option<Arc<dyn Fence>> {
        let place = self.0.as_ref().filter(|_| is_shared(service))?;
        place.set_right(service);
        let service = Arc::clone(&service.service);
        Some(Arc::new(NodeFence { place: Arc::clone(place), service }))
    }

    /// Keep a service's right to publish, and the points of the other nodes, and have these serve
    /// clients that this one cannot, for as long as the future is polled.
    pub(super) async fn attend(&self, service: &ServiceShared) {
        let Some(place) = self.0.as_ref().filter(|_| is_shared(service)) else {
            return std::future::pending().await;
        };
        tokio::select! {
            () = place.attend(service) => {}
            () = place.refer(service) => {}
        }
    }

    /// The name of the node that publishes, if one does.
    pub(super) fn publisher(&self) -> Option<String> {
        let node = self.0.as_ref()?.life.node().ok()?;
        status::publisher(&node)
    }

    /// Why this node lacks the keys that it needs of a service, and what to do, if it does.
    pub(super) fn advice(&self, service: &ServiceShared) -> Option<String> {
        self.0.as_ref()?.vault.advice(&service.onion)
    }

    /// How many instances of a service are on nodes that are named and do not answer.
    pub(super) fn silent_instances(&self, service: &ServiceShared) -> usize {
        let node = self.0.as_ref().and_then(|place| place.life.node().ok());
        node.map_or(0, |node| status::silent_instances(&node, service))
    }

    /// How often other nodes are named, and which are now.
    pub(super) fn roulette(&self) -> RouletteStatus {
        self.0.as_ref().map(|place| place.roulette()).unwrap_or_default()
    }

    /// The cluster, as this node knows it; `None` where this process is no node.
    pub(super) fn status(&self) -> Option<ClusterStatus> {
        self.0.as_ref().map(|place| place.status())
    }
}

/// Be a member while that is wanted; ends with the process's part of the cluster.
async fn keep_member(place: &std::sync::Weak<LocalNode>, mut wanted: watch::Receiver<bool>) {
    while wanted.wait_for(|wanted| *wanted).await.is_ok() {
        let Some(place) = place.upgrade() else { return };
        place.rests.send_replace(false);
        let room = async {
            let _ = wanted.wait_for(|wanted| !*wanted).await;
            place.life.make_room().await;
        };
        let member = async {
            let takes_over = place.takes_over.load(Ordering::Relaxed);
            let listener = listen(&place, takes_over).await;
            let life = async {
                loop {
                    if let Err(error) = Box::pin(place.life.run(&listener)).await {
                        tracing::error!("this node is in no cluster: {error}");
                    }
                    tokio::time::sleep(Duration::from_secs(limits::SOCKET_RETRY_SECONDS)).await;
                }
            };
            tokio::select! {
                biased;
                () = place.vault.run(takes_over) => {}
                () = life => {}
            }
        };
        tokio::select! {
            () = room => {}
            () = member => {}
        }
        place.life.end().await;
        place.rests.send_replace(true);
    }
}

/// Listen for other nodes. Where this process `takes_over`, the other one has the address at first.
async fn listen(place: &LocalNode, takes_over: bool) -> TcpListener {
    let grace = Duration::from_secs(u64::from(takes_over) * 4 * limits::CLUSTER_LEAVE_SECONDS_MAX);
    let (address, begun) = (place.listen, Instant::now());
    loop {
        match TcpListener::bind(address).and_then(|one| one.set_nonblocking(true).map(|()| one)) {
            Ok(listener) => {
                place.trouble.send_replace(None);
                return listener;
            }
            Err(error) if begun.elapsed() >= grace && place.trouble.borrow().is_none() => {
                let text = cannot_listen(address, &error);
                tracing::error!("{text}");
                place.trouble.send_replace(Some(text));
            }
            Err(_) => {}
        }
        tokio::time::sleep(LOOK / 2).await;
    }
}

/// The sentence for an address at which this node cannot listen.
fn cannot_listen(address: SocketAddr, error: &std::io::Error) -> String {
    format!(
        "cannot listen for other nodes at {address}: {error}; free that address, or change \
         `listen` in [cluster]"
    )
}

/// Why a node could not listen now, if it could not. A start goes on, and tries again and again.
pub(super) fn address_problem(config: &Config) -> Option<String> {
    let address = config.listen.filter(|_| config.enabled)?;
    TcpListener::bind(address).err().map(|error| cannot_listen(address, &error))
}

/// Whether all nodes have a service: the dashboard's has a key of its own on each.
fn is_shared(service: &ServiceShared) -> bool {
    service.name() != DASHBOARD_SERVICE
}

/// What this node serves of a service: nothing while it has no timely directory. With one, its
/// cores know the subcredentials of all periods that are published, hours before clients use them.
/// The result has at most `bytes_max` bytes.
fn served(service: &Arc<ServiceShared>, hydra: &Hydra, bytes_max: usize) -> Served {
    let own = match unable(service) {
        Some(Unable::Offline) => OwnPoints::default(),
        _ => service.service.own_points(),
    };
    Served {
        onion: service.onion.clone(),
        instances: own.instances,
        // Points that are about to close cannot take another node's place.
        percent: if naming::is_closing(service) { 0 } else { own.percent },
        congestion_control: own.congestion_control,
        usual_introductions: hydra.usual(service),
        accepted: service.elsewhere.accepted(),
        lacks_points: own.lacks_points,
        pow_effort: service.service.pow.as_ref().map(|pow| pow.own_effort()).filter(|own| *own > 0),
        points: publishable(
            own.points.iter().filter_map(point_text::write),
            service.service.settings.intro_points_max,
            bytes_max.saturating_sub(service.onion.len()),
        ),
    }
}

/// The first of these points: as many as the descriptors of a period hold, in so many bytes.
fn publishable(
    points: impl Iterator<Item = String>,
    each_max: u8,
    mut bytes: usize,
) -> Vec<String> {
    let fits = |point: &String| bytes.checked_sub(point.len()).map(|left| bytes = left).is_some();
    points.take(limits::DOCUMENTS_PER_PERIOD_MAX * usize::from(each_max)).take_while(fits).collect()
}

/// Whether this node can sign descriptors of a service, for one of the live time periods at least.
fn can_sign(service: &ServiceShared) -> bool {
    let has_directory = service.publisher.borrow().live.is_some();
    has_directory && !service.service.publish_right.is_withheld(Reason::NoKeys)
}

/// Whether this machine's clock is slow, as relays and another node say: one guard alone could
/// silence the node.
fn is_behind(node: &Node, services: &[Arc<ServiceShared>]) -> bool {
    let is_far = |ahead_ms: i64| ahead_ms >= limits::CLOCK_SKEW_PUBLISH_MS_MAX.cast_signed();
    let skews = services.iter().map(|one| one.publisher.borrow().clock_skew_ms);
    node.member().clocks().values().any(|(_, ahead_ms)| is_far(*ahead_ms))
        && skews.flatten().any(is_far)
}

/// Why this node could not publish a service, if it could not.
fn unable(service: &ServiceShared) -> Option<Unable> {
    let (publisher, right) = (service.publisher.borrow(), &service.service.publish_right);
    let is_lately = |at: Instant| at.elapsed().as_secs() < limits::CLUSTER_DISK_SECONDS;
    match () {
        () if publisher.live.is_none() || right.is_withheld(Reason::Offline) => {
            Some(Unable::Offline)
        }
        () if right.is_withheld(Reason::Clock) => Some(Unable::Clock),
        () if publisher.lacks_a_period => Some(Unable::NoCredentials),
        () if publisher.unwritten_at.is_some_and(is_lately) => Some(Unable::Disk),
        () => None,
    }
}

impl LocalNode {
    /// Keep a service's right to publish, and the points of the other nodes, for as long as the
    /// future is polled.
    async fn attend(&self, service: &ServiceShared) {
        let mut stage = self.life.stage();
        let (mut sisters, mut grace) = (Sisters::new(), self.grace.clone());
        loop {
            let node = self.life.node().ok();
            let tenure = node.as_ref().map(|node| node.tenure());
            self.set_right(service);
            // Taken first: the service follows this state then, or a later one.
            let state = node.as_ref().map(|node| Arc::clone(&node.member().state().borrow()));
            self.bring(service, node.as_deref(), &mut sisters);
            let cluster = node.as_deref().zip(state.as_deref());
            service.elsewhere.note_turn(naming::turn(cluster, self.hydra_mode), Instant::now());
            naming::follow_hsdirs(service, cluster, &mut grace);
            let drawn = async {
                match tenure {
                    Some(mut tenure) => drop(tenure.changed().await),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = runtime::sleep(clock::until_next(LOOK)) => {}
                _ = stage.changed() => {}
                () = drawn => {}
            }
        }
    }

    /// Let a service be published while this node is drawn, and say why not otherwise.
    fn set_right(&self, service: &ServiceShared) {
        let reason = match &*self.life.stage().borrow() {
            LifeStage::Outside => Some(Reason::NotJoined),
            // HSDirs have nothing that clients could use.
            LifeStage::Gathering if service.service.publish_right.is_unpublished() => None,
            LifeStage::Gathering => Some(Reason::Alone),
            LifeStage::Member(node)
                if node.is_publisher() && LocalNode::may_publish(node, &service.service) =>
            {
                None
            }
            // Those that were lost may publish.
            LifeStage::Member(node) if node.is_publisher() => Some(Reason::Alone),
            LifeStage::Member(_) => Some(Reason::NotDrawn),
        };
        let right = &service.service.publish_right;
        // The new one first: there is no moment without a reason.
        if let Some(reason) = reason {
            right.withhold(reason);
        }
        let all = [Reason::NotJoined, Reason::Alone, Reason::NotDrawn];
        all.into_iter().filter(|one| Some(*one) != reason).for_each(|one| right.give_back(one));
    }

    /// Whether a node that has the right may use it: where others were lost, only when HSDirs have
    /// nothing that clients could use.
    fn may_publish(node: &Node, service: &Service) -> bool {
        !node.has_lost_some() || service.publish_right.is_unpublished()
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
