//! The truth of a run: which machine has which fault, and what has happened. All hosts run on one
//! thread, and share it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use rustbalance_cluster::command::FencingToken;
use rustbalance_cluster::link::ClusterId;
use rustbalance_cluster::node::Node;
use rustbalance_types::clock::SimulatedClocks;
use tokio::runtime::{self, Handle};
use tokio::sync::Notify;

use crate::orders::GivenOrder;
use crate::process::Process;
use crate::setup::Setup;
use crate::tor::Relays;
use crate::visitors::Visit;

/// The wall clock at the start: ten minutes after a consensus.
pub(crate) const START: Duration = Duration::from_secs(20_000 * 86_400 + 14 * 3600 + 600);

pub(crate) const DAY_SECONDS: i64 = 86_400;

/// Something that is wrong with one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// No packet leaves it any more, not even a FIN.
    Power,
    /// Its process is killed, and the kernel closes the sockets.
    Kill,
    /// Its process is stopped by SIGTERM.
    Stop,
    /// Its process is suspended.
    Freeze,
    /// Its packets to relays are dropped.
    Tor,
    /// Its web server refuses connections.
    Backend,
    /// Its web server's packets are dropped.
    BackendDrops,
    /// Its web server accepts connections, and answers none.
    BackendHangs,
    /// Its state directory cannot be written.
    Disk,
    /// Its keys are locked, although they are not sealed.
    Lock,
    FastClock,
    SlowClock,
    /// It gets so many introductions that it answers no visitor.
    Flood,
    /// Its uplink is full, which adds to every round trip.
    FullLink,
}

/// The faults of a web server. An earlier one hides a later one.
pub(crate) const BACKEND_FAULTS: [Fault; 3] =
    [Fault::Backend, Fault::BackendDrops, Fault::BackendHangs];

/// A machine's place in the cluster, by the operator's commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The machine was never asked to join.
    #[default]
    Spare,
    Admitted,
    Evicted,
    /// A join or an eviction has not succeeded, and may have had its effect all the same.
    Uncertain,
}

/// One machine, whichever process runs on it.
#[derive(Default)]
pub(crate) struct Machine {
    /// The current faults, each with the time of its beginning.
    pub faults: BTreeMap<Fault, Duration>,
    /// When each fault was last repaired.
    pub repaired_at: BTreeMap<Fault, Duration>,
    /// `None` while no process runs.
    pub process: Option<Rc<Process>>,
    pub standing: Standing,
    /// When the operator last let it join.
    pub admitted_at: Duration,
    /// Whether its configuration has `profile = "wan"`.
    pub is_wan: bool,
    /// When the current process started.
    pub started_at: Duration,
    /// When a process last began to leave the cluster.
    pub left_at: Duration,
    /// Whether the process is to make room for the next one.
    pub is_upgrading: bool,
    /// Whether it has done so.
    pub has_made_room: bool,
    /// The open keys that it has left to the next one.
    pub handed_keys: Option<OwnedFd>,
    /// Whether the process has begun to stop.
    pub is_stopping: bool,
    /// The cookies of the introductions that the process has not read yet.
    pub introductions: Vec<[u8; 20]>,
    pub has_introductions: Arc<Notify>,
    /// Since when it has run with no fault but a flood.
    pub well_since: Duration,
    /// When it could last reach a majority of all machines that ever were in the cluster.
    pub in_majority_at: Duration,
    /// When it could last reach a majority of its acquaintances that are not evicted.
    pub in_known_majority_at: Duration,
    /// When it could last exchange messages with each other machine.
    pub contact_at: BTreeMap<usize, Duration>,
    /// The machines with which it has been in one cluster since its admission.
    pub acquaintances: BTreeSet<usize>,
    /// The cluster in which it has a quorum, and since when.
    pub quorum: Option<(ClusterId, Duration)>,
    /// Since when its process has said that it is in no cluster.
    pub outside_since: Option<Duration>,
    /// When its keys were last locked.
    pub locked_at: Duration,
    /// When visitors have come to the process since its web server has its fault.
    pub failed_streams: Vec<Duration>,
    pub uploads: u32,
    pub downloads: u32,
    /// The rounds of visits to other machines' points.
    pub visits: u32,
    /// When such a round was served.
    pub served_visits: Vec<Duration>,
}

