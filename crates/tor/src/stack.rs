//! A Tor *stack*: arti's link manager, guard manager, circuit manager and directory, put together
//! without arti's `TorClient`. `rustbalance_node` creates the stacks, and each core takes a circuit
//! pool from one. By default the whole process has one stack, as drawn below. Further stacks are
//! made with [`TorStack::beside`]; each has its own guards, or uses those of another stack.
//!
//! ```text
//!      data core 0         data core 1          control core
//!     HsCircPool          HsCircPool           HsCircPool, Directory
//!          \                   |                   /
//!           '--------- CircMgr, GuardMgr, ChanMgr (shared) ---- one link to each guard
//! ```
//!
//! The first stack is made on the control core, but only *after* the data cores have joined the
//! runtime's group of cores. The reason is that the bootstrap opens a link to a guard, and that
//! link's reactor must run on a data core. The managers' tasks run on the core that made the stack.
//! Each pool's tasks run on the core that made the pool.

mod bootstrap;
mod inherited_links;
mod locked_cache;
mod managers;
pub mod native;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use rustbalance_link::registry::booted_at_by;
use rustbalance_link::rtcompat::without_spawning;
use rustbalance_link::{CoreRuntime, circuits_started, connect_attempts, open_links};
use rustbalance_runtime::{self as runtime, blocking};
use rustbalance_types::sync::RwLock;
use tor_chanmgr::ChannelUsage;
use tor_circmgr::hspool::HsCircPool;
use tor_linkspec::{HasRelayIds as _, OwnedChanTarget};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{MdReceiver as _, NetDirProvider, Timeliness};
use tor_netdoc::types::policy::AddrPortPattern;
use tor_rtcompat::scheduler::TaskHandle;

pub use self::bootstrap::{BootstrapProgress, ConsensusTimes};
pub use self::inherited_links::link_settings;
use self::locked_cache::LockedCacheDownload;
use self::managers::{Managers, open_state, read_kept_guards};
use crate::advance_builds::AdvanceBuilds;
use crate::config::{ArtiSettings, report};
use crate::create_limit::CreateLimit;
use crate::directory::downloads::Downloads;
pub use crate::directory::{FalseAnswer, RefusedAnswers};
use crate::engine::{CoreEngine, PathPlanner, StackPaths};
pub use crate::error::StackError;
use crate::error::cannot;
use crate::gated_directory::gated;
use crate::load::Load;
use crate::partition::GuardPlan;
use crate::partition::kept_guards::KeptGuards;
pub use crate::pool::CircuitPool;
use crate::protocols::MissingProtocols;
use crate::quota::QueueQuota;
use crate::skew::{Clocks, FastProof, Skews};
use crate::turns::GuardShare;
use crate::window_cap::RelayQueues;
use crate::{limits, network, protocols};

/// A Tor stack: the one that all cores share, or one of several.
pub struct TorStack {
    managers: Managers,
    /// Fetches the directory. Only the first stack has it.
    downloads: Option<Downloads>,
    /// Set in the first stack if another process may hold the lock on the directory cache.
    locked_cache_download: Option<LockedCacheDownload>,
    /// The directory, the same for all stacks.
    directory: Arc<dyn NetDirProvider>,
    /// How the guards are divided among the stacks of the process.
    plan: GuardPlan,
    /// The guards that each stack had when the process started.
    kept_guards: Arc<KeptGuards>,
    /// This stack's number, from 0.
    number: u16,
    /// The addresses that the configuration allows guards to have.
    reachable: Vec<AddrPortPattern>,
    allows_local_addrs: bool,
    /// Whether the operator has set `cc_cwnd_max`.
    has_window_override: bool,
    /// The limits of relays' queues in the current consensus, the same for all stacks.
    relay_queues: Arc<RwLock<RelayQueues>>,
    /// The clock skews that relays report.
    skews: Skews,
    /// The circuit counts of the stack's links, and its rate limit.
    load: Arc<Load>,
    /// The state that the stack's circuit engines need to build circuits; `None` if clients'
    /// circuits run on arti.
    pub(crate) paths: Option<Arc<StackPaths>>,
    /// Suspends and resumes arti's building of circuits in advance.
    advance_builds: AdvanceBuilds,
    /// Bounds the queued data of the circuits and streams of all stacks: above
    /// `[arti] system.memory.max` arti closes the circuit whose data has waited longest. Without
    /// the bound a client could make one stream's queue grow to a gigabyte.
    queue_quota: QueueQuota,
    /// The handles of the managers' background tasks. Dropping a handle stops its task.
    #[expect(dead_code, reason = "kept for its Drop")]
    tasks: Vec<TaskHandle>,
}

