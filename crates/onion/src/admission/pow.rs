//! Proof of work (hspow-spec): under a flood, clients that have solved a puzzle are served first.
//!
//! 1. A data core decrypts an introduction, verifies its solution, records the solution's nonce
//!    against replays, and draws the client's place in the queue, weighted by its effort.
//! 2. Clients leave the queue at a limited rate, and go to a core that serves their rendezvous.
//! 3. The control core derives the puzzle seeds from each time period's keys, and stores the used
//!    nonces in files. From the queue's load it computes the effort that this process needs.
//!    Descriptors suggest the highest effort that any node of the cluster needs.
//!
//! | shared state | written by | read by |
//! |---|---|---|
//! | seeds | control core, before it uploads a descriptor that lists them | every core |
//! | nonces, queue | every core | every core, control core |
//! | efforts | control core | every core |
//!
//! A solution with too low an effort is not verified, and counts as none. So does a solution for a
//! seed that this process does not know: a node that lacks the period's keys, or has a wrong clock,
//! still serves clients.

mod control;
mod effort;
mod flood;
mod nonces;
mod peer_efforts;
mod queue;
mod rate;
mod renewal;
mod seeds;
mod stored_effort;
mod tightening;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::{Duration, Instant, SystemTime};

use rustbalance_runtime as runtime;
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::name32::Name32;
use rustbalance_types::sync::{Mutex, RwLock};
use tokio::sync::Notify;
use tor_cell::relaycell::hs::intro_payload::IntroduceHandshakePayload;

pub(crate) use self::control::PowControl;
use self::nonces::NonceKey;
use self::peer_efforts::PeerEfforts;
pub(crate) use self::queue::Priority;
use self::queue::SharedEffortQueue;
use self::seeds::LiveSeed;
pub use self::tightening::Tightening;
use super::client::{DecryptedClient, IntroductionError, PointCheck, catch_panic, count_error};
use crate::config::PowSettings;
use crate::instance_table::LocalInstance;
use crate::limits::{
    POW_CORE_QUEUE_MAX, POW_EFFORT_MAX, POW_QUEUE_RATE_DEFAULT, POW_QUEUE_TURNS_MAX,
    POW_RENEWAL_CLOSING_SECONDS, POW_RETRY_MS,
};
use crate::puzzle::v1;
use crate::puzzle::v1::ClaimedProof;
use crate::rendezvous::dispatch::{Destination, Dispatcher};
use crate::status::PowStatus;

/// The proof-of-work state that the cores of a service share.
pub struct PowDefence {
    /// The seeds for which solutions are accepted.
    seeds: RwLock<Vec<Arc<LiveSeed>>>,
    queue: SharedEffortQueue<DecryptedClient>,
    /// Wakes a task that hands queued clients to the cores.
    client_queued: Notify,
    /// The effort that this process needs, computed from the load of its queue.
    own_effort: AtomicU32,
    tightenings: Mutex<Vec<Tightening>>,
    /// The highest effort of `tightenings`, or 0.
    effort_min: AtomicU32,
    /// The highest effort that any other node of the cluster needs.
    others_effort: AtomicU32,
    /// The source of `others_effort`. Only the control core uses it.
    peer_efforts: Mutex<PeerEfforts>,
    /// The earliest expiry of a published seed, in seconds since the epoch; 0 for none.
    seed_expiry_seconds: AtomicU64,
    /// Solutions that were correct and new.
    verified_total: AtomicU64,
    /// Solutions that were wrong, or for an unknown seed.
    invalid_total: AtomicU64,
    /// Correct solutions whose nonce had been used before.
    replayed_total: AtomicU64,
    /// Clients that left the queue, and that no core or node took.
    dropped_total: AtomicU64,
    /// When a *renewal* was last seen in progress. In a renewal, the service replaces its
    /// introduction points because of a flood, so that clients fetch a descriptor with the new
    /// effort. It is in progress while the old points are open.
    renewal_seen_at: Mutex<Option<Instant>>,
}

impl fmt::Debug for PowDefence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PowDefence([redacted])")
    }
}

impl PowDefence {
    /// Creates the defence, without a seed. Returns `None` if `settings` disable proof of work.
    pub(crate) fn new(settings: PowSettings) -> Option<PowDefence> {
        let PowSettings { enabled, queue_rate, queue_burst } = settings;
        let queue_rate = queue_rate.unwrap_or(POW_QUEUE_RATE_DEFAULT);
        enabled.then(|| PowDefence {
            seeds: RwLock::default(),
            queue: SharedEffortQueue::new(queue_rate, queue_burst, clock::now()),
            client_queued: Notify::new(),
            own_effort: AtomicU32::new(0),
            tightenings: Mutex::default(),
            effort_min: AtomicU32::new(0),
            others_effort: AtomicU32::new(0),
            peer_efforts: Mutex::default(),
            seed_expiry_seconds: AtomicU64::new(0),
            verified_total: AtomicU64::new(0),
            invalid_total: AtomicU64::new(0),
            replayed_total: AtomicU64::new(0),
            dropped_total: AtomicU64::new(0),
            renewal_seen_at: Mutex::default(),
        })
    }