pub(crate) struct World {
    pub machines: Vec<Machine>,
    /// Whether the web servers have health checks.
    pub has_checks: bool,
    /// The operator's orders that have to hold.
    pub orders: Vec<GivenOrder>,
    /// Since when nothing has kept the first machine's news from the second one's disk.
    pub linked_since: BTreeMap<(usize, usize), Duration>,
    /// Connections from the first machine to the second carry nothing.
    pub cuts: BTreeSet<(usize, usize)>,
    /// When the faults or the cuts last changed.
    pub changed_at: Duration,
    pub relays: Relays,
    pub visits: Vec<Visit>,
    /// When a member first held each publish permit.
    pub permits: BTreeMap<(ClusterId, FencingToken), Duration>,
    pub story: Vec<String>,
    /// The rules that were broken.
    pub violations: Vec<String>,
    /// Tasks that wait for a fault to end.
    waiting: Vec<Waker>,
}

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
    /// The time of turmoil's last step.
    static STEP_AT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The machine of each runtime, and how many seconds its clock is ahead. The clocks are read
    /// while `WORLD` is borrowed.
    static HOSTS: RefCell<Vec<(Option<runtime::Id>, i64)>> = const { RefCell::new(Vec::new()) };
}

#[expect(clippy::disallowed_methods, reason = "this is the virtual clock")]
pub(crate) const CLOCKS: SimulatedClocks = SimulatedClocks {
    now: || -> Instant { tokio::time::Instant::now().into_std() },
    boot_time: || Duration::from_secs(1000) + now(),
    wall: || {
        let ahead = this_machine().map_or(0, clock_ahead_seconds);
        let start = Duration::from_secs(START.as_secs().saturating_add_signed(ahead));
        SystemTime::UNIX_EPOCH + start + now()
    },
};

/// Makes this thread's world.
pub(crate) fn begin(setup: &Setup, relays: Relays) {
    let size = setup.machines();
    HOSTS.set(vec![(None, 0); size]);
    WORLD.set(Some(World {
        machines: (0..size)
            .map(|_| Machine { is_wan: setup.is_wan, ..Machine::default() })
            .collect(),
        has_checks: setup.has_checks,
        orders: Vec::new(),
        linked_since: BTreeMap::new(),
        cuts: BTreeSet::new(),
        changed_at: Duration::ZERO,
        relays,
        visits: Vec::new(),
        permits: BTreeMap::new(),
        story: Vec::new(),
        violations: Vec::new(),
        waiting: Vec::new(),
    }));
}

pub(crate) fn with<T>(action: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(|world| action(world.as_mut().expect("a run has begun")))
}

/// Returns the time since the start of the run.
pub(crate) fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or(STEP_AT.get())
}

pub(crate) fn note_step(at: Duration) {
    STEP_AT.set(at);
}

/// Records that the calling runtime is that of `machine`.
pub(crate) fn note_runtime(machine: usize) {
    HOSTS.with_borrow_mut(|hosts| hosts[machine].0 = Some(Handle::current().id()));
}

/// Returns the machine on which the caller runs.
pub(crate) fn this_machine() -> Option<usize> {
    let id = Handle::try_current().ok()?.id();
    HOSTS.with_borrow(|hosts| hosts.iter().position(|(runtime, _)| *runtime == Some(id)))
}

pub(crate) fn clock_ahead_seconds(machine: usize) -> i64 {
    HOSTS.with_borrow(|hosts| hosts[machine].1)
}

pub(crate) fn set_clock(machine: usize, ahead_seconds: i64) {
    HOSTS.with_borrow_mut(|hosts| hosts[machine].1 = ahead_seconds);
}

/// Is ready if `condition` holds. Otherwise the task is woken at the next change of the faults.
pub(crate) fn poll_until(
    context: &Context<'_>,
    condition: impl FnOnce(&World) -> bool,
) -> Poll<()> {
    with(|world| {
        if condition(world) {
            return Poll::Ready(());
        }
        if !world.waiting.last().is_some_and(|last| last.will_wake(context.waker())) {
            world.waiting.push(context.waker().clone());
        }
        Poll::Pending
    })
}

