//! Enforces the limits of each client circuit: simultaneous streams, new streams per second, and
//! bytes per second. Also stores each circuit's *verdict*: the class (normal, preferred or banned)
//! that the operator or the embedding program has given it. A [`Gate`] is this state for one
//! circuit, and [`Gates`] is the table of a service's gates. The proxy consults it for each stream.
//!
//! ```text
//!   new stream --> Gates::enter --> StreamPermit, which counts the stream's bytes
//!                       '--> GateRefusal: the stream gets an END, or the circuit closes
//! ```
//!
//! Without limits and verdicts no circuit gets a gate. When a circuit closes, its gate and its
//! verdict are removed.
//!
//! **When the table is full**, the gates with the least valuable information ([`GateValue`]) are
//! evicted first. Among gates of equal value, the least recently used go first. A gate with an
//! active ban is never evicted. If only such gates are left, new circuits share one gate as if they
//! were one circuit, so they are neither refused nor unlimited. The status counts both evictions
//! and uses of a shared gate.
//!
//! Each rate limit is a single atomic number (GCRA, ITU-T I.371), so counting bytes takes no lock.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use rustbalance_runtime::time;
use rustbalance_status::CircuitsStatus;
use rustbalance_types::stream::CircuitId;
use rustbalance_types::sync::{Mutex, RwLock};

use crate::config::{CircuitLimits, OverLimit, Rate};
use crate::limits;
use crate::open_streams::{OpenStreams, StreamRegistration};
use crate::status::Verdict;

/// Microseconds since the first call; never 0.
fn now_us() -> u64 {
    time::uptime().as_micros() as u64 + 1
}

/// A token bucket for one rate limit.
#[derive(Debug, Default)]
struct Bucket {
    /// The time at which the bucket is full again, in [`now_us`]: GCRA's theoretical arrival time.
    full_at_us: AtomicU64,
}

impl Bucket {
    /// Takes `amount` tokens; returns `false` if the bucket has fewer. With `allow_debt` they are
    /// taken even then, which suits bytes that have already been transferred.
    fn take(&self, amount: u64, rate: Rate, now: u64, allow_debt: bool) -> bool {
        let microseconds = |amount: u64| amount.saturating_mul(1_000_000) / rate.per_second.max(1);
        let cost_us = microseconds(amount);
        let burst_us = microseconds(rate.burst);
        let mut is_allowed = false;
        let _ = self.full_at_us.try_update(Ordering::Relaxed, Ordering::Relaxed, |at| {
            let full_at = at.max(now).saturating_add(cost_us);
            is_allowed = full_at - now <= burst_us;
            (is_allowed || allow_debt).then_some(full_at)
        });
        is_allowed
    }

    /// Whether the bucket has all its tokens.
    fn is_full(&self, now: u64) -> bool {
        self.full_at_us.load(Ordering::Relaxed) <= now
    }
}

/// The verdict of one circuit, and its use of the limits.
#[derive(Debug, Default)]
struct Gate {
    /// The circuit's [`Verdict`].
    verdict: AtomicU8,
    /// When the verdict expires, in [`now_us`].
    verdict_until_us: AtomicU64,
    open_streams: AtomicU32,
    /// The open streams that have a slot at a backend with a connection limit.
    slots: AtomicU32,
    /// Limits the rate of new streams.
    streams: Bucket,
    /// Limits the rate of bytes, of both directions together.
    bytes: Bucket,
    /// When the circuit last began a stream or got a verdict, in [`now_us`].
    last_used_us: AtomicU64,
}

/// The most valuable information that evicting a gate would lose, in rising order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GateValue {
    /// The gate is the same as a new one.
    Nothing,
    /// The tokens that the circuit has taken from its buckets.
    UsedTokens,
    /// The verdict "preferred".
    Preference,
    /// The count of the circuit's open streams.
    OpenStreams,
    /// The verdict "banned".
    Ban,
}

impl Gate {
    fn verdict(&self, now: u64) -> Verdict {
        let stored = self.verdict.load(Ordering::Relaxed);
        if self.verdict_until_us.load(Ordering::Relaxed) <= now {
            Verdict::Normal
        } else if stored == Verdict::Preferred as u8 {
            Verdict::Preferred
        } else if stored == Verdict::Banned as u8 {
            Verdict::Banned
        } else {
            Verdict::Normal
        }
    }

    /// Returns the most valuable information in this gate.
    fn value(&self, now: u64) -> GateValue {
        match self.verdict(now) {
            Verdict::Banned => GateValue::Ban,
            _ if self.open_streams.load(Ordering::Relaxed) > 0 => GateValue::OpenStreams,
            Verdict::Preferred => GateValue::Preference,
            Verdict::Normal if self.streams.is_full(now) && self.bytes.is_full(now) => {
                GateValue::Nothing
            }
            Verdict::Normal => GateValue::UsedTokens,
        }
    }
}