impl TorStack {
    /// Make the first stack of a process, which owns the directory. `share` is this process's part
    /// of the guards' rate limit, if another process has links to them. Call on the control core,
    /// after the data cores have joined the group of cores.
    ///
    /// # Errors
    /// [`StackError`]; nothing is running afterwards.
    pub fn new(
        settings: &ArtiSettings,
        plan: GuardPlan,
        share: Option<GuardShare>,
    ) -> Result<Arc<TorStack>, StackError> {
        let config = settings.config();
        let directory = config.dir_mgr_config().map_err(cannot("read arti's configuration"))?;
        let queue_quota = QueueQuota::new(settings).map_err(cannot("account for memory"))?;
        // An earlier stack of this process keeps the lock on its files until its last write.
        blocking::wait_for_disk();
        let state = open_state(settings, plan, 0)?;
        let managers = Managers::new(settings, state, 0, &queue_quota, Arc::default())?;
        let guards = Arc::clone(&managers.guards);
        let circmgr = Arc::clone(&managers.circmgr);
        let downloads = Downloads::new(directory, circmgr, guards, managers.state.clone());
        let locked_cache_download = settings
            .shares_state
            .then(|| LockedCacheDownload::new(settings, &managers.inherited.relays));
        let provider = plan.directory(Arc::clone(&downloads.directory) as _);
        protocols::check(provider.as_ref())?;
        let mut stack =
            TorStack::launch(managers, settings, plan, 0, provider, queue_quota, share)?;
        stack.kept_guards = Arc::new(read_kept_guards(settings, plan)?);
        stack.relay_queues = Arc::clone(&downloads.directory.relay_queues);
        stack.downloads = Some(downloads);
        stack.locked_cache_download = locked_cache_download;
        Ok(Arc::new(stack))
    }

    /// Make an additional stack with the given `number`. It shares the directory and the memory
    /// quota of the `first` stack.
    ///
    /// Its guards are chosen by its *leader*, which is the stack itself or an earlier one
    /// ([`GuardPlan::leader`]). No two leaders share a guard. Call on the data core that the stack
    /// belongs to, once `first` has a directory. `leader` is given if it is another stack; its
    /// guards are written to disk first.
    ///
    /// # Errors
    /// [`StackError`]; nothing is running afterwards.
    pub async fn beside(
        first: &TorStack,
        leader: Option<Arc<TorStack>>,
        settings: &ArtiSettings,
        number: u16,
        share: impl FnOnce() -> Option<GuardShare>,
    ) -> Result<Arc<TorStack>, StackError> {
        if let Some(leader) = leader {
            leader.queue_state();
        }
        let copy = Box::new(settings.clone());
        let plan = first.plan;
        let opened = blocking::on_disk(move || open_state(&copy, plan, number)).await;
        let opened = opened.map_err(cannot("start the thread for the disk"))?;
        let state = opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        let create_limit = Arc::clone(&first.managers.guards.health.create_limit);
        let managers = Managers::new(settings, state, number, &first.queue_quota, create_limit)?;
        let directory = first.directory();
        let quota = first.queue_quota.clone();
        let mut stack =
            TorStack::launch(managers, settings, plan, number, directory, quota, share())?;
        stack.allows_local_addrs = first.allows_local_addrs;
        stack.relay_queues = Arc::clone(&first.relay_queues);
        stack.kept_guards = Arc::clone(&first.kept_guards);
        // Restrict the guards before any task of the managers runs and asks for a guard.
        stack.apply_relay_share();
        stack.queue_state();
        Ok(Arc::new(stack))
    }

