//! Decides where a client is served once its introduction is accepted: on a core of this node
//! ([`core_choice`]), or on another node of the cluster. Passing a client to another node is called
//! a *referral* ([`super::referral`]).
//!
//! Every core calls [`Dispatcher::place`] for its clients. The control core sends and receives the
//! referrals.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use rand::seq::IteratorRandom as _;
use rustbalance_link::group::{draw_weighted_stack, stack_count};
use rustbalance_link::guard_homes::guard_homes;
use rustbalance_link::registry::guard_link_share;
use rustbalance_runtime::Full;
use rustbalance_runtime::core::is_busy;
use rustbalance_types::clock;
use rustbalance_types::overload::Overload;
use rustbalance_types::sync::Mutex;

use super::core_choice::{self, CoreFacts};
use super::referral::{Referrals, Taken, decode, encode};
use crate::config::ServiceSettings;
use crate::instance_table::{InstanceTable, LocalInstance};
use crate::intro_point::replay::SeenCookies;
use crate::limits::{REFERRAL_AGE_MS_MAX, REFERRALS_AT_ONCE, RENDEZVOUS_WAITING_MAX};
use crate::rendezvous_request::RendezvousRequest;

/// The `source` of a client that has come through the referral queue or from another node.
const NO_SOURCE: usize = usize::MAX;

/// Puts the rendezvous requests of one service into the queues of its instances.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    pub(crate) table: Arc<InstanceTable>,
    /// The rendezvous cookies of clients that are or were being served, to detect repeated
    /// requests. Every core reads and writes them.
    pub(crate) cookies: SeenCookies,
    /// The clients that wait to be sent to another node.
    pub(crate) referrals: Referrals,
    /// Whether memory is short, for every service of the process.
    pub(crate) overload: Arc<Overload>,
    pub(crate) is_single_onion: bool,
    /// The maximum number of circuits that an instance builds at a time.
    building_max: usize,
    /// Whether the service has client authorization. Updated when its authorized clients change.
    is_private: AtomicBool,
    /// Set by [`Self::disconnect`]: a client whose introduction arrived before this time gets no
    /// circuit. Written by the control core.
    disconnected_until: Mutex<Option<Instant>>,
    /// Set by [`Self::spare`]: a client whose introduction arrived before this time may be one that
    /// was removed. Written by the thread that changes the clients; read by every core.
    spared_until: Mutex<Option<Instant>>,
}

/// The node that is tried first for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// This node, unless it cannot serve.
    ThisNode,
    OtherNode,
}

/// Why no instance can take a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoInstance {
    QueuesFull,
    /// Every core has reached its limit of open circuits.
    CoresFull,
}

impl Dispatcher {
    pub(crate) fn new(
        settings: &ServiceSettings,
        table: Arc<InstanceTable>,
        overload: Arc<Overload>,
    ) -> Dispatcher {
        Dispatcher {
            table,
            cookies: SeenCookies::new(clock::now()),
            referrals: Referrals::new(),
            overload,
            is_single_onion: settings.single_onion.is_some(),
            building_max: settings.rendezvous_building_max,
            is_private: AtomicBool::new(settings.clients_directory.is_some()),
            disconnected_until: Mutex::default(),
            spared_until: Mutex::default(),
        }
    }

    pub(crate) fn set_private(&self, is_private: bool) {
        self.is_private.store(is_private, Ordering::Relaxed);
    }

    /// Closes all open circuits. Clients that arrived before `until` get no new circuit either.
    pub(crate) fn disconnect(&self, until: Instant) {
        *self.disconnected_until.lock() = Some(until);
        self.table.close_circuits();
    }

    /// Whether [`Self::disconnect`] applies to a client that arrived at `arrived` and has no open
    /// circuit yet.
    pub(crate) fn is_disconnected(&self, arrived: Instant) -> bool {
        let until = *self.disconnected_until.lock();
        until.is_some_and(|until| arrived <= until)
    }

    /// Records that a removed client keeps its circuits, and can introduce itself until `until`.
    pub(crate) fn spare(&self, until: Instant) {
        *self.spared_until.lock() = Some(until);
    }