/// The part of the table that is behind one lock. A *sweep* removes the shard's gates that hold no
/// information ([`GateValue::Nothing`]).
#[derive(Debug, Default)]
struct Shard {
    /// The gates, including those that the next sweep will remove.
    gates: HashMap<CircuitId, Arc<Gate>>,
    /// The next sweep runs when the shard has this many gates.
    sweep_at: usize,
    /// Until this time, in [`now_us`], no sweep or eviction is tried, because the last attempt
    /// found only banned circuits.
    only_bans_until_us: u64,
    /// The gate that circuits share when the shard has no room for them.
    shared: Arc<Gate>,
}

/// The result of [`Shard::get_or_insert`].
struct GateLookup {
    gate: Arc<Gate>,
    /// Whether the gate is the circuit's own, and not the shared one.
    is_own_gate: bool,
    /// The number of gates that were evicted to make room.
    evicted: usize,
}

impl Shard {
    /// Returns the circuit's gate, and inserts one if needed. Returns the shared gate if no room
    /// can be made.
    fn get_or_insert(&mut self, circuit: CircuitId, now: u64) -> GateLookup {
        if let Some(gate) = self.gates.get(&circuit) {
            gate.last_used_us.store(now, Ordering::Relaxed);
            return GateLookup { gate: Arc::clone(gate), is_own_gate: true, evicted: 0 };
        }
        let may_scan = now >= self.only_bans_until_us;
        if self.gates.len() >= self.sweep_at && may_scan {
            // Keep a gate that another thread has just looked up: that thread is about to write to
            // it.
            self.gates.retain(|_, gate| {
                gate.value(now) > GateValue::Nothing || Arc::strong_count(gate) > 1
            });
            self.sweep_at = (2 * self.gates.len()).clamp(SWEEP_MIN, SHARD_MAX);
        }
        let may_evict = self.gates.len() >= SHARD_MAX && may_scan;
        let evicted = if may_evict { self.evict(now) } else { 0 };
        if self.gates.len() >= SHARD_MAX {
            if may_evict {
                self.only_bans_until_us = now + EVICT_RETRY_US;
            }
            return GateLookup { gate: Arc::clone(&self.shared), is_own_gate: false, evicted };
        }
        let gate = Arc::<Gate>::default();
        gate.last_used_us.store(now, Ordering::Relaxed);
        self.gates.insert(circuit, Arc::clone(&gate));
        GateLookup { gate, is_own_gate: true, evicted }
    }

    /// Evicts the gates of the lowest value, the least recently used first. Returns their number.
    fn evict(&mut self, now: u64) -> usize {
        let candidate = |(circuit, gate): (&CircuitId, &Arc<Gate>)| {
            let value = gate.value(now);
            let last_used = gate.last_used_us.load(Ordering::Relaxed);
            (value < GateValue::Ban).then_some((value, last_used, *circuit))
        };
        let mut candidates: Vec<_> = self.gates.iter().filter_map(candidate).collect();
        // Evict several at once, because each eviction scans the whole shard.
        let count = candidates.len().min(SHARD_MAX / EVICT_DIVISOR);
        if count < candidates.len() {
            candidates.select_nth_unstable(count);
        }
        for (_, _, circuit) in &candidates[..count] {
            self.gates.remove(circuit);
        }
        count
    }
}

/// The number of shards, each with its own lock.
const SHARDS: usize = 32;
/// A shard with fewer gates than this is not swept.
const SWEEP_MIN: usize = 64;
/// The most gates in one shard.
const SHARD_MAX: usize = limits::GATES_MAX / SHARDS;
/// The pause after an eviction that freed nothing. Without it, each new circuit of a flood would
/// cause a scan of a whole shard.
const EVICT_RETRY_US: u64 = 100_000;
/// One eviction removes at most `SHARD_MAX / EVICT_DIVISOR` gates.
const EVICT_DIVISOR: usize = 16;

/// A stream is refused or ended: its circuit exceeds a limit, is banned, or asks for a port that is
/// not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GateRefusal {
    /// Whether the whole circuit must be closed, and not only the stream.
    pub(crate) closes_circuit: bool,
}

/// The gates of all circuits of one service, and the limits that apply to them.
#[derive(Debug, Default)]
pub(crate) struct Gates {
    limits: RwLock<Arc<CircuitLimits>>,
    /// The number of verdicts that were ever set. While it is 0 and there are no limits, the table
    /// is skipped.
    verdicts_total: AtomicU64,
    /// The table, split into parts with separate locks.
    shards: [Mutex<Shard>; SHARDS],
    /// Chooses the shard of a circuit.
    hasher: RandomState,
    /// Every admitted stream, with or without a gate.
    pub(crate) open_streams: OpenStreams,
    /// [`CircuitsStatus`] describes this counter and those below it.
    refused_streams_total: AtomicU64,
    refused_rate_total: AtomicU64,
    refused_banned_total: AtomicU64,
    ended_bytes_total: AtomicU64,
    unknown_ports_total: AtomicU64,
    forgotten_total: AtomicU64,
    not_remembered_total: AtomicU64,
}