    /// Starts the managers' tasks on the calling core, and returns a stack that fetches no
    /// directory.
    fn launch(
        managers: Managers,
        settings: &ArtiSettings,
        plan: GuardPlan,
        number: u16,
        directory: Arc<dyn NetDirProvider>,
        queue_quota: QueueQuota,
        share: Option<GuardShare>,
    ) -> Result<TorStack, StackError> {
        let (advance_builds, tasks) = managers.launch(&directory, share)?;
        let load = Arc::new(Load::new(Arc::clone(&managers.guards.health), share));
        Ok(TorStack {
            paths: managers.paths(settings, &load, &directory, &queue_quota)?,
            managers,
            downloads: None,
            locked_cache_download: None,
            directory,
            plan,
            kept_guards: Arc::default(),
            number,
            reachable: settings.reachable().to_vec(),
            allows_local_addrs: settings.allows_local_addrs,
            has_window_override: settings.override_net_params.get("cc_cwnd_max").is_some(),
            relay_queues: Arc::default(),
            skews: Skews::default(),
            load,
            advance_builds,
            queue_quota,
            tasks,
        })
    }

    /// Keep this stack's guards distinct from those of the other stacks: call [`Self::bind_guards`]
    /// now and at each change of the directory, for as long as the future is polled. If the process
    /// has several stacks, each must run this.
    pub async fn keep_guards_apart(&self) {
        let mut events = self.directory.events();
        let version = || {
            let netdir = self.directory.netdir(Timeliness::Timely).ok()?;
            Some((netdir.lifetime().valid_after(), netdir.n_missing()))
        };
        let mut applied_version = version();
        self.bind_guards();
        while events.next().await.is_some() {
            // Skip events that change nothing.
            if std::mem::replace(&mut applied_version, version()) != applied_version {
                self.bind_guards();
            }
        }
    }

    /// Restrict this stack's guards to the part of the relays that is assigned to it, using the
    /// current directory. Does nothing if the process has only one stack. Call before any circuit
    /// is requested.
    pub fn bind_guards(&self) {
        if self.plan.stacks() > 1 {
            self.apply_relay_share();
        }
    }

    fn apply_relay_share(&self) {
        let relay_share = self.plan.relay_share(self.number);
        let manager = &self.managers.guards.manager;
        relay_share.apply(&self.kept_guards, &self.reachable, manager, &self.directory);
    }

    /// Resolves when a consensus requires a subprotocol that this program lacks; the process must
    /// then exit. Until then, `report` is told which recommended subprotocols it lacks.
    pub async fn watch_protocols(&self, report: impl Fn(Option<MissingProtocols>)) -> StackError {
        protocols::watch(self.directory.as_ref(), report).await
    }

    /// Returns a message that explains why there is no link to any relay; `None` if one is open or
    /// no connection has failed.
    pub fn why_unreachable(&self) -> Option<String> {
        if !open_links().is_empty() {
            return None;
        }
        network::unreachable(connect_attempts().failures)
    }

    /// Whether a link to a guard is open, or opens within seconds. Dials the guards if needed.
    pub async fn reaches_guard(&self) -> bool {
        self.managers.guards.access().await.is_some()
    }

    /// The network's directory: current consensus, parameters, and events when they change.
    pub fn directory(&self) -> Arc<dyn NetDirProvider> {
        Arc::clone(&self.directory)
    }

    /// The quota for the queues of all stacks.
    pub fn queue_quota(&self) -> &QueueQuota {
        &self.queue_quota
    }

