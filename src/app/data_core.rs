//! One data core: a pinned thread that carries the instances that the list of instances assigns to
//! it, of every service, and the plane behind them.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::watch;

use super::cores::Cores;
use super::each::for_each;
use super::fronts::Fronts;
use super::order::Order;
use super::places::Places;
use super::roster::{Roster, ServiceShared};
use super::stacks::Stacks;
use super::visits::Visits;
use crate::base::stream::CircuitId;
use crate::onion::{Instance, InstanceEntry, Instances, ServeStream, SessionStream, Stage};
use crate::plane::Plane;
use crate::plane::handoff::Handoff;
use crate::runtime::core::LinkRecord;
use crate::runtime::{self, CoreId, pinning};
use crate::tor::stack::CircuitPool;
use crate::tor::{ArtiSettings, OnionClient, StackError, TorStack};

/// What a data core is made with.
#[derive(Clone)]
pub(super) struct DataCore {
    /// Its number.
    pub(super) number: u16,
    /// The CPU it is pinned to, if any.
    pub(super) cpu: Option<usize>,
    /// The data cores.
    pub(super) cores: Arc<Cores>,
    /// The Tor stacks.
    pub(super) stacks: Arc<Stacks>,
    /// The services.
    pub(super) roster: Arc<Roster>,
    /// Their instances, of which this core carries some.
    pub(super) instances: Arc<Instances>,
    /// Which data cores have a thread.
    pub(super) places: Arc<Places>,
    /// Whether data cores stay although they have no instance: they serve listeners alone.
    pub(super) stays: bool,
    /// Listeners.
    pub(super) fronts: Arc<Fronts>,
    /// Backends that are onion services.
    pub(super) visits: Arc<Visits>,
    /// arti's configuration, for a stack of its own.
    pub(super) arti: ArtiSettings,
    /// What the threads are told.
    pub(super) order: watch::Receiver<Order>,
}

/// First and longest wait before a data core that ended is started again.
const RESTART_WAIT: Duration = Duration::from_secs(1);
/// See [`RESTART_WAIT`].
const RESTART_WAIT_MAX: Duration = Duration::from_secs(60);
/// How often a core that waits looks whether the process ends.
const RESTART_LOOK: Duration = Duration::from_millis(100);
/// How often a core without an instance looks whether anything of it is left.
const REST_LOOK: Duration = Duration::from_secs(1);
/// A core that ran for this long is started again after the first wait.
const RAN_WELL: Duration = Duration::from_secs(300);

/// Why a data core cannot serve and has to be started again.
#[derive(Debug, thiserror::Error)]
enum CoreError {
    /// The driver could not be made.
    #[error("no driver: {0}")]
    Driver(#[from] std::io::Error),
    /// There is no stack for it.
    #[error("no Tor stack: {0}")]
    Stack(#[from] StackError),
    /// The core that carried the stack died, and the stack's tasks with it.
    #[error("the Tor stack's own core ended")]
    StackEnded,
}

/// Ends with a panic when a test has asked for it; otherwise never.
async fn fault(core: u16) {
    #[cfg(feature = "fault-injection")]
    super::fault::due(core).await;
    #[cfg(not(feature = "fault-injection"))]
    {
        let _ = core;
        std::future::pending().await
    }
}

/// Serves one service's streams on one core.
#[derive(Clone)]
struct ServeByPlane {
    /// The service's plane.
    plane: Arc<Plane>,
    /// What is counted.
    seat: Arc<crate::onion::service::Seat>,
    /// Where the core's streams are counted, for those that come to listeners.
    handoff: Arc<Handoff>,
    /// The core.
    core: usize,
}

impl ServeStream for ServeByPlane {
    fn serve(
        &self,
        instance: usize,
        stream: SessionStream,
    ) -> impl Future<Output = ()> + Send + 'static {
        let (plane, seat) = (Arc::clone(&self.plane), Arc::clone(&self.seat));
        let live = self.handoff.count(self.core);
        let instance = u16::try_from(instance).unwrap_or(u16::MAX);
        async move {
            let _live = live;
            // What became of the stream is in the counters.
            let _ = plane.serve(stream, &seat.counters, instance).await;
        }
    }

    fn closed(&self, circuit: CircuitId) {
        self.plane.circuit_closed(circuit);
    }
}

impl DataCore {
    /// Start the thread; it begins when `before`, an earlier one of this core, has ended.
    pub(super) fn spawn(self, before: Option<JoinHandle<()>>) -> std::io::Result<JoinHandle<()>> {
        std::thread::Builder::new().name(format!("data-{}", self.number)).spawn(move || {
            // It has reported its panics itself.
            let _ = before.map(JoinHandle::join);
            if let Some(Err(error)) = self.cpu.map(pinning::pin_current_thread) {
                tracing::warn!(core = self.number, "{error}; the core runs unpinned");
                pinning::unpin_current_thread();
            }
            let mut wait = RESTART_WAIT;
            loop {
                let started = std::time::Instant::now();
                let run = std::panic::catch_unwind(AssertUnwindSafe(|| self.run()));
                self.note_down();
                match run {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => {
                        tracing::error!(core = self.number, "the core serves no client: {error}");
                    }
                    Err(_) => tracing::error!(core = self.number, "the core died; starting anew"),
                }
                if *self.order.borrow() >= Order::Drain {
                    return;
                }
                if started.elapsed() >= RAN_WELL {
                    wait = RESTART_WAIT;
                }
                let again = std::time::Instant::now() + wait;
                while std::time::Instant::now() < again && *self.order.borrow() < Order::Drain {
                    std::thread::sleep(RESTART_LOOK);
                }
                wait = (wait * 2).min(RESTART_WAIT_MAX);
            }
        })
    }

