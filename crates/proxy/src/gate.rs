//! The limits of a client's circuit (streams at a time, streams a second, bytes a second) and its
//! verdict, preferred or banned.
//!
//! ```text
//!   new stream --> Gates::enter --pass--> backends of its verdict --> all bytes: Pass::note
//!                       '-- banned, or over a limit: END, or the circuit closes
//! ```
//!
//! A circuit is known only while there is something to remember of it. A circuit without limits
//! and verdict costs neither time nor memory; a circuit that closes is forgotten, with its verdict.
//!
//! **When the table is full**, circuits are forgotten in this order, the oldest first within each
//! step: those of which nothing holds any more; those without open streams that have used some of a
//! rate; preferred ones without open streams; those with open streams. A ban that holds is never
//! forgotten. Where there are only bans, new circuits share one allowance as if they were one
//! circuit: they are neither refused nor unlimited. All of it is counted.
//!
//! A rate is kept as one number (GCRA, ITU-T I.371: the time at which everything so far would have
//! been allowed), so bytes are counted without a lock.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use rustbalance_runtime::time;
use rustbalance_types::stream::CircuitId;

use crate::config::{CircuitLimits, OverLimit, Rate};
use crate::limits;
use crate::status::{CircuitsStatus, Verdict};

/// Microseconds since the first call; never 0.
fn now_us() -> u64 {
    time::uptime().as_micros() as u64 + 1
}

/// How much of a rate has been used.
#[derive(Debug, Default)]
struct Bucket {
    /// When everything so far would have been allowed, in [`now_us`].
    allowed_at_us: AtomicU64,
}

impl Bucket {
    /// Take this amount; `false` when it is more than there is. With `anyway` it is taken all the
    /// same: the bytes have already passed.
    fn take(&self, amount: u64, rate: Rate, now: u64, anyway: bool) -> bool {
        let microseconds = |amount: u64| amount.saturating_mul(1_000_000) / rate.per_second.max(1);
        let (cost, most) = (microseconds(amount), microseconds(rate.burst));
        let mut within = false;
        let _ = self.allowed_at_us.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |at| {
            let then = at.max(now).saturating_add(cost);
            within = then - now <= most;
            (within || anyway).then_some(then)
        });
        within
    }

    /// Whether nothing of it is used.
    fn is_full(&self, now: u64) -> bool {
        self.allowed_at_us.load(Ordering::Relaxed) <= now
    }
}

/// What is remembered of one circuit.
#[derive(Debug, Default)]
struct Gate {
    /// Its [`Verdict`].
    verdict: AtomicU8,
    /// Until when that holds, in [`now_us`].
    verdict_until_us: AtomicU64,
    open: AtomicU32,
    /// New streams.
    streams: Bucket,
    /// Bytes both ways.
    bytes: Bucket,
    /// When its last stream began or its verdict was last set, in [`now_us`].
    touched_us: AtomicU64,
}

/// What is lost when a circuit is forgotten, in rising order of value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Worth {
    Nothing,
    /// What it has used of a rate.
    Rate,
    Preference,
    Open,
    Ban,
}

impl Gate {
    fn verdict(&self, now: u64) -> Verdict {
        match self.verdict.load(Ordering::Relaxed) {
            _ if self.verdict_until_us.load(Ordering::Relaxed) <= now => Verdict::Normal,
            said if said == Verdict::Preferred as u8 => Verdict::Preferred,
            said if said == Verdict::Banned as u8 => Verdict::Banned,
            _ => Verdict::Normal,
        }
    }

    /// What is lost when it is forgotten.
    fn worth(&self, now: u64) -> Worth {
        match self.verdict(now) {
            Verdict::Banned => Worth::Ban,
            _ if self.open.load(Ordering::Relaxed) > 0 => Worth::Open,
            Verdict::Preferred => Worth::Preference,
            Verdict::Normal if self.streams.is_full(now) && self.bytes.is_full(now) => {
                Worth::Nothing
            }
            Verdict::Normal => Worth::Rate,
        }
    }
}

