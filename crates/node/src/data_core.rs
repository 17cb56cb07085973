//! Runs one data core. A core that panics or fails is restarted with back-off.
//!
//! The core runs its instances of every service, and proxies their streams to the backends. The
//! core also serves connections from listeners, which are sockets on which other programs forward
//! clients.
//!
//! Circuits are built through a Tor stack. The core either runs a stack of its own, or uses the
//! stack of another core.

pub(crate) mod data_cores;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::cores::Cores;
#[cfg(feature = "fault-injection")]
use crate::fault::inject_into_data_core;
use crate::health::standing::percent_elsewhere;
use crate::list_tasks::for_each;
use crate::network::stacks::Stacks;
use crate::run_command::RunCommand;
use crate::services::registry::{ServiceRegistry, ServiceShared};
use crate::traffic::listeners::Listeners;
use rustbalance_link::LinkRecord;
use rustbalance_onion::instance_table::LocalInstance;
use rustbalance_onion::{
    InstanceEntry, InstanceTask, Instances, ServeStream, Service, SessionStream,
};
use rustbalance_policy::standing::StandingState;
use rustbalance_proxy::handoff::Handoff;
use rustbalance_proxy::limits::BACKEND_SILENT_MS;
use rustbalance_proxy::{ServiceProxy, StreamOutcome};
use rustbalance_runtime::{self as runtime, CoreId, pinning};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::{ArtiSettings, StackError, TorStack};
use rustbalance_types::clock;
use rustbalance_types::stage::Stage;
use rustbalance_types::stream::{CircuitId, EndReason, IncomingStream as _};
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

/// Everything that a data core's thread owns.
#[derive(Clone)]
pub(crate) struct DataCore {
    pub(crate) number: u16,
    /// The CPU that the thread is pinned to, if any.
    pub(crate) cpu: Option<usize>,
    /// The state that all cores share, such as which of them run.
    pub(crate) cores: Arc<Cores>,
    pub(crate) stacks: Arc<Stacks>,
    pub(crate) registry: Arc<ServiceRegistry>,
    /// All local instances; this core runs some of them.
    pub(crate) instances: Arc<Instances>,
    /// The data cores that have a thread. This lock is held while an instance is added, and while a
    /// thread decides to end. So no instance is assigned to a thread that is ending.
    pub(crate) cores_with_thread: Arc<Mutex<BTreeSet<u16>>>,
    /// Whether the core runs without an instance, to serve listeners only.
    pub(crate) serves_listeners_only: bool,
    pub(crate) listeners: Arc<Listeners>,
    /// arti's configuration, used if this core owns a Tor stack.
    pub(crate) arti: ArtiSettings,
    pub(crate) command: watch::Receiver<RunCommand>,
}

/// First wait before a failed core is restarted; it doubles up to the maximum.
const RESTART_WAIT: Duration = Duration::from_secs(1);
const RESTART_WAIT_MAX: Duration = Duration::from_secs(60);
/// How often a core that waits for its restart checks whether the process ends.
const RESTART_POLL: Duration = Duration::from_millis(100);
/// How often a core without an instance checks whether its thread can end.
const IDLE_POLL: Duration = Duration::from_secs(1);
/// After a core has run for this long, its restart wait is reset to [`RESTART_WAIT`].
const RESTART_WAIT_RESET_AFTER: Duration = Duration::from_secs(300);