pub(crate) async fn until(condition: impl Fn(&World) -> bool) {
    std::future::poll_fn(|context| poll_until(context, &condition)).await;
}

/// Records a change of the faults, and wakes the tasks that wait for one.
pub(crate) fn wake_all() {
    with(|world| world.changed_at = now());
    with(|world| std::mem::take(&mut world.waiting)).into_iter().for_each(Waker::wake);
}

impl Machine {
    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.faults.contains_key(&fault)
    }

    /// Whether a process that takes `delay` to notice a fault, and `recovery` to notice its end,
    /// believes in it now.
    pub(crate) fn has_noticed(&self, fault: Fault, delay: Duration, recovery: Duration) -> bool {
        match self.faults.get(&fault) {
            Some(since) => now() >= *since + delay,
            None => self.repaired_at.get(&fault).is_some_and(|at| now() < *at + recovery),
        }
    }

    /// Whether the machine answers no packet.
    pub(crate) fn is_silent(&self) -> bool {
        self.has(Fault::Power) || self.has(Fault::Freeze)
    }

    pub(crate) fn reaches_tor(&self) -> bool {
        !self.is_silent() && !self.has(Fault::Tor)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some() && !self.is_silent()
    }

    /// Whether a process runs, and is not about to end.
    pub(crate) fn stays(&self) -> bool {
        self.is_running() && !self.has(Fault::Stop) && !self.is_stopping && !self.is_upgrading
    }

    pub(crate) fn backend_fault(&self) -> Option<Fault> {
        BACKEND_FAULTS.into_iter().find(|fault| self.has(*fault))
    }

    /// Whether a client who gets through to this machine is served.
    pub(crate) fn serves(&self) -> bool {
        self.is_running() && self.reaches_tor() && self.backend_fault().is_none()
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.process.as_ref()?.cluster.node()
    }

    /// Whether its process has its master key in memory.
    pub(crate) fn is_open(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_locked() == Some(false))
    }

    /// Whether its process is in no cluster. Each process says so until it has read its files.
    pub(crate) fn is_outside(&self) -> bool {
        let since = self.outside_since.map(|since| since.max(self.started_at));
        since.is_some_and(|since| now() >= since + Duration::from_secs(1))
    }
}

impl World {
    /// Returns the machines for whose standing `is_wanted` holds.
    pub(crate) fn standing(&self, is_wanted: impl Fn(Standing) -> bool) -> BTreeSet<usize> {
        let all = 0..self.machines.len();
        all.filter(|machine| is_wanted(self.machines[*machine].standing)).collect()
    }

    /// Whether `count` machines are a majority of all that ever were in the cluster.
    pub(crate) fn is_majority(&self, count: usize) -> bool {
        2 * count
            > self.machines.iter().filter(|machine| machine.standing != Standing::Spare).count()
    }

    pub(crate) fn is_wan(&self) -> bool {
        self.machines.iter().any(|machine| machine.is_wan)
    }

    /// Whether a connection that `from` has opened to `to` carries bytes.
    pub(crate) fn carries(&self, from: usize, to: usize) -> bool {
        let is_silent = self.machines[from].is_silent() || self.machines[to].is_silent();
        !is_silent && !self.cuts.contains(&(from, to))
    }

    /// Whether the processes of two machines can connect, each to the other.
    pub(crate) fn are_in_contact(&self, one: usize, other: usize) -> bool {
        let are_running = self.machines[one].is_running() && self.machines[other].is_running();
        are_running && self.carries(one, other) && self.carries(other, one)
    }

    pub(crate) fn tell(&mut self, what: impl std::fmt::Display) {
        tracing::info!("== {what}");
        self.story.push(format!("{:7.1}  {what}", now().as_secs_f64()));
    }

    pub(crate) fn demand(&mut self, holds: bool, violation: impl std::fmt::Display) {
        if !holds {
            self.tell(format_args!("VIOLATION: {violation}"));
            self.violations.push(violation.to_string());
        }
    }
}