    /// Nothing of this core serves any more.
    fn note_down(&self) {
        self.cores.group.leave(CoreId::data(self.number));
        self.fronts.handoff.set_up(usize::from(self.number), false);
        self.visits.leave(CoreId::data(self.number));
        for service in self.roster.all() {
            service.service.note_core_down(self.number);
        }
    }

    /// Serve until told to stop.
    fn run(&self) -> Result<(), CoreError> {
        self.cores.driver(self.number)?.block_on(async {
            self.cores.group.enter(CoreId::data(self.number));
            self.cores.note_up();
            self.serve().await
        })
    }

    /// Run this core's instances of every service until nothing of the core is left; from a drain
    /// on, only what is open.
    async fn serve(&self) -> Result<(), CoreError> {
        let mut order = self.order.clone();
        self.fronts.handoff.set_up(usize::from(self.number), true);
        let ended = tokio::select! {
            ended = self.run_while_needed() => ended.map(|()| true),
            () = self.fronts.run(usize::from(self.number)) => Ok(false),
            () = fault(self.number) => Ok(false),
            _ = order.wait_for(|order| *order == Order::Stop) => Ok(false),
        };
        if *order.borrow() < Order::Drain && ended? {
            return Ok(());
        }
        // Open circuits are tasks, and go on until here.
        let _ = order.wait_for(|order| *order == Order::Stop).await;
        Ok(())
    }

    /// Run this core's instances whenever it has some. Comes back when nothing of the core is left
    /// and its place is given up.
    async fn run_while_needed(&self) -> Result<(), CoreError> {
        loop {
            tokio::select! {
                ended = self.run_instances() => return ended,
                () = self.loses_its_instances() => {}
            }
            tracing::debug!(core = self.number, "the core has no instance any more");
            self.rest(true);
            if self.ends_empty().await {
                return Ok(());
            }
            self.rest(false);
        }
    }

    /// Wait until this core has no instance any more. Does not end for a core that others need all
    /// the same.
    async fn loses_its_instances(&self) {
        if self.stays || self.owns_stack() {
            return std::future::pending().await;
        }
        let has_none =
            |all: &Vec<Arc<InstanceEntry>>| !all.iter().any(|one| one.core == self.number);
        // The sender is ours.
        let _ = self.instances.subscribe().wait_for(has_none).await;
    }

    /// Take nothing new, or take it again: links, connections of listeners.
    fn rest(&self, rests: bool) {
        let id = CoreId::data(self.number);
        self.cores.group.set_resting(id, rests);
        self.fronts.handoff.set_up(usize::from(self.number), !rests);
    }

