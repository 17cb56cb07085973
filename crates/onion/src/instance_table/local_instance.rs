//! The state of one in-process instance of a service that other cores can read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustbalance_runtime::Mailbox;
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::role::Role;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::entry::{InstanceEntry, Stage};
use crate::limits;
use crate::open_circuits::OpenCircuits;
use crate::rendezvous_request::RendezvousRequest;

/// The shared state of one in-process instance of one service.
#[derive(Debug)]
pub struct LocalInstance {
    /// The instance's number, core and stage. All services share this entry.
    pub entry: Arc<InstanceEntry>,
    /// Counters, written by the instance's core.
    pub counters: Arc<InstanceCounters>,
    /// Rendezvous requests that this instance is to serve. Every core pushes; its own core pops.
    pub(crate) rendezvous: Mailbox<RendezvousRequest>,
    /// The public keys and relays of the established points.
    pub(super) points: Mutex<Arc<Vec<IntroPointDesc>>>,
    /// Whether the instance runs; if not, it gets no work.
    alive: AtomicBool,
    /// Whether circuits fail through every guard of the instance's Tor stack. Written by the
    /// control core.
    lacks_guards: AtomicBool,
    /// Whether the instance still has open introduction points. Written by its core.
    keeps_points: AtomicBool,
    /// Whether the instance is chosen to have introduction points at all. Written with the choice
    /// of holders.
    is_point_holder: AtomicBool,
    /// Whether introductions are dropped unread. Written by the control core.
    pub(crate) drops_introductions: AtomicBool,
    /// The reason, if this instance has given up its share of the points to the other instances.
    /// Used by the control core.
    pub(super) given_up: Mutex<Option<&'static str>>,
    /// Whether descriptors list the instance's points. Written by the control core.
    pub(super) role: watch::Sender<Role>,
    /// The instance's open client circuits.
    pub(crate) circuits: OpenCircuits,
}

impl LocalInstance {
    /// Creates the state of an instance that does not run yet, and is no holder.
    pub(super) fn new(entry: &Arc<InstanceEntry>) -> Arc<LocalInstance> {
        Arc::new(LocalInstance {
            entry: Arc::clone(entry),
            counters: Arc::new(InstanceCounters::default()),
            rendezvous: Mailbox::new(limits::RENDEZVOUS_WAITING_MAX),
            points: Mutex::default(),
            alive: AtomicBool::new(false),
            lacks_guards: AtomicBool::new(false),
            keeps_points: AtomicBool::new(false),
            is_point_holder: AtomicBool::new(false),
            drops_introductions: AtomicBool::new(false),
            given_up: Mutex::default(),
            role: watch::channel(Role::Closed).0,
            circuits: OpenCircuits::default(),
        })
    }

    /// The instance's number.
    pub fn number(&self) -> usize {
        usize::from(self.entry.number)
    }

    /// Whether the instance is draining: other instances take over its share, and its clients are
    /// served until they end.
    pub fn is_draining(&self) -> bool {
        self.entry.stage() >= Stage::Drains
    }

    /// Whether the instance is chosen to have introduction points.
    pub fn is_point_holder(&self) -> bool {
        self.is_point_holder.load(Ordering::Relaxed)
    }

    /// Makes the instance a holder with this role or, with `None`, no holder.
    pub(super) fn set_holder(&self, role: Option<Role>) {
        self.is_point_holder.store(role.is_some(), Ordering::Relaxed);
        self.role.send_replace(role.unwrap_or(Role::Closed));
        self.forget_points();
    }

    /// Whether the instance gets its share of the points in a descriptor. It must be selected for
    /// the descriptors (`Role::Published`), must not drain, and must not have given up its share.
    pub(crate) fn has_share(&self) -> bool {
        !self.is_draining() && self.given_up().is_none() && self.role() == Role::Published
    }

    /// Returns the load, for comparing instances. It counts the circuits that are open, being built
    /// or waiting. It adds the open streams, because streams cause the traffic.
    pub(crate) fn load(&self) -> u64 {
        self.counters.rendezvous_open() + self.counters.streams_open() + self.queued_requests()
    }