/// Some of the circuits.
#[derive(Debug, Default)]
struct Shard {
    /// The known circuits. Of some of them nothing is remembered any more.
    gates: HashMap<CircuitId, Arc<Gate>>,
    /// The number of circuits at which those of no value are removed.
    sweep_at: usize,
    /// Until when no search for room is made, in [`now_us`]: there were only bans.
    only_bans_until_us: u64,
    /// The gate of all circuits that cannot be remembered.
    shared: Arc<Gate>,
}

/// The answer of [`Shard::remember`].
struct Remembered {
    gate: Arc<Gate>,
    /// Whether the gate is the circuit's own, and not the shared one.
    own: bool,
    /// Circuits that were forgotten to make room.
    forgotten: usize,
}

impl Shard {
    /// The gate of a circuit, added if there was none.
    fn remember(&mut self, circuit: CircuitId, now: u64) -> Remembered {
        if let Some(gate) = self.gates.get(&circuit) {
            gate.touched_us.store(now, Ordering::Relaxed);
            return Remembered { gate: Arc::clone(gate), own: true, forgotten: 0 };
        }
        let may_search = now >= self.only_bans_until_us;
        if self.gates.len() >= self.sweep_at && may_search {
            // A gate that another thread has just taken stays: that thread is about to write to it.
            self.gates
                .retain(|_, gate| gate.worth(now) > Worth::Nothing || Arc::strong_count(gate) > 1);
            self.sweep_at = (2 * self.gates.len()).clamp(SWEEP_MIN, SHARD_MAX);
        }
        let is_full = self.gates.len() >= SHARD_MAX && may_search;
        let forgotten = if is_full { self.make_room(now) } else { 0 };
        if self.gates.len() >= SHARD_MAX {
            if is_full {
                self.only_bans_until_us = now + SEARCH_US;
            }
            return Remembered { gate: Arc::clone(&self.shared), own: false, forgotten };
        }
        let gate = Arc::<Gate>::default();
        gate.touched_us.store(now, Ordering::Relaxed);
        self.gates.insert(circuit, Arc::clone(&gate));
        Remembered { gate, own: true, forgotten }
    }

    /// Forget the circuits of the least value, the oldest of these first; gives how many.
    fn make_room(&mut self, now: u64) -> usize {
        let worth = |(circuit, gate): (&CircuitId, &Arc<Gate>)| {
            let (worth, touched) = (gate.worth(now), gate.touched_us.load(Ordering::Relaxed));
            (worth < Worth::Ban).then_some((worth, touched, *circuit))
        };
        let mut all: Vec<_> = self.gates.iter().filter_map(worth).collect();
        // Several at once: each search goes over all of them.
        let count = all.len().min(SHARD_MAX / FORGET_ONE_OF);
        if count < all.len() {
            all.select_nth_unstable(count);
        }
        for (_, _, circuit) in &all[..count] {
            self.gates.remove(circuit);
        }
        count
    }
}

/// Circuits are spread over this many locks, each held for one search.
const SHARDS: usize = 32;
/// With fewer circuits a shard is not swept.
const SWEEP_MIN: usize = 64;
/// Circuits that one shard may remember.
const SHARD_MAX: usize = limits::GATES_MAX / SHARDS;
/// Time from a search for room that was in vain to the next one: each goes over a whole shard, and
/// a flood of new circuits would pay for one each.
const SEARCH_US: u64 = 100_000;
/// One in this many is forgotten at a time when room is needed.
const FORGET_ONE_OF: usize = 16;

/// Why a stream is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GateRefusal {
    pub(crate) close: bool,
}