/// Why a data core cannot serve and has to be started again.
#[derive(Debug, thiserror::Error)]
enum CoreError {
    #[error("no driver: {0}")]
    Driver(#[from] std::io::Error),
    #[error("no Tor stack: {0}")]
    Stack(#[from] StackError),
    /// The core that ran the stack died, and the stack's tasks with it.
    #[error("the Tor stack's own core ended")]
    StackEnded,
}

/// Stands in for the faults that tests inject. Never returns.
#[cfg(not(feature = "fault-injection"))]
async fn inject_into_data_core(_: u16) {
    std::future::pending().await
}

/// Proxies one service's streams to its backends, on one core.
struct StreamProxy {
    /// The service's proxy, which chooses a backend for each stream.
    proxy: Arc<ServiceProxy>,
    /// The onion side of the service, which knows whether another machine serves.
    service: Arc<Service>,
    /// Whether another node has better backends.
    standing: Arc<Mutex<StandingState>>,
    /// The instance that the streams belong to; it holds their counters.
    local: Arc<LocalInstance>,
    /// Counts this core's streams, so that listeners can choose the least busy core.
    handoff: Arc<Handoff>,
    /// Whether the service takes no further stream.
    finishes_streams: Arc<AtomicBool>,
    core: usize,
}

/// A handle to a [`StreamProxy`]. Each client and each stream clones only this `Arc`. That is
/// cheap, because no other core touches its reference count.
#[derive(Clone)]
struct SharedStreamProxy(Arc<StreamProxy>);

impl StreamProxy {
    /// C tor's client keeps a circuit whose streams fail. So this closes the circuit if another
    /// machine has a better backend: the client then connects again, and can reach that machine.
    /// `answers_before` is the count of the backends' answers when the stream `began_at`.
    fn close_failed_circuit(
        &self,
        circuit: CircuitId,
        outcome: StreamOutcome,
        answers_before: u64,
        began_at: Instant,
    ) {
        let found_no_backend = matches!(
            outcome,
            StreamOutcome::Refused(EndReason::ConnectRefused | EndReason::Timeout)
        );
        let was_silent = self.proxy.request_counts().answers_total == answers_before;
        let has_waited =
            runtime::time::cached_now() >= began_at + Duration::from_millis(BACKEND_SILENT_MS);
        if !(found_no_backend || was_silent && has_waited) {
            return;
        }
        let standing = self.standing.lock().clone();
        if was_silent && standing.passes_clients_on() {
            // A busy client has sent further requests while this one waited.
            self.local.close_waiting_circuit(circuit.serial);
        } else if found_no_backend && percent_elsewhere(&self.service, &standing) == 100 {
            self.local.close_circuit_of_last_stream(circuit.serial);
        }
    }
}

impl ServeStream for SharedStreamProxy {
    fn serve(
        &self,
        instance: usize,
        stream: SessionStream,
    ) -> impl Future<Output = ()> + Send + 'static {
        let shared = Arc::clone(&self.0);
        let circuit = stream.circuit_id();
        let count_guard = shared.handoff.count(shared.core);
        let instance = u16::try_from(instance).unwrap_or(u16::MAX);
        async move {
            // The stream counts towards this core's load until the guard is dropped.
            let _count_guard = count_guard;
            let StreamProxy { proxy, local, finishes_streams, .. } = &*shared;
            if finishes_streams.load(Ordering::Relaxed) {
                // Rejecting a stream fails only when the circuit has failed.
                return drop(stream.reject(EndReason::Done).await);
            }
            let answers_before = proxy.request_counts().answers_total;
            let began_at = runtime::time::cached_now();
            let outcome = Arc::clone(proxy).serve(stream, &local.counters, instance).await;
            shared.close_failed_circuit(circuit, outcome, answers_before, began_at);
        }
    }

    fn closed(&self, circuit: CircuitId) {
        self.0.proxy.circuit_closed(circuit);
    }

    fn closes_circuits(&self) -> bool {
        self.0.proxy.closes_circuits()
    }

    fn note_stream_limit(&self) {
        self.0.local.counters.note_stream_refused();
        self.0.proxy.note_stream_limit();
    }
}

impl DataCore {
    /// Start the thread. It first joins `previous`, the previous thread of this core.
    pub(crate) fn spawn(self, previous: Option<JoinHandle<()>>) -> std::io::Result<JoinHandle<()>> {
        std::thread::Builder::new().name(format!("data-{}", self.number)).spawn(move || {
            // Ignore a panic of the previous thread: it has been logged.
            let _ = previous.map(JoinHandle::join);
            if let Some(Err(error)) = self.cpu.map(pinning::pin_current_thread) {
                tracing::warn!(core = self.number, "{error}; the core runs unpinned");
                pinning::unpin_current_thread();
            }
            let mut wait = RESTART_WAIT;
            loop {
                let started = clock::now();
                let run = std::panic::catch_unwind(AssertUnwindSafe(|| self.run()));
                self.notify_core_down();
                match run {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => {
                        tracing::error!(core = self.number, "the core serves no client: {error}");
                    }
                    Err(_) => tracing::error!(core = self.number, "the core died; restarting it"),
                }
                if *self.command.borrow() >= RunCommand::Drain {
                    return;
                }
                if clock::since(started) >= RESTART_WAIT_RESET_AFTER {
                    wait = RESTART_WAIT;
                }
                let restart_at = clock::now() + wait;
                while clock::now() < restart_at && *self.command.borrow() < RunCommand::Drain {
                    std::thread::sleep(RESTART_POLL);
                }
                wait = (wait * 2).min(RESTART_WAIT_MAX);
            }
        })
    }