    /// Creates a defence with one seed, for tests. Solutions identify that seed by `head`, in place
    /// of its real first four bytes.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn with_seed(
        keys: &crate::descriptor::period::PeriodKeys,
        head: [u8; 4],
    ) -> Option<PowDefence> {
        let defence = PowDefence::new(PowSettings { enabled: true, ..PowSettings::default() })?;
        let [_, slot, _] = seeds::SlotSeed::around(keys.credentials.as_ref().ok()?, 0);
        let mut seed = LiveSeed::new(keys.public.blinded.id(), &slot, crate::FileMask::default());
        seed.head = head;
        Some(PowDefence { seeds: RwLock::new(vec![Arc::new(seed)]), ..defence })
    }

    /// Returns the priority of a client, or `None` if it is unpaid and the queue is full. That
    /// refusal does not take the queue's lock.
    ///
    /// # Errors
    /// A solution whose effort would count is wrong, or is a replay.
    pub(crate) fn admit(
        &self,
        payload: &IntroduceHandshakePayload,
    ) -> Result<Option<Priority>, IntroductionError> {
        let proof = v1::proof(payload).filter(|proof| self.queue.counts(proof.effort()));
        match proof.as_ref().map_or(Ok(None), |proof| self.verify(proof))? {
            Some(effort) => Ok(Some(Priority::draw(effort, &mut rand::rng()))),
            None => Ok((!self.queue.refuses_unpaid(1)).then_some(Priority::UNPAID)),
        }
    }

    /// Queues a client that [`Self::admit`] has accepted.
    pub(crate) fn enqueue(&self, mut client: DecryptedClient, priority: Priority) {
        client.request.effort = priority.effort();
        let arrived = client.request.received;
        let next_turn = self.queue.with(|queue| {
            let next_turn = queue.next_turn(arrived);
            queue.push(client, priority, arrived);
            next_turn
        });
        // If clients wait for the rate, an instance has a timer for their turn. Only a paid client
        // can bring that turn forward.
        if priority.is_paid() || next_turn.is_none_or(|turn| turn <= arrived) {
            self.client_queued.notify_one();
        }
    }

    /// Hands queued clients to the cores, for as long as the future is polled. Every instance runs
    /// this. `circuits_allowed` returns how many new circuits the rate limit at the guards allows
    /// now.
    pub(crate) async fn serve(
        &self,
        dispatcher: &Dispatcher,
        point_check: PointCheck<'_>,
        circuits_allowed: impl Fn() -> usize,
    ) {
        loop {
            let clients_max = circuits_allowed();
            match self.dispatch_queued(dispatcher, point_check, clients_max, clock::now()) {
                // Wake for new clients too: `next_call` may come from the rate limit of unpaid
                // clients, for which a paid client does not wait.
                Some(next_call) => tokio::select! {
                    () = runtime::sleep_until(next_call) => {}
                    () = self.client_queued.notified() => {}
                },
                None => self.client_queued.notified().await,
            }
        }
    }

    /// Hands queued clients to the cores: as many as the queue's rate and the cores' capacity
    /// allow, and at most `clients_max`. Then refers clients to other nodes. The rest stay in the
    /// queue. Returns when to call again, or `None` if no client waits.
    pub(crate) fn dispatch_queued(
        &self,
        dispatcher: &Dispatcher,
        point_check: PointCheck<'_>,
        clients_max: usize,
        now: Instant,
    ) -> Option<Instant> {
        let begin = |client: DecryptedClient, destination| {
            let local = dispatcher.table.local_instance(client.instance);
            let counters = local.map(|local| Arc::clone(&local.counters)).unwrap_or_default();
            let begin = || self.begin_rendezvous(dispatcher, point_check, client, destination, now);
            if let Err(error) = catch_panic(begin) {
                count_error(&error, &counters);
            }
        };
        for _ in 0..clients_max.min(POW_QUEUE_TURNS_MAX) {
            if !has_capacity(dispatcher) {
                break;
            }
            let Some(client) = self.queue.with(|queue| queue.pop(now)) else { break };
            begin(client, Destination::ThisNode);
        }
        let referrals = &dispatcher.referrals;
        for pending in (referrals.waiting()..).take_while(|_| referrals.is_open()) {
            let next = self.queue.with(|queue| queue.pop_referral(pending, now));
            let Some(client) = next else { break };
            begin(client, Destination::OtherNode);
        }
        let next = self.queue.with(|queue| {
            let turn = queue.next_turn(now)?;
            let referral = queue.next_referral(now).filter(|_| referrals.is_open());
            Some(referral.map_or(turn, |referral| referral.min(turn)))
        });
        next.map(|next| next.max(now + Duration::from_millis(POW_RETRY_MS)))
    }

    /// Whether the introduction points are being replaced because of a flood, so that the old
    /// points may still be open.
    pub fn is_renewing_points(&self, now: Instant) -> bool {
        let closing = Duration::from_secs(POW_RENEWAL_CLOSING_SECONDS);
        self.renewal_seen_at.lock().is_some_and(|at| now < at + closing)
    }

    /// Returns the current queue rate, in clients per second.
    pub fn queue_rate(&self) -> u32 {
        self.queue.with(|queue| queue.rate())
    }

    /// The effort that descriptors suggest: the highest that this process or another node needs.
    pub fn suggested_effort(&self) -> u32 {
        self.own_effort().max(self.others_effort.load(Relaxed))
    }

    /// The effort that this process needs, by the load of its queue or by a tightening.
    pub fn own_effort(&self) -> u32 {
        self.own_effort.load(Relaxed).max(self.effort_min.load(Relaxed))
    }

    /// Sets the highest effort that any other node of the cluster needs.
    pub(crate) fn set_others_effort(&self, effort: u32) {
        self.others_effort.store(effort.min(POW_EFFORT_MAX), Relaxed);
    }

    /// Sets the efforts that the other nodes need, by machine. This process takes over the
    /// effort of a node that is no longer among them.
    pub fn set_peer_efforts(&self, efforts: BTreeMap<Name32, u32>, now: Instant) {
        self.set_others_effort(self.peer_efforts.lock().update(efforts, now));
    }

    /// Takes a turn for a client that another node refers, if this node can spare one.
    pub(crate) fn take_spare_turn(&self, now: Instant) -> bool {
        self.queue.with(|queue| queue.take_spare_turn(now))
    }

    /// Records that no node has taken a client of this one.
    pub(crate) fn note_referral_refused(&self, now: Instant) {
        self.queue.with(|queue| queue.note_referral_refused(now));
    }

    /// Returns the number of clients in the queue.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.with(|queue| queue.waiting())
    }

    /// Returns the effort and the counters for the status report.
    pub fn status(&self) -> PowStatus {
        let time = |seconds| rfc3339(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        let seed_until =
            Some(self.seed_expiry_seconds.load(Relaxed)).filter(|at| *at > 0).map(time);
        self.queue.with(|queue| {
            let mut status = PowStatus::default();
            status.enabled = true;
            status.suggested_effort = self.suggested_effort();
            status.queue = queue.waiting() as u64;
            status.verified_total = self.verified_total.load(Relaxed);
            status.invalid_total = self.invalid_total.load(Relaxed);
            status.replayed_total = self.replayed_total.load(Relaxed);
            status.trimmed_total = queue.trimmed_total();
            status.expired_total = queue.expired_total;
            status.dropped_total = self.dropped_total.load(Relaxed);
            status.seed_until = seed_until;
            status
        })
    }

    /// Verifies a solution, and returns the effort that it proves; `None` if this process does not
    /// know its seed. The nonce is recorded only after the verification, so wrong solutions fill no
    /// memory and take no lock.
    fn verify(&self, proof: &ClaimedProof) -> Result<Option<u32>, IntroductionError> {
        let seed = self.seeds.read().iter().find(|seed| seed.head == proof.seed_head()).cloned();
        let Some(seed) = seed else {
            self.invalid_total.fetch_add(1, Relaxed);
            return Ok(None);
        };
        if !seed.verifier.accepts(proof) {
            self.invalid_total.fetch_add(1, Relaxed);
            return Err(IntroductionError::WrongSolution);
        }
        let effort = proof.effort().min(POW_EFFORT_MAX);
        if !seed.nonces.lock().spend(NonceKey::new(seed.mask.bytes(proof.nonce()), effort)) {
            self.replayed_total.fetch_add(1, Relaxed);
            return Err(IntroductionError::Replay);
        }
        self.verified_total.fetch_add(1, Relaxed);
        Ok(Some(effort))
    }

    /// Begins the rendezvous of a client that has left the queue.
    fn begin_rendezvous(
        &self,
        dispatcher: &Dispatcher,
        point_check: PointCheck<'_>,
        client: DecryptedClient,
        destination: Destination,
        now: Instant,
    ) -> Result<(), IntroductionError> {
        // Drop the client if its authorization may have been revoked while it waited.
        let may_be_revoked = dispatcher.may_be_revoked(client.request.received, now);
        if may_be_revoked || !client.begin_rendezvous(dispatcher, destination, point_check, now)? {
            self.dropped_total.fetch_add(1, Relaxed);
        }
        Ok(())
    }
}

/// Whether a core could soon begin one more rendezvous, or the client could be referred to another
/// node of the cluster.
fn has_capacity(dispatcher: &Dispatcher) -> bool {
    let is_free = |local: &Arc<LocalInstance>| {
        local.has_room() && local.rendezvous_waiting() < POW_CORE_QUEUE_MAX
    };
    let locals = dispatcher.table.local_instances();
    let referrals = &dispatcher.referrals;
    let is_unable = referrals.prefers_others()
        || dispatcher.overload.is_refusing()
        || !locals.iter().any(|local| local.has_room());
    let would_refer = referrals.is_open() && is_unable;
    if would_refer { referrals.waiting() < POW_CORE_QUEUE_MAX } else { locals.iter().any(is_free) }
}

#[cfg(all(test, feature = "pow"))]
mod tests;