/// The circuits of one service.
#[derive(Debug)]
pub(crate) struct Gates {
    limits: RwLock<Arc<CircuitLimits>>,
    /// Verdicts that were set so far: while there are none, and no limits, no circuit is looked up.
    verdicts_total: AtomicU64,
    /// The circuits, in parts that are locked apart.
    shards: [Mutex<Shard>; SHARDS],
    /// Chooses the shard of a circuit.
    hasher: RandomState,
    refused_streams_total: AtomicU64,
    refused_rate_total: AtomicU64,
    refused_banned_total: AtomicU64,
    ended_bytes_total: AtomicU64,
    unknown_ports_total: AtomicU64,
    forgotten_total: AtomicU64,
    not_remembered_total: AtomicU64,
}

impl Gates {
    /// With these limits, and without verdicts.
    pub(crate) fn new(limits: CircuitLimits) -> Arc<Gates> {
        Arc::new(Gates {
            limits: RwLock::new(Arc::new(limits)),
            verdicts_total: AtomicU64::new(0),
            shards: std::array::from_fn(|_| Mutex::default()),
            hasher: RandomState::new(),
            refused_streams_total: AtomicU64::new(0),
            refused_rate_total: AtomicU64::new(0),
            refused_banned_total: AtomicU64::new(0),
            ended_bytes_total: AtomicU64::new(0),
            unknown_ports_total: AtomicU64::new(0),
            forgotten_total: AtomicU64::new(0),
            not_remembered_total: AtomicU64::new(0),
        })
    }

    pub(crate) fn set_limits(&self, limits: CircuitLimits) {
        *self.limits.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(limits);
    }