    /// Wait until nothing of this core is left: no link that other cores use, no stream, no
    /// listener. `false` when an instance has come to it before.
    async fn ends_empty(&self) -> bool {
        let mut empty_before = false;
        loop {
            let drives = |link: &Arc<LinkRecord>| link.data_core() == Some(self.number);
            let is_empty = !self.cores.group.links().iter().any(drives)
                && self.fronts.handoff.live(usize::from(self.number)) == 0
                && self.fronts.all().is_empty();
            // Twice: a link may have been about to open at the first look.
            if is_empty && empty_before && self.places.give_up(self.number) {
                return true;
            }
            if self.places.is_needed(self.number) {
                return false;
            }
            empty_before = is_empty;
            runtime::sleep(REST_LOOK).await;
        }
    }

    /// Run this core's instances of every service, for as long as the future is polled.
    async fn run_instances(&self) -> Result<(), CoreError> {
        let stack = self.stack().await?;
        let pool = stack.circuit_pool()?;
        let client = OnionClient::new(&pool, &self.arti)?;
        self.visits.enter(CoreId::data(self.number), client);
        let instances = self.roster.for_each(|service| self.run_service(service, pool.clone()));
        let apart = async {
            if self.owns_stack() {
                let meet = stack.keep_meeting_links();
                futures::future::join(stack.keep_guards_apart(), meet).await;
            }
        };
        let replaced = self.stacks.replaced(self.stacks.of_core(self.number), &stack);
        tokio::select! {
            _ = futures::future::join(instances, apart) => Ok(()),
            () = replaced => Err(CoreError::StackEnded),
        }
    }

    /// Run this core's instances of one service until that is told to stop.
    async fn run_service(&self, service: Arc<ServiceShared>, pool: CircuitPool) {
        let run = |member: Arc<InstanceEntry>| {
            let (service, pool) = (Arc::clone(&service), pool.clone());
            async move {
                if member.core == self.number {
                    self.run_instance(&service, &member, pool).await;
                }
            }
        };
        tokio::select! {
            () = for_each(self.instances.subscribe(), run) => {}
            () = service.told(Order::Stop) => {}
        }
    }

    /// Run one instance of a service until it is gone.
    async fn run_instance(
        &self,
        service: &ServiceShared,
        member: &Arc<InstanceEntry>,
        pool: CircuitPool,
    ) {
        // Without a seat it is gone already.
        let Some(seat) = service.service.seat_of(member) else { return };
        let serve = ServeByPlane {
            plane: Arc::clone(&service.plane),
            seat: Arc::clone(&seat),
            handoff: Arc::clone(&self.fronts.handoff),
            core: usize::from(self.number),
        };
        let mut order = self.order.clone();
        // After a restart of the core, a service that is published no longer gets no points.
        let leave_at = match service.order() {
            Order::Serve => Order::Drain,
            _ => Order::Serve,
        };
        // Nor does an instance that drains; else its points stay while a descriptor names them.
        let close_at = match member.stage() {
            Stage::Serves => Stage::Leaves,
            _ => Stage::Drains,
        };
        let leaving = async {
            tokio::select! {
                _ = order.wait_for(|order| *order >= Order::Drain) => {}
                () = service.told(leave_at) => {}
                () = member.reaches(close_at) => {}
            }
        };
        let instance = Instance::new(Arc::clone(&service.service), seat, pool);
        tokio::select! {
            () = instance.run(serve, leaving) => {}
            () = member.reaches(Stage::Gone) => {}
        }
    }

    /// Whether this core makes the stack that it uses.
    fn owns_stack(&self) -> bool {
        (1..self.stacks.count()).contains(&self.number)
    }

    /// The Tor stack of this core: the one of all, or one of several, made here if it is this
    /// core's to make.
    async fn stack(&self) -> Result<Arc<TorStack>, StackError> {
        if !self.owns_stack() {
            return Ok(self.stacks.wait_for(self.stacks.of_core(self.number)).await);
        }
        // After a restart of the core: the state of the old stack is free once all its users have
        // dropped it, and they drop it when they see that the stack has left.
        self.stacks.leave(self.number);
        let first = self.stacks.wait_for(0).await;
        let leader = self.stacks.plan().leader(self.number);
        if leader != self.number {
            // The stack whose guards this one shares has to have written them before.
            self.stacks.wait_for(leader).await.store_state();
        }
        let share = self.stacks.share();
        let stack = TorStack::beside(&first, &self.arti, self.number, share)?;
        self.stacks.enter(self.number, &stack);
        Ok(stack)
    }
}