    /// Notify every component that this core is down.
    fn notify_core_down(&self) {
        self.cores.group.leave(CoreId::data(self.number));
        self.listeners.handoff.set_up(usize::from(self.number), false);
        self.stacks.set_owners_pool(self.number, None);
        for service in self.registry.all() {
            service.service.table.note_core_down(self.number);
        }
    }

    /// Serve until the command to stop.
    fn run(&self) -> Result<(), CoreError> {
        self.cores.driver(self.number)?.block_on(async {
            self.cores.group.enter(CoreId::data(self.number));
            self.cores.note_up();
            self.serve().await
        })
    }

    /// Run this core's instances and listeners until the core has no work left, or until the
    /// command to stop. While the process drains, the core stays up for its open circuits.
    async fn serve(&self) -> Result<(), CoreError> {
        let mut command = self.command.clone();
        self.listeners.handoff.set_up(usize::from(self.number), true);
        tokio::select! {
            ended = self.run_while_needed() => {
                if *self.command.borrow() < RunCommand::Drain {
                    return ended;
                }
            }
            () = runtime::when_woken(self.listeners.run(usize::from(self.number))) => {}
            () = inject_into_data_core(self.number) => {}
            _ = command.wait_for(|command| *command == RunCommand::Stop) => {}
        }
        // Open circuits run in tasks of their own, which end when this function returns.
        let _ = command.wait_for(|command| *command == RunCommand::Stop).await;
        let streams = self.listeners.handoff.live(usize::from(self.number));
        if streams > 0 {
            let core = self.number;
            tracing::warn!(core, streams, "the process ends, and cuts its open streams");
        }
        Ok(())
    }

    /// Run this core's instances whenever it has some. Returns once the core has no work left, and
    /// has recorded in `cores_with_thread` that its thread ends.
    async fn run_while_needed(&self) -> Result<(), CoreError> {
        loop {
            tokio::select! {
                ended = self.run_instances() => return ended,
                () = self.wait_for_no_instance() => {}
            }
            tracing::debug!(core = self.number, "the core has no instance any more");
            self.set_resting(true);
            if self.wait_until_empty().await {
                return Ok(());
            }
            self.set_resting(false);
        }
    }

    /// Wait until this core has no instance. Never returns for a core that serves only listeners or
    /// owns a stack.
    async fn wait_for_no_instance(&self) {
        if self.serves_listeners_only || self.owns_stack() {
            return std::future::pending().await;
        }
        let has_none =
            |list: &Vec<Arc<InstanceEntry>>| !list.iter().any(|entry| entry.core == self.number);
        // Cannot fail: `self` holds the sender.
        let _ = self.instances.subscribe().wait_for(has_none).await;
    }

    /// Mark this core as resting, or as active again. A resting core has lost its instances; it
    /// takes no new links to relays, and no new connections from listeners.
    fn set_resting(&self, is_resting: bool) {
        let id = CoreId::data(self.number);
        self.cores.group.set_resting(id, is_resting);
        self.listeners.handoff.set_up(usize::from(self.number), !is_resting);
    }

    /// Wait until this core carries no link and no stream, and the process has no listener. Then
    /// record that the core's thread ends, and return `true`. Returns `false` if the core gets an
    /// instance first.
    async fn wait_until_empty(&self) -> bool {
        let mut was_empty = false;
        loop {
            let is_on_this_core = |link: &Arc<LinkRecord>| link.data_core() == Some(self.number);
            let is_empty = !self.cores.group.links().iter().any(is_on_this_core)
                && self.listeners.handoff.live(usize::from(self.number)) == 0
                && self.listeners.all().is_empty();
            // Require two checks in a row: a link may have been about to open at the first check.
            if is_empty && was_empty && self.try_release_thread() {
                return true;
            }
            if self.has_instance() {
                return false;
            }
            was_empty = is_empty;
            runtime::sleep(IDLE_POLL).await;
        }
    }

    fn has_instance(&self) -> bool {
        self.instances.all().iter().any(|entry| entry.core == self.number)
    }

    /// Record that this core's thread ends. Returns `false`, and records nothing, if the core has
    /// got an instance meanwhile.
    fn try_release_thread(&self) -> bool {
        let mut cores_with_thread = self.cores_with_thread.lock();
        !self.has_instance() && cores_with_thread.remove(&self.number)
    }

