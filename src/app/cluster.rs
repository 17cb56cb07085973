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
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use self::fence::NodeFence;
use self::grace::Grace;
use self::keys::Keys;
use self::sisters::Sisters;
use super::changing::Changing;
use super::fronts::Fronts;
use super::hydra::Hydra;
use super::options::FromCluster;
use super::roster::{Roster, ServiceShared};
use crate::admin::status::{ClusterStatus, NodeRole, NodeState, NodeStatus, RouletteStatus};
use crate::admin::{ClusterAnswer, ClusterOrder, ClusterRefused};
use crate::base::clock::rfc3339;
use crate::cluster::clock;
use crate::cluster::command::{MemberId, Name32};
use crate::cluster::files::identity;
use crate::cluster::life::{Life, LifeStage, OrderError};
use crate::cluster::member::Host;
use crate::cluster::node::{Node, Waits};
use crate::cluster::pace::Pace;
use crate::cluster::protocol::{Arrival, Served, Unable};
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
mod referring;
mod sisters;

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
        parts: (&Arc<Roster>, &Arc<Changing>, &Arc<Fronts>),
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
        let host = Host { identity, arrival, pace, keeper, wrong_frames: Arc::default() };
        let life = Life::new(host, waits, state_dir.to_owned());
        Ok(Cluster(Some(Arc::new(LocalNode {
            life,
            listen,
            wanted: watch::Sender::new(false),
            rests: watch::Sender::new(true),
            thread: OnceLock::new(),
            keys,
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
        if let Some(place) = &self.0 {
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
        loop {
            if let Ok(node) = place.life.node() {
                let services: Vec<_> =
                    roster.served().into_iter().filter(|one| is_shared(one)).collect();
                node.note_serves(services.iter().map(|one| served(one, hydra)).collect());
                let clients = services.iter().map(|one| one.service.open_circuits() as u64);
                node.member().note_clients(clients.sum());
                let lacks_keys = place.keys.lacks_some(&services).then_some(Unable::NoKeys);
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

    /// Carry out an order.
    pub(super) fn order(
        &self,
        order: ClusterOrder,
    ) -> BoxFuture<'static, Result<ClusterAnswer, ClusterRefused>> {
        let none = "this process is no node: write [cluster] enabled = true, and `listen`";
        let Some((place, thread)) = self.0.as_ref().and_then(|one| Some((one, one.thread.get()?)))
        else {
            return futures::future::ready(Err(ClusterRefused(none.to_owned()))).boxed();
        };
        let place = Arc::clone(place);
        let longest = Duration::from_secs(limits::CLUSTER_ORDER_SECONDS_MAX - 5);
        let done = thread.spawn(async move {
            let done = tokio::time::timeout(longest, place.carry_out(order)).await;
            done.unwrap_or(Err(OrderError::TooLong))
        });
        let refused = |error: OrderError| ClusterRefused(error.to_string());
        async move {
            match done.await {
                Ok(done) => done.map_err(refused),
                Err(_) => Err(ClusterRefused("this process is about to end".to_owned())),
            }
        }
        .boxed()
    }

    /// The name of the node that publishes, if one does.
    pub(super) fn publisher(&self) -> Option<String> {
        let node = self.0.as_ref()?.life.node().ok()?;
        let state = node.member().state();
        let state = state.borrow();
        let holder = state.publisher()?.holder;
        state.members().get(&holder).map(|member| member.name.clone())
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
            let listener = listen(place.listen).await;
            loop {
                if let Err(error) = Box::pin(place.life.run(&listener)).await {
                    tracing::error!("this node is in no cluster: {error}");
                }
                tokio::time::sleep(Duration::from_secs(limits::SOCKET_RETRY_SECONDS)).await;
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

/// Listen for other nodes. Another process of this machine may still have the address.
async fn listen(address: SocketAddr) -> TcpListener {
    let mut told = false;
    loop {
        match TcpListener::bind(address).and_then(|one| one.set_nonblocking(true).map(|()| one)) {
            Ok(listener) => return listener,
            Err(error) if !told && error.kind() != std::io::ErrorKind::AddrInUse => {
                tracing::error!("other nodes cannot reach this one at {address}: {error}");
                told = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(LOOK / 2).await;
    }
}

/// Whether all nodes have a service: the dashboard's has a key of its own on each.
fn is_shared(service: &ServiceShared) -> bool {
    service.name() != DASHBOARD_SERVICE
}

/// What this node serves of a service: nothing while it has no timely directory. With one, its
/// cores know the subcredentials of all periods that are published, hours before clients use them.
fn served(service: &Arc<ServiceShared>, hydra: &Hydra) -> Served {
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
        points: own.points.iter().filter_map(point_text::write).collect(),
    }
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

    /// Carry out an order. On the cluster's thread.
    async fn carry_out(&self, order: ClusterOrder) -> Result<ClusterAnswer, OrderError> {
        let text = match order {
            ClusterOrder::Init => self.life.found_cluster().await.map(|()| None)?,
            ClusterOrder::Refound => self.life.refound_cluster().await.map(|()| None)?,
            ClusterOrder::Identity => Some(String::from(self.life.identity())),
            ClusterOrder::Ticket { holder, seconds, grant } => {
                let holder = holder.map(Name32::try_from).transpose();
                let holder = holder.map_err(OrderError::NoIdentity)?;
                let lifetime = Duration::from_secs(seconds);
                let grant = self.keys.grant(grant)?;
                Some(self.life.ticket(lifetime, grant, holder)?)
            }
            ClusterOrder::Join { ticket } => self.join(ticket.expose()).await.map(|()| None)?,
            ClusterOrder::Leave => self.life.leave().await.map(|()| None)?,
            ClusterOrder::Evict { node } => self.life.evict(&node).await.map(|()| None)?,
            ClusterOrder::Swap { node } => self.swap(&node).await.map(|()| None)?,
            ClusterOrder::Roulette { level } => {
                self.life.set_level(naming::ordered(level)).await.map(|()| None)?
            }
        };
        Ok(ClusterAnswer { text })
    }

    /// See [`Cluster::status`].
    fn status(&self) -> ClusterStatus {
        let alone = ClusterStatus {
            node: self.life.name().to_owned(),
            islands_total: self.life.islands_total(),
            wrong_frames_total: self.life.wrong_frames_total(),
            ..ClusterStatus::default()
        };
        let node = match &*self.life.stage().borrow() {
            LifeStage::Outside => return alone,
            LifeStage::Gathering => return ClusterStatus { role: NodeRole::Island, ..alone },
            LifeStage::Member(node) => Arc::clone(node),
        };
        let (member, id) = (node.member(), node.member().id());
        let state = Arc::clone(&member.state().borrow());
        let name = |id: MemberId| state.members().get(&id).map(|member| member.name.clone());
        let (next, takeovers_total) = node.turns();
        let (sisters, clocks) = (node.sisters(), member.clocks());
        let points = |all: &Arc<Vec<Served>>| all.iter().map(|one| one.points.len() as u64).sum();
        let one = |(other, member): (&MemberId, &crate::cluster::state::MemberRecord)| {
            let served = match *other == id {
                true => Some(node.serves()),
                false => sisters.get(other).cloned(),
            };
            let points = served.as_ref().map_or(0, points);
            let (clock, report) = (clocks.get(other), node.report(*other));
            NodeStatus {
                node: member.name.clone(),
                member: *other,
                state: match (served, points) {
                    _ if report.cannot_publish == Some(Unable::Leaves) => NodeState::Leaving,
                    (None, _) => NodeState::Suspect,
                    (Some(_), 0) => NodeState::Joining,
                    (Some(_), _) => NodeState::Serving,
                },
                points,
                skew_ms: clock.map(|(_, skew_ms)| *skew_ms),
                heard_ms: clock.and_then(|(ago, _)| u64::try_from(ago.as_millis()).ok()),
                named: naming::is_named(&state, *other),
                flooded: report.flooded,
            }
        };
        let members: Vec<NodeStatus> = state.members().iter().map(one).collect();
        ClusterStatus {
            hydra: self.hydra(&node, &members),
            id: Some(member.whose().0.iter().map(|byte| format!("{byte:02x}")).collect()),
            member: Some(id),
            role: match (node.leads(), node.votes()) {
                _ if !node.has_quorum() => NodeRole::Island,
                (true, _) => NodeRole::Leader,
                (false, true) => NodeRole::Voter,
                (false, false) => NodeRole::Learner,
            },
            quorum: node.has_quorum(),
            publisher: state.publisher().and_then(|grant| name(grant.holder)),
            token: state.publisher().map(|grant| grant.token),
            next_draw_at: next.map(rfc3339),
            members,
            takeovers_total,
            lost: state.lost_names(),
            away: self.life.away(&state),
            ..alone
        }
    }
}
