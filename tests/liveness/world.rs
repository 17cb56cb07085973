//! The truth of a run: which machine has which fault, and what has happened. All hosts run on one
//! thread, and share it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use rustbalance_cluster::command::FencingToken;
use rustbalance_cluster::link::ClusterId;
use rustbalance_node::cluster::Cluster;
use rustbalance_types::clock::SimulatedClocks;
use tokio::runtime::{self, Handle};
use tokio::sync::Notify;

use crate::tor::Relays;
use crate::visitors::Visit;

/// The wall clock at the start: ten minutes after a consensus.
pub(crate) const START: Duration = Duration::from_secs(20_000 * 86_400 + 14 * 3600 + 600);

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
    Backend,
    /// Its state directory cannot be written.
    Disk,
    /// Its keys are locked.
    Lock,
    FastClock,
    SlowClock,
    /// It gets so many introductions that it answers no visitor.
    Flood,
    /// Its uplink is full, which adds to every round trip.
    FullLink,
}

/// One machine, whichever process runs on it.
#[derive(Default)]
pub(crate) struct Machine {
    /// The current faults, each with the time of its beginning.
    pub faults: BTreeMap<Fault, Duration>,
    /// When each fault was last repaired.
    pub repaired_at: BTreeMap<Fault, Duration>,
    /// `None` while no process runs.
    pub cluster: Option<Arc<Cluster>>,
    /// When the current process started.
    pub started_at: Duration,
    /// When a process last began to leave the cluster.
    pub left_at: Duration,
    /// Whether the process is to make room for the next one.
    pub is_upgrading: bool,
    /// Whether it has done so.
    pub has_made_room: bool,
    /// Whether the process has begun to stop.
    pub is_stopping: bool,
    /// The cookies of the introductions that the process has not read yet.
    pub introductions: Vec<[u8; 20]>,
    pub has_introductions: Arc<Notify>,
    /// Since when it has run with no fault but a flood.
    pub well_since: Duration,
    /// When it could last reach a majority.
    pub in_majority_at: Duration,
    /// When it could last exchange messages with each other machine.
    pub contact_at: BTreeMap<usize, Duration>,
    pub uploads: u32,
    pub downloads: u32,
}

pub(crate) struct World {
    pub machines: Vec<Machine>,
    /// Connections from the first machine to the second carry nothing.
    pub cuts: BTreeSet<(usize, usize)>,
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
pub(crate) fn begin(size: usize, relays: Relays) {
    HOSTS.set(vec![(None, 0); size]);
    WORLD.set(Some(World {
        machines: (0..size).map(|_| Machine::default()).collect(),
        cuts: BTreeSet::new(),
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

/// Wakes the tasks that wait for a change of the faults.
pub(crate) fn wake_all() {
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
        self.cluster.is_some() && !self.is_silent()
    }
}

impl World {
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

    pub(crate) fn demand(&mut self, holds: bool, violation: &str) {
        if !holds {
            self.tell(format_args!("VIOLATION: {violation}"));
            self.violations.push(violation.to_owned());
        }
    }
}