    /// Create a circuit pool whose circuits run on the calling core.
    ///
    /// # Errors
    /// When the core is shutting down.
    pub fn circuit_pool(&self) -> Result<CircuitPool, StackError> {
        let pool = Arc::new(HsCircPool::new(&self.managers.circmgr));
        let guards = Arc::clone(&self.managers.guards);
        let is_data_core = runtime::current_core().is_some_and(|core| core.data_index().is_some());
        let planner = self.paths.clone().map(PathPlanner::new).map(Arc::new);
        // A core that chooses its paths itself needs none of arti's circuits in advance.
        let task_directory = self.pool_task_directory(planner.is_none());
        let (tasks, futures) = without_spawning(|| {
            pool.launch_background_tasks(&CoreRuntime, &task_directory)
                .map_err(cannot("start a circuit pool's tasks"))
        });
        let tasks = Arc::new(tasks?);
        for future in futures {
            let guards = Arc::clone(&guards);
            runtime::spawn(async move { guards.with_choice_lock(future).await });
        }
        self.advance_builds.add_pool(&tasks);
        Ok(CircuitPool {
            engine: planner.clone().filter(|_| is_data_core).map(CoreEngine::start),
            planner,
            pool,
            directory: self.directory(),
            guards,
            load: Arc::clone(&self.load),
            allows_local_addrs: self.allows_local_addrs,
            has_window_override: self.has_window_override,
            relay_queues: Arc::clone(&self.relay_queues),
            _tasks: tasks,
            _task_directory: task_directory,
        })
    }

    /// Returns the directory for a pool's background tasks, which build circuits in advance. It is
    /// hidden while the pool is not used, and while no link to a primary guard is open: each pool
    /// would then dial a different guard.
    fn pool_task_directory(&self, is_used: bool) -> Arc<dyn NetDirProvider> {
        let guards = Arc::clone(&self.managers.guards);
        gated(self.directory(), move || is_used && guards.has_primary_link())
    }

    /// Limit this stack to `share` of the guards' rate limit on circuits, and stop arti from
    /// building circuits in advance. Use it while another process has links to the same guards.
    /// `None` lifts both restrictions.
    pub fn share_guards(&self, share: Option<GuardShare>) {
        if self.advance_builds.set_guard_share(share) {
            self.load.set_share(share);
        }
    }

    /// Whether an introduction point or an upload is waiting for the rate limit on circuits.
    pub fn is_behind(&self) -> bool {
        self.load.has_waiting_point_or_upload()
    }

    /// Returns the guards' limit on new circuits in the current consensus.
    pub fn create_limit(&self) -> CreateLimit {
        *self.managers.guards.health.create_limit.read()
    }

    /// Returns an estimate of how many circuits a guard would still accept in a burst. A guard
    /// enforces that limit only while our address has two or more links to it.
    pub fn creates_left(&self) -> u64 {
        self.load.update_allowance(circuits_started(self.number))
    }

    /// Check the stack's links with [`Self::meet_links`] periodically, for as long as the future is
    /// polled. Needed only for a stack that no descriptor publisher uses, because a publisher makes
    /// that call itself.
    pub async fn keep_meeting_links(&self) {
        loop {
            self.meet_links().await;
            runtime::sleep(Duration::from_secs(limits::LINKS_POLL_SECONDS)).await;
        }
    }