    /// Whether [`Self::spare`] applies to a client that arrived at `arrived`.
    pub(crate) fn is_spared(&self, arrived: Instant) -> bool {
        self.spared_until.lock().is_some_and(|until| arrived <= until)
    }

    /// Whether a queued introduction may be from a client whose authorization was revoked. After a
    /// revocation, the old introduction points stay open for a grace period. Returns true if the
    /// introduction arrived (at `arrived`) before such a grace period ended, and the period has
    /// ended by `now`.
    pub(crate) fn may_be_revoked(&self, arrived: Instant, now: Instant) -> bool {
        self.is_private.load(Ordering::Relaxed) && self.table.has_grace_ended_in(arrived, now)
    }

    /// Whether [`Self::place`] may find a queue for one more client.
    pub(crate) fn has_room(&self) -> bool {
        let has_room = |local: &Arc<LocalInstance>| {
            local.has_room() && local.rendezvous_waiting() < RENDEZVOUS_WAITING_MAX
        };
        self.referrals.is_open() || self.table.local_instances().iter().any(has_room)
    }

    /// Queues a client for a core, or for another node if this node cannot serve or lacks room.
    /// `source` is the number of the instance whose introduction point the client used.
    /// `has_memory` is whether this node has enough memory for a new client. Returns whether a
    /// queue has taken the request; if not, the caller counts the loss.
    pub(crate) fn place(
        &self,
        source: usize,
        mut request: RendezvousRequest,
        destination: Destination,
        has_memory: bool,
    ) -> bool {
        let prefers_others =
            destination == Destination::OtherNode || self.referrals.prefers_others();
        let tries_here = has_memory && !prefers_others;
        if tries_here {
            match self.dispatch(source, request) {
                Ok(_) => return true,
                Err((_, returned)) => request = returned,
            }
        }
        match self.referrals.push(request) {
            Ok(()) => {
                if let Some(local) = self.table.local_instance(source) {
                    local.counters.note_handed_to_nodes();
                    // This node was tried first, so the reason is a lack of room.
                    if tries_here {
                        local.counters.note_handed_for_room();
                    }
                }
                true
            }
            // No other node takes the client. If this node was skipped only because it prefers
            // other nodes, try it now. The client's port may work, and otherwise the client at
            // least gets a refusal.
            Err(Full(request)) => {
                has_memory && prefers_others && self.dispatch(source, request).is_ok()
            }
        }
    }

    /// Queues a client for a core of this node, and returns the number of the chosen instance.
    /// `source` is as in [`Self::place`]. Prefers the home core of a random guard, or in single
    /// onion mode the core of the link to the rendezvous point. An instance that drains or lacks
    /// guards is chosen only if no other can take the request.
    ///
    /// # Errors
    /// [`NoInstance`] together with the request, if no core can take it.
    pub(crate) fn dispatch(
        &self,
        source: usize,
        mut request: RendezvousRequest,
    ) -> Result<usize, (NoInstance, RendezvousRequest)> {
        let locals = self.table.local_instances();
        let chosen = self.choose_instance(&locals, &request);
        // The other instances are sorted and tried only if the chosen instance refuses.
        let fallbacks = std::iter::once_with(|| {
            let mut by_load: Vec<_> = locals.iter().filter(|local| local.has_room()).collect();
            by_load.sort_by_cached_key(|local| (local.is_last_resort(), local.load()));
            by_load
        });
        let mut refusal = NoInstance::CoresFull;
        for local in chosen.into_iter().chain(fallbacks.flatten()) {
            refusal = NoInstance::QueuesFull;
            match local.rendezvous.push(request) {
                Ok(()) => {
                    if local.number() != source
                        && let Some(source) = self.table.local_instance(source)
                    {
                        source.counters.note_handed_off();
                    }
                    return Ok(local.number());
                }
                Err(Full(returned)) => request = returned,
            }
        }
        Err((refusal, request))
    }