    /// Run this core's instances of every service, for as long as the future is polled.
    async fn run_instances(&self) -> Result<(), CoreError> {
        let stack = self.stack().await?;
        let pool = stack.circuit_pool()?;
        let backends = self.registry.common().onion_backends.build_circuits(self.number, &pool);
        if self.owns_stack() {
            self.stacks.set_owners_pool(self.number, Some(pool.clone()));
        }
        let services = self.registry.for_each(|service| self.run_service(service, pool.clone()));
        let maintain_stack = async {
            if self.owns_stack() {
                // Check the stack's links periodically, and keep its guards within the part of the
                // relays that is assigned to this stack.
                let check_links = stack.keep_meeting_links();
                futures::future::join(stack.keep_guards_apart(), check_links).await;
            }
        };
        let stack_replaced =
            self.stacks.wait_until_replaced(self.stacks.number_for_core(self.number), &stack);
        tokio::select! {
            _ = futures::future::join(services, maintain_stack) => Ok(()),
            () = runtime::when_woken(backends) => Ok(()),
            () = stack_replaced => Err(CoreError::StackEnded),
        }
    }

    /// Run this core's instances of one service until the service gets the command to stop.
    async fn run_service(&self, service: Arc<ServiceShared>, pool: CircuitPool) {
        let run = |entry| self.run_instance(&service, entry, pool.clone());
        tokio::select! {
            () = for_each(self.instances.subscribe(), run) => {}
            () = service.wait_until(RunCommand::Stop) => {}
        }
    }

    /// Run one instance of a service until the instance is removed. Returns at once if the instance
    /// belongs to another core.
    async fn run_instance(
        &self,
        service: &ServiceShared,
        entry: Arc<InstanceEntry>,
        pool: CircuitPool,
    ) {
        if entry.core != self.number {
            return;
        }
        // `None` means that the instance has been removed meanwhile.
        let Some(local) = service.service.table.local_instance_of(&entry) else { return };
        let proxy = SharedStreamProxy(Arc::new(StreamProxy {
            proxy: Arc::clone(&service.proxy),
            service: Arc::clone(&service.service),
            standing: Arc::clone(&service.standing),
            local: Arc::clone(&local),
            handoff: Arc::clone(&self.listeners.handoff),
            finishes_streams: Arc::clone(&service.finishes_streams),
            core: usize::from(self.number),
        }));
        let mut command = self.command.clone();
        // After a restart of this core, the service or the instance may be ending already.
        let is_ending = service.command() != RunCommand::Serve || entry.stage() != Stage::Serves;
        // When this future completes, the instance closes its introduction points.
        let close_points = async {
            if is_ending {
                return;
            }
            tokio::select! {
                _ = command.wait_for(|command| *command >= RunCommand::Drain) => {}
                () = service.wait_until(RunCommand::Drain) => {}
                // From this stage on, no descriptor lists the instance's points.
                () = entry.reaches(Stage::Leaves) => {}
            }
        };
        let instance = InstanceTask::new(Arc::clone(&service.service), local, pool);
        tokio::select! {
            () = instance.run(proxy, close_points) => {}
            () = entry.reaches(Stage::Gone) => {}
        }
    }

    /// Whether this core creates and runs the Tor stack that it uses. Stack 0 belongs to the
    /// control core.
    fn owns_stack(&self) -> bool {
        (1..self.stacks.count()).contains(&self.number)
    }

    /// Returns this core's Tor stack. Creates the stack if this core owns it; otherwise waits until
    /// its owner has created it.
    async fn stack(&self) -> Result<Arc<TorStack>, StackError> {
        if !self.owns_stack() {
            return Ok(self.stacks.wait_for(self.stacks.number_for_core(self.number)).await);
        }
        // After a restart of this core, its previous stack is still registered: remove it. The
        // other cores then drop that stack, which frees its stored state for the new stack.
        self.stacks.unregister(self.number);
        let control_stack = self.stacks.wait_for(0).await;
        // The leader is the stack that chooses the guards for this stack.
        let leader = match self.stacks.plan().leader(self.number) {
            leader if leader == self.number => None,
            leader => Some(self.stacks.wait_for(leader).await),
        };
        // In an upgrade, this process may build only a share of the circuits that guards allow.
        let guard_share = || self.stacks.share();
        let stack = TorStack::beside(&control_stack, leader, &self.arti, self.number, guard_share);
        let stack = stack.await?;
        self.stacks.register(self.number, &stack);
        Ok(stack)
    }
}