impl Gates {
    /// Creates an empty table with these limits.
    pub(crate) fn new(limits: CircuitLimits) -> Arc<Gates> {
        Arc::new(Gates { limits: RwLock::new(Arc::new(limits)), ..Gates::default() })
    }

    pub(crate) fn set_limits(&self, limits: CircuitLimits) {
        *self.limits.write() = Arc::new(limits);
    }

    pub(crate) fn limits(&self) -> Arc<CircuitLimits> {
        Arc::clone(&self.limits.read())
    }

    /// Counts a stream that an instance has refused at `streams_per_circuit_max`.
    pub(crate) fn note_stream_limit(&self) {
        self.refused_streams_total.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a request for a port that is not served, and returns how to refuse it.
    pub(crate) fn refuse_unknown_port(&self) -> GateRefusal {
        self.unknown_ports_total.fetch_add(1, Ordering::Relaxed);
        GateRefusal { closes_circuit: !self.limits().allow_unknown_ports }
    }

    fn shard(&self, circuit: CircuitId) -> MutexGuard<'_, Shard> {
        let index = self.hasher.hash_one(circuit) as usize % SHARDS;
        self.shards[index].lock()
    }

    /// Returns the circuit's gate, and `false` if that is a shared gate instead of its own.
    fn get_or_insert(&self, circuit: CircuitId, now: u64) -> (Arc<Gate>, bool) {
        let GateLookup { gate, is_own_gate, evicted } =
            self.shard(circuit).get_or_insert(circuit, now);
        self.forgotten_total.fetch_add(evicted as u64, Ordering::Relaxed);
        self.not_remembered_total.fetch_add(u64::from(!is_own_gate), Ordering::Relaxed);
        (gate, is_own_gate)
    }

    /// Sets the verdict on a circuit for `lifetime`. Returns `false` if the circuit's shard is full
    /// of banned circuits, which cannot be evicted.
    pub(crate) fn set_verdict(
        &self,
        circuit: CircuitId,
        verdict: Verdict,
        lifetime: Duration,
    ) -> bool {
        let now = now_us();
        let (gate, is_own_gate) = self.get_or_insert(circuit, now);
        if !is_own_gate {
            return false;
        }
        let lifetime = u64::try_from(lifetime.as_micros()).unwrap_or(u64::MAX);
        gate.verdict.store(verdict as u8, Ordering::Relaxed);
        gate.verdict_until_us.store(now.saturating_add(lifetime), Ordering::Relaxed);
        self.verdicts_total.fetch_add(1, Ordering::Relaxed);
        true
    }

    /// Removes the gate of a circuit that has closed. Streams that are still open keep using that
    /// gate.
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

    /// Admits a new stream of `circuit`. `banned_are_served` is whether the stream's port has a
    /// backend for banned circuits.
    ///
    /// # Errors
    /// [`GateRefusal`] if the circuit exceeds a limit, or is banned and not served.
    pub(crate) fn enter(
        self: &Arc<Gates>,
        circuit: CircuitId,
        banned_are_served: bool,
    ) -> Result<StreamPermit, GateRefusal> {
        // Before the verdict is read: a ban then either refuses the stream, or finds it.
        let registration = self.open_streams.register(circuit);
        let limits = self.limits();
        if limits.is_none() && (banned_are_served || self.verdict(circuit) != Verdict::Banned) {
            return Ok(StreamPermit { entry: None, registration });
        }
        let now = now_us();
        let (stream, open) = self.count_stream(circuit, limits, now);
        if stream.gate.verdict(now) == Verdict::Banned && !banned_are_served {
            return Err(stream.refuse(&self.refused_banned_total));
        }
        if stream.limits.streams_max.is_some_and(|max| open >= max) {
            return Err(stream.refuse(&self.refused_streams_total));
        }
        if let Some(rate) = stream.limits.streams
            && !stream.gate.streams.take(1, rate, now, false)
        {
            return Err(stream.refuse(&self.refused_rate_total));
        }
        Ok(StreamPermit { entry: Some(Box::new(stream)), registration })
    }

    /// Gives `permit` the gate of its circuit even if no limit applies, so that it can count slots.
    pub(crate) fn attach(self: &Arc<Gates>, permit: &mut StreamPermit, circuit: CircuitId) {
        permit
            .entry
            .get_or_insert_with(|| Box::new(self.count_stream(circuit, self.limits(), now_us()).0));
    }