    /// Returns the instance that should serve a client; see [`core_choice`].
    fn choose_instance<'a>(
        &self,
        locals: &'a [Arc<LocalInstance>],
        request: &RendezvousRequest,
    ) -> Option<&'a Arc<LocalInstance>> {
        let has_guards = !self.is_single_onion;
        let stacks = if has_guards { stack_count() } else { 1 };
        let weighted_stack = if stacks > 1 { draw_weighted_stack() } else { None };
        let home_core = if has_guards {
            let is_of_stack =
                |core: &u16| weighted_stack.is_none_or(|stack| core % stacks == stack);
            guard_homes().into_iter().filter(is_of_stack).choose(&mut rand::rng())
        } else {
            request.point.link_core()
        };
        let home = home_core.and_then(|core| core_choice::on_core(locals, core));
        // Unlike our native circuit engine, arti chooses a circuit's guard itself. With arti, the
        // core of the link is therefore unknown.
        let home = home.filter(|home| self.is_single_onion || home.circuits.are_native());
        let building_max = self.building_max;
        let cores = CoreFacts { building_max, has_guards, stacks, is_busy, guard_link_share };
        cores.choose(locals, home, weighted_stack)
    }

    /// Waits for clients to refer to other nodes, and returns at most `count` encoded requests.
    /// Clients that have waited too long are served here. One task at a time may wait.
    pub(crate) async fn next_referrals(&self, count: usize) -> Vec<String> {
        let first = self.referrals.waiting.recv().await;
        let others = std::iter::from_fn(|| self.referrals.waiting.try_recv());
        let mut requests = Vec::new();
        for mut request in Vec::from_iter(std::iter::once(first).chain(others).take(count)) {
            if request.tag_write.allows_serving().await {
                requests.push(request);
            } else if let Some(local) = self.table.local_instances().first() {
                local.counters.note_replay_refused();
            }
        }
        let mut encoded = Vec::new();
        for request in requests {
            if clock::since(request.received).as_millis() <= u128::from(REFERRAL_AGE_MS_MAX) {
                encoded.extend(encode(request));
            } else {
                self.serve_here(request);
            }
        }
        encoded
    }

    /// Stops referring clients to other nodes, and serves the waiting clients here.
    pub(crate) fn end_referrals(&self) {
        self.referrals.open(false);
        while let Some(request) = self.referrals.waiting.try_recv() {
            self.serve_here(request);
        }
    }

    /// Takes back a client that no other node has accepted, and serves it on this node. `text` is
    /// its encoded request.
    pub(crate) fn take_back(&self, text: &str) {
        if let Some(request) = decode(text, clock::now()) {
            self.serve_here(request);
        }
    }

    /// Serves a client from the referral queue on this node, or counts it as lost.
    fn serve_here(&self, request: RendezvousRequest) {
        let cookie = request.cookie.into();
        // `refuses` is true while memory is short, and counts the lost client itself.
        let is_refused = self.overload.refuses();
        if is_refused || self.dispatch(NO_SOURCE, request).is_err() {
            self.cookies.forget(&cookie);
            if let Some(local) = self.table.local_instances().first().filter(|_| !is_refused) {
                local.counters.note_queue_full();
            }
        }
    }

    /// Serves a client that another node has referred. This node's own clients have priority, so a
    /// referral is accepted only while an instance's queue is short, and if `take_turn` succeeds.
    pub(crate) fn take_referral(
        &self,
        text: &str,
        take_turn: impl FnOnce(Instant) -> bool,
    ) -> Taken {
        let now = clock::now();
        let has_short_queue = |local: &Arc<LocalInstance>| {
            local.has_room()
                && !local.is_last_resort()
                && local.rendezvous.len() < REFERRALS_AT_ONCE
        };
        let can_serve = !self.referrals.prefers_others()
            && !self.overload.is_refusing()
            && self.table.local_instances().iter().any(has_short_queue);
        let Some(request) = decode(text, now).filter(|_| can_serve) else { return Taken::Unable };
        let cookie = request.cookie.into();
        if !self.cookies.insert(cookie, now) {
            return Taken::Seen;
        }
        if !take_turn(now) || self.dispatch(NO_SOURCE, request).is_err() {
            self.cookies.forget(&cookie);
            return Taken::Unable;
        }
        Taken::Served
    }
}