    /// Register the stack's new links: for each, find arti's channel and read the clock skew that
    /// the relay has reported. Also forget the links that have closed, and close those whose relay
    /// has stopped answering.
    pub async fn meet_links(&self) {
        // The result is not needed: the call updates the estimate of what the guards would accept.
        self.creates_left();
        self.load.poll_health();
        let links = open_links();
        let links: Vec<_> =
            links.iter().filter(|link| link.stack == self.number && !link.is_direct()).collect();
        let numbers: Vec<u64> = links.iter().map(|link| link.number).collect();
        self.skews.retain_links(&numbers);
        self.load.retain_links(&numbers);
        let Ok(netdir) = self.directory.netdir(Timeliness::Unchecked) else { return };
        self.managers.guards.close_silent_links(&netdir).await;
        // When arti gets the lock on its state files from another process, it starts to learn a
        // circuit timeout. We use a fixed timeout, and setting the parameters again stops the
        // learning.
        self.managers.circmgr.builder().update_network_parameters(netdir.params());
        for link in links.into_iter().filter(|link| !self.skews.has_link(link.number)) {
            let Some(identity) = link.first_hop().relay else { continue };
            // arti stores its guards only once a minute, and this link may lead to a new one.
            self.queue_state();
            let relay = netdir.by_id(&Ed25519Identity::new(identity));
            // A relay that the consensus does not list is a directory cache, which was dialled
            // before we had a consensus.
            let Some(relay) = relay.map(|relay| OwnedChanTarget::from_chan_target(&relay)) else {
                self.skews.note_no_report(link.number);
                continue;
            };
            // The link is open, so this only looks it up. `UserTraffic` also switches padding on,
            // which an inherited link to a guard needs, and one to a directory cache must not get.
            let is_guard = link.first_hop().is_guard;
            let usage = if is_guard { ChannelUsage::UserTraffic } else { ChannelUsage::Dir };
            let open = self.managers.chanmgr.get_or_launch(&relay, usage);
            let wait = Duration::from_millis(limits::CLOCK_SKEW_ASK_MS_MAX);
            match (runtime::timeout(wait, open).await, relay.rsa_identity()) {
                (Ok(Ok((channel, _))), Some(identity)) => {
                    self.load.set_channel(link.number, &channel);
                    let at = Clocks::at_boot(booted_at_by(link));
                    self.skews.note_at(link.number, *identity, channel.clock_skew(), at);
                }
                _ => self.skews.note_no_report(link.number),
            }
        }
    }

    /// Returns how far our clock is off according to the relays: positive if it is behind theirs.
    /// Returns `None` while no relay has reported its time.
    pub fn clock_skew_ms(&self) -> Option<i64> {
        self.skews.median_ms_at(Clocks::now())
    }

    /// Returns the proof, if there is one, that our clock is so far ahead that no descriptor may be
    /// published.
    pub fn proof_of_fast_clock(&self) -> Option<FastProof> {
        let netdir = self.directory.netdir(Timeliness::Unchecked).ok();
        let lifetime = netdir.as_ref().map(|netdir| netdir.lifetime());
        self.skews.proof_of_fast_clock_at(lifetime, Clocks::now())
    }

    /// Returns the numbers of open and of refused circuits on a link; `None` for a link that was
    /// opened only for the directory, or a moment ago.
    pub fn circuits_on(&self, link: u64) -> Option<(u64, u64)> {
        self.load.counts_of_link(link)
    }

    /// Circuits that relays refused so far, also on links that have since closed.
    pub fn creates_refused_total(&self) -> u64 {
        self.load.refused_total.load(Ordering::Relaxed)
    }

    /// Whether a guard refuses all circuits and no other takes them, so that requests are
    /// rate-limited.
    pub fn is_refused_circuits(&self) -> bool {
        self.managers.guards.health.are_guards_refusing()
    }

    /// Returns why no guard of this stack builds circuits; `None` if one does, or none was asked.
    pub fn guard_fault(&self) -> Option<&'static str> {
        self.managers.guards.fault()
    }

    /// Write guards and vanguards to disk now. Blocks.
    pub fn store_state(&self) {
        self.queue_state();
        blocking::wait_for_disk();
    }

    /// Queues the guards for the thread `disk`.
    fn queue_state(&self) {
        if let Err(error) = self.managers.guards.manager.store_persistent_state() {
            tracing::warn!("cannot write the guard state: {}", report(&error));
        }
    }
}
