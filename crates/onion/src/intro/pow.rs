//! Proof of work (hspow-spec): under a flood, clients that have solved a puzzle are served first.
//!
//! ```text
//!   any data core:  decrypt --> verify, note the nonce --> queue by effort --rate--> a core
//!                                  ^            |               |
//!                            seeds |     nonces |          load |
//!                                  |            v               v
//!   control core:   period's credentials      files      effort --> descriptors, other nodes
//! ```
//!
//! | shared | written by | read by |
//! |---|---|---|
//! | seeds | control core, before the upload that names them | every core |
//! | nonces, queue | every core | every core, control core |
//! | efforts | control core | every core |
//!
//! A solution for a seed that this process does not know counts as effort 0: a node without
//! credentials, or with a wrong clock, still serves. Omitting the solution gains the same.

mod backlogs;
mod control;
mod effort;
mod nonces;
mod queue;
mod renewal;
mod seeds;
#[cfg_attr(not(feature = "pow"), path = "pow/no_v1.rs")]
mod v1;

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant, SystemTime};

use rustbalance_runtime as runtime;
use rustbalance_types::clock::rfc3339;
use tokio::sync::Notify;
use tor_cell::relaycell::hs::intro_payload::IntroduceHandshakePayload;

use self::backlogs::SharedBacklogs;
pub(crate) use self::control::PowControl;
use self::nonces::{NonceKey, NonceState};
use self::queue::EffortQueue;
use self::seeds::LiveSeed;
pub(crate) use self::seeds::Puzzle;
pub(crate) use self::v1::sign_with;
use super::accept::IntroductionError;
use crate::config::PowSettings;
use crate::limits::{
    POW_EFFORT_MAX, POW_HANDED_MAX, POW_RENEWAL_CLOSING_SECONDS, POW_RENEWAL_GRACE_SECONDS,
    POW_RETRY_MS,
};
use crate::rendezvous::RendezvousRequest;
use crate::rendezvous::dispatch::Dispatcher;
use crate::status::PowStatus;
use crate::table::LocalInstance;

/// A client in the queue, with the number of the instance through whose point it came.
type QueuedClient = (usize, RendezvousRequest);

/// What the cores of a service with proof of work share.
pub struct PowDefence {
    seeds: RwLock<Vec<Arc<LiveSeed>>>,
    queue: Mutex<EffortQueue<QueuedClient>>,
    queued: Notify,
    /// The introductions that wait for their decryption, on every core.
    pub(crate) backlogs: SharedBacklogs,
    /// The effort that the load of this process asks for.
    own_effort: AtomicU32,
    /// The highest effort that another node asks for.
    others_effort: AtomicU32,
    /// When the first seed expires that descriptors name, in seconds since the epoch; 0 for none.
    seed_until: AtomicU64,
    verified: AtomicU64,
    /// Solutions that were wrong, or for an unknown seed.
    invalid: AtomicU64,
    replayed: AtomicU64,
    /// Clients that left the queue, and that no core or node took.
    dropped: AtomicU64,
    /// When the points were last replaced for a flood.
    renewed_at: Mutex<Option<Instant>>,
}

impl fmt::Debug for PowDefence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PowDefence([redacted])")
    }
}

impl PowDefence {
    /// The defence of a service with these settings, without a seed; `None` where it is off.
    pub(crate) fn new(settings: PowSettings) -> Option<PowDefence> {
        let PowSettings { enabled, queue_rate, queue_burst } = settings;
        enabled.then(|| PowDefence {
            seeds: RwLock::default(),
            queue: Mutex::new(EffortQueue::new(queue_rate, queue_burst, Instant::now())),
            queued: Notify::new(),
            backlogs: SharedBacklogs::default(),
            own_effort: AtomicU32::new(0),
            others_effort: AtomicU32::new(0),
            seed_until: AtomicU64::new(0),
            verified: AtomicU64::new(0),
            invalid: AtomicU64::new(0),
            replayed: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            renewed_at: Mutex::default(),
        })
    }