    /// Counts a new stream. Also returns the number of the circuit's other streams.
    fn count_stream(
        self: &Arc<Gates>,
        circuit: CircuitId,
        limits: Arc<CircuitLimits>,
        now: u64,
    ) -> (StreamEntry, u32) {
        let (gate, _) = self.get_or_insert(circuit, now);
        let open = gate.open_streams.fetch_add(1, Ordering::Relaxed);
        (StreamEntry { gate, gates: Arc::clone(self), limits, has_slot: false }, open)
    }

    pub(crate) fn status(&self) -> CircuitsStatus {
        let now = now_us();
        let mut status = CircuitsStatus::default();
        status.refused_streams_total = self.refused_streams_total.load(Ordering::Relaxed);
        status.refused_rate_total = self.refused_rate_total.load(Ordering::Relaxed);
        status.refused_banned_total = self.refused_banned_total.load(Ordering::Relaxed);
        status.ended_bytes_total = self.ended_bytes_total.load(Ordering::Relaxed);
        status.ended_operator_total = self.open_streams.ended_total();
        status.unknown_ports_total = self.unknown_ports_total.load(Ordering::Relaxed);
        status.forgotten_total = self.forgotten_total.load(Ordering::Relaxed);
        status.not_remembered_total = self.not_remembered_total.load(Ordering::Relaxed);
        if self.verdicts_total.load(Ordering::Relaxed) == 0 {
            return status;
        }
        for shard in &self.shards {
            let shard = shard.lock();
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

/// An admitted stream, which counts as open until this is dropped.
#[derive(Debug)]
pub(crate) struct StreamPermit {
    /// `None` if no limit applies.
    entry: Option<Box<StreamEntry>>,
    registration: StreamRegistration,
}

/// An open stream of a circuit that has a gate.
#[derive(Debug)]
struct StreamEntry {
    gate: Arc<Gate>,
    /// The service's table, for its counters.
    gates: Arc<Gates>,
    /// The limits that applied when the stream began.
    limits: Arc<CircuitLimits>,
    /// Whether the stream counts in [`Gate::slots`].
    has_slot: bool,
}

impl StreamEntry {
    fn set_has_slot(&mut self, has_slot: bool) {
        match (std::mem::replace(&mut self.has_slot, has_slot), has_slot) {
            (false, true) => self.gate.slots.fetch_add(1, Ordering::Relaxed),
            (true, false) => self.gate.slots.fetch_sub(1, Ordering::Relaxed),
            _ => return,
        };
    }

    /// Increments `counter`, and returns the refusal that the limits prescribe.
    fn refuse(&self, counter: &AtomicU64) -> GateRefusal {
        counter.fetch_add(1, Ordering::Relaxed);
        GateRefusal { closes_circuit: self.limits.over == OverLimit::Close }
    }
}

impl Drop for StreamEntry {
    fn drop(&mut self) {
        self.set_has_slot(false);
        self.gate.open_streams.fetch_sub(1, Ordering::Relaxed);
    }
}

impl StreamPermit {
    /// Returns a permit without limits.
    #[cfg(test)]
    pub(crate) fn unlimited() -> StreamPermit {
        let circuit = CircuitId { instance: 0, serial: 0 };
        StreamPermit { entry: None, registration: OpenStreams::default().register(circuit) }
    }

    /// Ready when the operator has ended the circuit's streams; the caller must end the stream.
    pub(crate) fn poll_revoked(&mut self, cx: &mut Context<'_>) -> Poll<GateRefusal> {
        self.registration.poll_end_request(cx).map(|()| GateRefusal { closes_circuit: false })
    }

    /// Records whether the stream holds a slot that counts towards its circuit's greed.
    pub(crate) fn set_has_slot(&mut self, has_slot: bool) {
        if let Some(stream) = &mut self.entry {
            stream.set_has_slot(has_slot);
        }
    }

    /// Whether the circuit holds so many slots that it gets none of a backend's reserve.
    pub(crate) fn is_greedy(&self) -> bool {
        let slots =
            self.entry.as_ref().map_or(0, |stream| stream.gate.slots.load(Ordering::Relaxed));
        slots >= limits::GREEDY_SLOTS_MIN
    }

    /// Counts bytes that the stream has carried, in either direction.
    ///
    /// # Errors
    /// [`GateRefusal`] if the circuit exceeds its byte rate; the caller must end the stream.
    pub(crate) fn count_bytes(&self, bytes: usize) -> Result<(), GateRefusal> {
        let Some(stream) = &self.entry else { return Ok(()) };
        let Some(rate) = stream.limits.bytes else { return Ok(()) };
        if stream.gate.bytes.take(bytes as u64, rate, now_us(), true) {
            return Ok(());
        }
        Err(stream.refuse(&stream.gates.ended_bytes_total))
    }
}

#[cfg(test)]
mod tests;