    pub(crate) fn limits(&self) -> Arc<CircuitLimits> {
        Arc::clone(&self.limits.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether circuits that go over a limit, or are banned, are closed.
    pub(crate) fn closes_circuits(&self) -> bool {
        self.limits().over == OverLimit::Close
    }

    /// A circuit has asked for a port that is not served: says whether the circuit closes.
    pub(crate) fn unknown_port(&self) -> GateRefusal {
        self.unknown_ports_total.fetch_add(1, Ordering::Relaxed);
        GateRefusal { close: !self.limits().allow_unknown_ports }
    }

    fn shard(&self, circuit: CircuitId) -> MutexGuard<'_, Shard> {
        let at = self.hasher.hash_one(circuit) as usize % SHARDS;
        self.shards[at].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The gate of a circuit, and whether it is the circuit's own.
    fn remember(&self, circuit: CircuitId, now: u64) -> (Arc<Gate>, bool) {
        let Remembered { gate, own, forgotten } = self.shard(circuit).remember(circuit, now);
        self.forgotten_total.fetch_add(forgotten as u64, Ordering::Relaxed);
        self.not_remembered_total.fetch_add(u64::from(!own), Ordering::Relaxed);
        (gate, own)
    }

    /// Set the verdict on a circuit for this time; `false` when only bans are remembered, so that
    /// no circuit can be forgotten for it.
    pub(crate) fn set_verdict(
        &self,
        circuit: CircuitId,
        verdict: Verdict,
        lifetime: Duration,
    ) -> bool {
        let now = now_us();
        let (gate, own) = self.remember(circuit, now);
        if !own {
            return false;
        }
        let lifetime = u64::try_from(lifetime.as_micros()).unwrap_or(u64::MAX);
        gate.verdict.store(verdict as u8, Ordering::Relaxed);
        gate.verdict_until_us.store(now.saturating_add(lifetime), Ordering::Relaxed);
        self.verdicts_total.fetch_add(1, Ordering::Relaxed);
        true
    }

    /// A circuit has closed: what is remembered of it is dropped. Its streams that are still open
    /// are counted in the gate that they hold.
    pub(crate) fn forget(&self, circuit: CircuitId) {
        if self.verdicts_total.load(Ordering::Relaxed) > 0 || !self.limits().is_none() {
            self.shard(circuit).gates.remove(&circuit);
        }
    }

    pub(crate) fn verdict(&self, circuit: CircuitId) -> Verdict {
        if self.verdicts_total.load(Ordering::Relaxed) == 0 {
            return Verdict::Normal;
        }
        let shard = self.shard(circuit);
        shard.gates.get(&circuit).map_or(Verdict::Normal, |gate| gate.verdict(now_us()))
    }

    /// A circuit begins a stream. `banned_are_served` says whether there is a backend for banned
    /// circuits.
    ///
    /// # Errors
    /// [`GateRefusal`] when it may not.
    pub(crate) fn enter(
        self: &Arc<Gates>,
        circuit: CircuitId,
        banned_are_served: bool,
    ) -> Result<Pass, GateRefusal> {
        let limits = self.limits();
        if limits.is_none() && (banned_are_served || self.verdict(circuit) != Verdict::Banned) {
            return Ok(Pass(None));
        }
        let now = now_us();
        let (gate, _) = self.remember(circuit, now);
        let open = gate.open.fetch_add(1, Ordering::Relaxed);
        let known = StreamEntry { gate, gates: Arc::clone(self), limits };
        if known.gate.verdict(now) == Verdict::Banned && !banned_are_served {
            return Err(known.refused(&self.refused_banned_total));
        }
        if known.limits.streams_max.is_some_and(|most| open >= most) {
            return Err(known.refused(&self.refused_streams_total));
        }
        if let Some(rate) = known.limits.streams
            && !known.gate.streams.take(1, rate, now, false)
        {
            return Err(known.refused(&self.refused_rate_total));
        }
        Ok(Pass(Some(Box::new(known))))
    }

    pub(crate) fn status(&self) -> CircuitsStatus {
        let now = now_us();
        let mut status = CircuitsStatus {
            refused_streams_total: self.refused_streams_total.load(Ordering::Relaxed),
            refused_rate_total: self.refused_rate_total.load(Ordering::Relaxed),
            refused_banned_total: self.refused_banned_total.load(Ordering::Relaxed),
            ended_bytes_total: self.ended_bytes_total.load(Ordering::Relaxed),
            unknown_ports_total: self.unknown_ports_total.load(Ordering::Relaxed),
            forgotten_total: self.forgotten_total.load(Ordering::Relaxed),
            not_remembered_total: self.not_remembered_total.load(Ordering::Relaxed),
            preferred: 0,
            banned: 0,
        };
        if self.verdicts_total.load(Ordering::Relaxed) == 0 {
            return status;
        }
        for shard in &self.shards {
            let shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            for gate in shard.gates.values() {
                match gate.verdict(now) {
                    Verdict::Normal => {}
                    Verdict::Preferred => status.preferred += 1,
                    Verdict::Banned => status.banned += 1,
                }
            }
        }
        status
    }
}

/// A stream that is served, until this is dropped.
#[derive(Debug)]
pub(crate) struct Pass(Option<Box<StreamEntry>>);

/// A stream of a circuit of which something is remembered.
#[derive(Debug)]
struct StreamEntry {
    gate: Arc<Gate>,
    /// The circuits of its service.
    gates: Arc<Gates>,
    /// What it may do: the limits that held when it began.
    limits: Arc<CircuitLimits>,
}

impl StreamEntry {
    /// The stream is refused, which `counter` counts.
    fn refused(&self, counter: &AtomicU64) -> GateRefusal {
        counter.fetch_add(1, Ordering::Relaxed);
        GateRefusal { close: self.limits.over == OverLimit::Close }
    }
}

impl Drop for StreamEntry {
    fn drop(&mut self) {
        self.gate.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pass {
    /// For streams without limits.
    #[cfg(test)]
    pub(crate) fn free() -> Pass {
        Pass(None)
    }

    /// Bytes have passed, in either direction.
    ///
    /// # Errors
    /// [`GateRefusal`] when they are more than may pass: the stream ends.
    pub(crate) fn note(&self, bytes: usize) -> Result<(), GateRefusal> {
        let Some(known) = &self.0 else { return Ok(()) };
        let Some(rate) = known.limits.bytes else { return Ok(()) };
        if known.gate.bytes.take(bytes as u64, rate, now_us(), true) {
            return Ok(());
        }
        Err(known.refused(&known.gates.ended_bytes_total))
    }
}

#[cfg(test)]
mod tests;