    /// Returns the number of rendezvous requests in the instance's queue.
    pub fn rendezvous_waiting(&self) -> usize {
        self.rendezvous.len()
    }

    /// Whether a stream is open or has undelivered bytes, or an accepted client has not opened a
    /// stream yet.
    pub(crate) fn is_busy(&self) -> bool {
        self.queued_requests() + self.counters.rendezvous_young() + self.counters.streams_open() > 0
            || self.circuits.is_delivering(std::time::Duration::ZERO)
    }

    fn queued_requests(&self) -> u64 {
        self.rendezvous.len() as u64
    }

    /// Whether the instance runs and may take another client circuit.
    pub(crate) fn has_room(&self) -> bool {
        self.is_alive() && self.circuits_now() < self.circuits.circuits_max()
    }

    /// Whether the instance should get a client only if no other instance can take that client.
    pub(crate) fn is_last_resort(&self) -> bool {
        self.is_draining() || self.lacks_guards.load(Ordering::Relaxed)
    }

    /// Records whether circuits fail through every guard of the instance's Tor stack.
    pub fn set_lacks_guards(&self, lacks_guards: bool) {
        self.lacks_guards.store(lacks_guards, Ordering::Relaxed);
    }

    /// Closes the client circuit `serial`, unless it has a stream besides the caller's.
    pub fn close_circuit_of_last_stream(&self, serial: u32) {
        self.circuits.close_if_last_stream(serial);
    }

    /// Closes the client circuit `serial` if its streams only wait for answers.
    pub fn close_waiting_circuit(&self, serial: u32) {
        self.circuits.close_if_only_waiting(serial);
    }

    /// Returns the number of client circuits that are open, being built, or waiting to be built.
    pub(crate) fn circuits_now(&self) -> u64 {
        self.counters.rendezvous_open() + self.queued_requests()
    }

    /// Whether the instance runs and still has open introduction points.
    pub fn keeps_points(&self) -> bool {
        self.is_alive() && self.keeps_points.load(Ordering::Relaxed)
    }

    /// Records whether the instance still has open points. Only the instance's core calls this.
    pub(crate) fn set_keeps_points(&self, keeps: bool) {
        self.keeps_points.store(keeps, Ordering::Relaxed);
    }

    /// Empties the list of the instance's points, so that the next descriptors omit them.
    pub(crate) fn forget_points(&self) {
        *self.points.lock() = Arc::default();
    }

    /// Returns the instance's role: `Named` (published), `Standby` (points open, but unpublished),
    /// `Replaced` (points open only for clients with an older descriptor) or `Closed` (no points).
    pub fn role(&self) -> Role {
        *self.role.borrow()
    }

    /// Wait until the role is `Closed` or, if `is_closed` is `false`, until it is any other role.
    pub(crate) async fn wait_for_closed_state(&self, is_closed: bool) {
        let is_awaited = |role: &Role| (*role == Role::Closed) == is_closed;
        // `self` holds the sender, so the wait cannot fail.
        let _ = self.role.subscribe().wait_for(is_awaited).await;
    }

    /// Whether the instance has no client: no circuit, no waiting request, and no stream.
    pub fn is_empty(&self) -> bool {
        self.circuits_now() == 0 && self.counters.streams_open() == 0
    }

    /// Returns the established introduction points.
    pub fn points(&self) -> Arc<Vec<IntroPointDesc>> {
        Arc::clone(&self.points.lock())
    }

    /// Whether the instance runs.
    pub fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Relaxed)
    }

    /// Returns the reason, if this instance has given up its share of the points to the others.
    pub fn given_up(&self) -> Option<&'static str> {
        *self.given_up.lock()
    }

    /// Records whether the instance runs. The instance's core sets the flag when it starts. The
    /// flag is cleared when the instance or its core has ended.
    pub fn set_alive(&self, alive: bool) {
        self.alive.store(alive, Ordering::Relaxed);
    }
}
