//! One in-process instance of one service, as the other cores see it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use rustbalance_runtime::Mailbox;
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::role::Role;
use tokio::sync::watch;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::entry::{InstanceEntry, Stage};
use crate::limits;
use crate::open_circuits::OpenCircuits;
use crate::rendezvous_request::RendezvousRequest;

/// The shared state of one in-process instance of one service.
#[derive(Debug)]
pub struct LocalInstance {
    /// The instance's entry in the process's list.
    pub entry: Arc<InstanceEntry>,
    /// Counters, written by the instance's core.
    pub counters: Arc<InstanceCounters>,
    /// Rendezvous requests that this instance is to serve. Every core pushes; its own core pops.
    pub(crate) rendezvous: Mailbox<RendezvousRequest>,
    /// The public keys and relays of the established points.
    pub(super) points: Mutex<Arc<Vec<IntroPointDesc>>>,
    /// Whether the instance runs; if not, it gets no work.
    alive: AtomicBool,
    /// Whether the instance has points that are not closed yet. Written by its core.
    keeps_points: AtomicBool,
    /// Whether the instance is chosen to keep points. Set once, by [`crate::Instances`].
    pub(super) is_point_holder: AtomicBool,
    /// Whether introductions are dropped unread. Written by the control core.
    pub(crate) drops_introductions: AtomicBool,
    /// The reason, if this instance has given up its share of the points to the other instances.
    /// Used by the control core.
    pub(super) given_up: Mutex<Option<&'static str>>,
    /// Whether descriptors list the instance's points. Written by the control core.
    pub(super) role: watch::Sender<Role>,
    pub(crate) circuits: OpenCircuits,
}

impl LocalInstance {
    /// The state of an instance that does not run yet. Without a `role` it keeps no points.
    pub(super) fn new(entry: &Arc<InstanceEntry>, role: Option<Role>) -> Arc<LocalInstance> {
        Arc::new(LocalInstance {
            entry: Arc::clone(entry),
            counters: Arc::new(InstanceCounters::default()),
            rendezvous: Mailbox::new(limits::RENDEZVOUS_WAITING_MAX),
            points: Mutex::default(),
            alive: AtomicBool::new(false),
            keeps_points: AtomicBool::new(false),
            is_point_holder: AtomicBool::new(role.is_some()),
            drops_introductions: AtomicBool::new(false),
            given_up: Mutex::default(),
            role: watch::channel(role.unwrap_or(Role::Closed)).0,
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

    /// Whether the instance is chosen to keep the service's points; see `intro_instances`.
    #[doc(hidden)]
    pub fn is_point_holder(&self) -> bool {
        self.is_point_holder.load(Ordering::Relaxed)
    }

    /// Whether the instance gets its share of the points in a descriptor.
    pub fn has_share(&self) -> bool {
        !self.is_draining() && self.given_up().is_none() && self.role() == Role::Named
    }

    /// Returns the load, for comparing instances: circuits that are open, being built or waiting,
    /// plus open streams, which cause the traffic.
    pub(crate) fn load(&self) -> u64 {
        self.counters.rendezvous_open() + self.counters.streams_open() + self.waiting()
    }

    /// Rendezvous requests that wait in the instance's queue.
    pub fn rendezvous_waiting(&self) -> usize {
        self.rendezvous.len()
    }

    /// Whether a stream is open or has undelivered bytes, or an accepted client has not opened a
    /// stream yet.
    pub(crate) fn is_busy(&self) -> bool {
        self.waiting() + self.counters.rendezvous_young() + self.counters.streams_open() > 0
            || self.circuits.is_delivering(std::time::Duration::ZERO)
    }

    fn waiting(&self) -> u64 {
        self.rendezvous.len() as u64
    }

    /// Whether the instance runs and may take another client circuit.
    pub(crate) fn has_room(&self) -> bool {
        self.is_alive() && self.circuits_now() < self.circuits.circuits_max()
    }

    /// Client circuits of this core: open, being built and waiting.
    pub(crate) fn circuits_now(&self) -> u64 {
        self.counters.rendezvous_open() + self.waiting()
    }

    /// Whether the instance runs and has points that are not closed yet.
    pub fn keeps_points(&self) -> bool {
        self.is_alive() && self.keeps_points.load(Ordering::Relaxed)
    }

    /// Only the instance's core calls this.
    pub(crate) fn set_keeps_points(&self, keeps: bool) {
        self.keeps_points.store(keeps, Ordering::Relaxed);
    }

    /// Keep the instance's points out of all further descriptors.
    pub(crate) fn forget_points(&self) {
        *self.points.lock().unwrap_or_else(PoisonError::into_inner) = Arc::default();
    }

    /// Whether the instance is published, stands by, was replaced or is closed.
    pub fn role(&self) -> Role {
        *self.role.borrow()
    }

    /// Wait until the role is `Closed` or, if `is_closed` is `false`, until it is any other role.
    pub(crate) async fn wait_for_closed_state(&self, is_closed: bool) {
        let wanted = |role: &Role| (*role == Role::Closed) == is_closed;
        // `self` holds the sender, so the wait cannot fail.
        let _ = self.role.subscribe().wait_for(wanted).await;
    }

    /// Whether the instance has no client: no circuit, no waiting request, and no stream.
    pub fn is_empty(&self) -> bool {
        self.circuits_now() == 0 && self.counters.streams_open() == 0
    }

    /// The points that are up.
    pub fn points(&self) -> Arc<Vec<IntroPointDesc>> {
        Arc::clone(&self.points.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether the instance runs.
    pub fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Relaxed)
    }

    /// Returns the reason, if this instance has given up its share of the points to the others.
    pub fn given_up(&self) -> Option<&'static str> {
        *self.given_up.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Set by the instance's core when it starts, and cleared when the instance or its core has
    /// ended.
    pub fn set_alive(&self, alive: bool) {
        self.alive.store(alive, Ordering::Relaxed);
    }
}