    /// A defence with one seed, which solutions name by `head`.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn with_seed(
        keys: &crate::publish::period::PeriodKeys,
        head: [u8; 4],
    ) -> Option<PowDefence> {
        let defence = PowDefence::new(PowSettings { enabled: true, ..PowSettings::default() })?;
        let [_, slot, _] = seeds::SlotSeed::around(keys.credentials.as_ref().ok()?, 0);
        let mut seed = LiveSeed::new(keys.public.blinded.id(), &slot);
        seed.head = head;
        Some(PowDefence { seeds: RwLock::new(vec![Arc::new(seed)]), ..defence })
    }

    /// The effort that a client has proved. Its nonce is noted only after the verification, so that
    /// wrong solutions fill no memory.
    ///
    /// # Errors
    /// The solution is wrong, or came before.
    pub(crate) fn verify(
        &self,
        payload: &IntroduceHandshakePayload,
    ) -> Result<u32, IntroductionError> {
        let Some(proof) = v1::proof(payload) else { return Ok(0) };
        let effort = proof.effort().min(POW_EFFORT_MAX);
        let Some(key) = NonceKey::new(proof.nonce(), effort) else { return Ok(0) };
        let seeds = self.seeds.read().unwrap_or_else(PoisonError::into_inner);
        let seed = seeds.iter().find(|seed| seed.head == proof.head()).cloned();
        drop(seeds);
        let Some(seed) = seed else {
            self.invalid.fetch_add(1, Relaxed);
            return Ok(0);
        };
        let mut state = seed.nonces().state(key);
        if state == NonceState::New {
            if !seed.verifier.accepts(&proof) {
                self.invalid.fetch_add(1, Relaxed);
                return Err(IntroductionError::WrongSolution);
            }
            // Another core may have verified the same solution meanwhile.
            state = seed.nonces().spend(key);
        }
        match state {
            NonceState::New => {
                self.verified.fetch_add(1, Relaxed);
                Ok(effort)
            }
            NonceState::Spent => {
                self.replayed.fetch_add(1, Relaxed);
                Err(IntroductionError::Replay)
            }
            NonceState::Forgotten => Ok(0),
        }
    }

    /// Whether all points are being replaced because of a flood, and the old ones may be open.
    pub fn is_renewing_points(&self, now: Instant) -> bool {
        let time = Duration::from_secs(POW_RENEWAL_GRACE_SECONDS + POW_RENEWAL_CLOSING_SECONDS);
        self.renewed_at().is_some_and(|at| now < at + time)
    }

    fn renewed_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.renewed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queue a client that came through a point of the instance `from`.
    pub(crate) fn enqueue(&self, from: usize, request: RendezvousRequest, effort: u32) {
        let (arrived, suggested) = (request.received, self.suggested_effort());
        self.queue().push((from, request), effort, suggested, arrived);
        self.queued.notify_one();
    }

    /// Hand queued clients to the cores, for as long as the future is polled. Every instance runs
    /// this.
    pub(crate) async fn serve(&self, dispatcher: &Dispatcher) {
        loop {
            match self.hand_out(dispatcher, Instant::now()) {
                Some(next) => runtime::sleep_until(next).await,
                None => self.queued.notified().await,
            }
        }
    }

    /// Hand out as many clients as the rate and the cores allow; returns when to go on, if clients
    /// still wait.
    pub(crate) fn hand_out(&self, dispatcher: &Dispatcher, now: Instant) -> Option<Instant> {
        // The cookie is noted only now: a client may try again with it, and with a higher effort.
        let is_first = |(from, request): &QueuedClient| {
            if dispatcher.may_be_shut_out(request.received, now) {
                self.dropped.fetch_add(1, Relaxed);
                return false;
            }
            let is_first = dispatcher.cookies.insert(request.cookie.into(), now);
            if !is_first && let Some(local) = dispatcher.table.local_instance(*from) {
                local.counters.note_replay_refused();
            }
            is_first
        };
        while has_capacity(dispatcher) {
            let next = self.queue().pop(now, is_first);
            let Some((from, request)) = next else { break };
            let cookie = request.cookie.into();
            if !dispatcher.place(from, request, !dispatcher.overload.is_short()) {
                dispatcher.cookies.forget(&cookie);
                self.dropped.fetch_add(1, Relaxed);
            }
        }
        let soonest = now + Duration::from_millis(POW_RETRY_MS);
        self.queue().next_turn(now).map(|turn| turn.max(soonest))
    }

    /// The effort that descriptors suggest: the highest that a node asks for.
    pub fn suggested_effort(&self) -> u32 {
        self.own_effort().max(self.others_effort.load(Relaxed))
    }

    /// The effort that the load of this process asks for.
    pub fn own_effort(&self) -> u32 {
        self.own_effort.load(Relaxed)
    }

    /// Set the highest effort that another node asks for.
    pub fn set_others_effort(&self, effort: u32) {
        self.others_effort.store(effort.min(POW_EFFORT_MAX), Relaxed);
    }

    pub(crate) fn waiting(&self) -> usize {
        self.queue().waiting()
    }

    /// What status shows.
    pub fn status(&self) -> PowStatus {
        let time = |seconds| rfc3339(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        let queue = self.queue();
        PowStatus {
            enabled: true,
            suggested_effort: self.suggested_effort(),
            queue: queue.waiting() as u64,
            verified_total: self.verified.load(Relaxed),
            invalid_total: self.invalid.load(Relaxed),
            replayed_total: self.replayed.load(Relaxed),
            trimmed_total: queue.trimmed_total,
            expired_total: queue.expired_total,
            dropped_total: self.dropped.load(Relaxed),
            seed_until: Some(self.seed_until.load(Relaxed)).filter(|at| *at > 0).map(time),
        }
    }

    fn queue(&self) -> MutexGuard<'_, EffortQueue<QueuedClient>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a core or another node would begin a further rendezvous soon.
fn has_capacity(dispatcher: &Dispatcher) -> bool {
    let is_free = |local: &Arc<LocalInstance>| {
        local.has_room() && local.rendezvous_waiting() < POW_HANDED_MAX
    };
    let (locals, referrals) = (dispatcher.table.local_instances(), &dispatcher.referrals);
    let is_referred = referrals.is_open() && !locals.iter().any(|local| local.has_room());
    referrals.waiting() < POW_HANDED_MAX && (is_referred || locals.iter().any(is_free))
}

#[cfg(all(test, feature = "pow"))]
mod tests;
