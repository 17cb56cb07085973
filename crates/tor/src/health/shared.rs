//! [`StackHealth`]: the verdicts on one stack's relays behind a lock, so that all cores share them.
//! This is the only part of `health` that reads the clock and the state of the links.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustbalance_link::open_links;
use rustbalance_runtime::time;
use rustbalance_types::sync::{Mutex, RwLock};
use rustbalance_types::token_bucket::TokenRate;
use tokio::sync::watch;
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::guards::GuardLink;
use super::queues::FirstWaits;
use super::record::RelayHealth;
use super::verdict::{HopPosition, Verdicts};
use crate::create_limit::CreateLimit;
use crate::limits::health as limits;

/// The health of one stack's guards and vanguards. Every core reads and writes it.
#[derive(Debug)]
pub(crate) struct StackHealth {
    stack: u16,
    /// Whether the guard of a circuit is our choice, and not arti's.
    chooses_guards: bool,
    /// The guards' limit on new circuits. The directory writes it, for all stacks.
    pub(crate) create_limit: Arc<RwLock<CreateLimit>>,
    state: Mutex<HealthState>,
    /// The verdicts that harm circuits, and the number of links, at the last poll.
    summary: watch::Sender<(Verdicts, usize)>,
}

#[derive(Debug)]
struct HealthState {
    record: RelayHealth,
    polled_at: Instant,
    /// Whether the guards refused all circuits at the last poll.
    are_guards_refusing: bool,
}

impl StackHealth {
    pub(crate) fn new(
        stack: u16,
        vanguard_layers: usize,
        chooses_guards: bool,
        create_limit: Arc<RwLock<CreateLimit>>,
    ) -> StackHealth {
        let record = RelayHealth::new(vanguard_layers, rand::random());
        let state =
            HealthState { record, polled_at: time::cached_now(), are_guards_refusing: false };
        StackHealth {
            stack,
            chooses_guards,
            create_limit,
            state: Mutex::new(state),
            summary: watch::Sender::default(),
        }
    }

    /// Reads the state of the stack's links now.
    pub(crate) fn poll_links(&self) {
        let links = open_links();
        let of_stack = links.iter().filter(|link| link.stack == self.stack && !link.is_direct());
        let mut state = self.state.lock();
        let now = time::cached_now();
        let guard_links = of_stack.map(|link| GuardLink {
            hop: link.first_hop(),
            second_link: link.second_link(),
            is_congested: link.pressure().condition(now).is_congested,
            sent_bytes: link.bytes_out.load(Ordering::Relaxed),
        });
        state.record.guards.create_limit = *self.create_limit.read();
        state.record.note_links(&Vec::from_iter(guard_links), now);
        state.polled_at = now;
        let are_refusing = state.record.guards.are_refusing(now);
        let were_refusing = std::mem::replace(&mut state.are_guards_refusing, are_refusing);
        let summary = (state.record.verdicts(now).harmful(), state.record.guards.link_count());
        drop(state);
        if are_refusing && !were_refusing {
            tracing::warn!("a guard refuses circuits: building circuits more slowly for a while");
        }
        if *self.summary.borrow() != summary {
            self.summary.send_replace(summary);
        }
    }

    /// Reads the state of the links, unless another core has just done so.
    pub(crate) fn poll_links_if_due(&self) {
        let polled_at = self.state.lock().polled_at;
        if polled_at + Duration::from_millis(limits::POLL_MS / 2) <= time::cached_now() {
            self.poll_links();
        }
    }

    /// Returns a receiver that is notified when a path may have become worse or better.
    pub(crate) fn changes(&self) -> watch::Receiver<(Verdicts, usize)> {
        self.summary.subscribe()
    }

    pub(crate) fn verdicts(&self) -> Verdicts {
        self.state.lock().record.verdicts(time::cached_now())
    }

    /// Returns the guards whose links are congested, if another guard can take their new clients.
    pub(crate) fn passed_over(&self) -> Vec<Ed25519Identity> {
        self.poll_links_if_due();
        self.state.lock().record.passed_over(time::cached_now())
    }

    /// Returns the rate limit for all new circuits, if the state of the guards calls for one.
    pub(crate) fn pace(&self) -> Option<TokenRate> {
        self.state.lock().record.guards.pace(self.chooses_guards, time::cached_now())
    }

    /// Whether a guard has refused all circuits for some seconds, and no other takes them.
    pub(crate) fn are_guards_refusing(&self) -> bool {
        self.state.lock().are_guards_refusing
    }

    /// Whether a guard is silent, and no other has created a circuit since.
    pub(crate) fn are_guards_silent(&self) -> bool {
        self.state.lock().record.guards.are_silent(time::cached_now())
    }

    /// Returns the time after which the answer to an EXTEND is late.
    pub(crate) fn extension_late_after(&self) -> Duration {
        self.state.lock().record.extension_late_after(time::cached_now())
    }

    /// Returns the time after which a build is late, or the answer to its CREATE.
    pub(crate) fn late_after(&self) -> Duration {
        self.state.lock().record.late_after(time::cached_now())
    }

    /// Counts a CREATE to `guard`. Returns `None` if the guard's ration allows none now, and else
    /// the index of the last hop whose outcome the caller reports.
    pub(crate) fn begin_build(&self, guard: &Ed25519Identity) -> Option<usize> {
        let record = &mut self.state.lock().record;
        record.guards.take_circuit(guard, time::cached_now()).then(|| record.hops.last_judged_hop())
    }

    /// Records that `guard` has just answered a CREATE that was sent at `asked_at`.
    pub(crate) fn note_created(&self, guard: &Ed25519Identity, asked_at: Instant) {
        if let Some(queues) = self.state.lock().record.guards.queues_mut(guard) {
            queues.note_created(asked_at, time::cached_now());
        }
    }

    /// Records that a build through `guard` has just reached its second hop.
    pub(crate) fn note_first_waits(&self, guard: &Ed25519Identity, waits: FirstWaits) {
        if let Some(queues) = self.state.lock().record.guards.queues_mut(guard) {
            queues.note_first_waits(waits);
        }
    }

    /// Whether the link to `guard` was congested at any time from `since` on.
    pub(crate) fn was_congested(&self, guard: &Ed25519Identity, since: Instant) -> bool {
        self.poll_links_if_due();
        let guards = &self.state.lock().record.guards;
        guards.queues(guard).is_some_and(|queues| queues.was_congested(since))
    }

    /// Whether the link to `guard` may be the cause that a request of `asked_at` has no answer yet,
    /// in a build that began at `started_at`.
    pub(crate) fn explains_wait(
        &self,
        guard: &Ed25519Identity,
        started_at: Instant,
        asked_at: Instant,
    ) -> bool {
        self.poll_links_if_due();
        let guards = &self.state.lock().record.guards;
        guards.queues(guard).is_some_and(|queues| queues.explains_wait(started_at, asked_at))
    }

    pub(crate) fn note_drawn_from(&self, guards: Vec<Ed25519Identity>) {
        self.state.lock().record.guards.note_drawn_from(guards);
    }

    pub(crate) fn note_unreachable(&self, guard: Ed25519Identity) {
        self.state.lock().record.guards.note_unreachable(guard, time::cached_now());
    }

    pub(crate) fn note_overdue(&self, path: &[Ed25519Identity], hop: usize) {
        self.state.lock().record.hops.note_overdue(path, hop, time::cached_now());
    }

    pub(crate) fn note_failed(&self, path: &[Ed25519Identity], hop: usize) {
        self.state.lock().record.note_failed(path, hop, time::cached_now());
    }

    /// Records that `hop` has not answered in time. Returns `false` if the caller has to report a
    /// failure in case that no answer comes at all.
    pub(crate) fn note_timed_out(&self, path: &[Ed25519Identity], hop: usize) -> bool {
        self.state.lock().record.note_timed_out(path, hop, time::cached_now())
    }

    pub(crate) fn note_late_answer(&self, path: &[Ed25519Identity], hop: usize) {
        self.state.lock().record.hops.note_late_answer(path, hop, time::cached_now());
    }

    /// Records a completed build whose time says nothing about the relays.
    pub(crate) fn note_extended(&self, path: &[Ed25519Identity]) {
        self.state.lock().record.hops.note_extended(path);
    }

    /// Records a completed build. Returns whether the circuit is among the slowest through its
    /// guard, and should be given up.
    pub(crate) fn note_built(
        &self,
        path: &[Ed25519Identity],
        time: Duration,
        is_trial: bool,
    ) -> bool {
        self.state.lock().record.hops.note_built(path, time, is_trial, time::cached_now())
    }

    /// Returns a relay that is due for a trial. `quiet_max` is the longest time for which a healthy
    /// guard sends nothing.
    pub(crate) fn take_trial(&self, quiet_max: Duration, has_clients: bool) -> Option<HopPosition> {
        self.state.lock().record.take_trial(quiet_max, has_clients, time::cached_now())
    }
}
