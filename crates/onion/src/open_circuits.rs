//! The client circuits that are open on one data core, with the activity of their streams. When
//! memory is short, `service::eviction` uses this list to find the least useful circuits, and
//! closes them.
//!
//! | shared data | written by | read by |
//! |---|---|---|
//! | a circuit's times and streams | its core, when a stream opens or ends | control core |
//! | a stream's byte count and blocked flags | its core, at a read or write | control core |
//! | when a stream last transferred a byte | control core, at each poll | control core |
//!
//! The control core polls the streams only during a [`Shortage`]: when memory is short, or a core
//! nears its limit of circuits. A shortage has three levels, from mild to severe: `Short`, `Scarce`
//! and `Full`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rustbalance_runtime::time;
use rustbalance_tor::engine::{CircuitPreference, Delivery};
use rustbalance_types::overload::{ClosedFor, Shortage};
use rustbalance_types::stream::CircuitId;
use rustbalance_types::sync::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::limits;

/// Milliseconds since the first call of `time::uptime`, plus one, so that 0 can stand for "never".
pub(crate) fn now_ms() -> u64 {
    u64::try_from(time::uptime().as_millis()).unwrap_or(u64::MAX - 1) + 1
}

/// The activity of one open stream. tor-proto does not report the length of a stream's queues, so
/// this records whether each direction is blocked. A blocked direction has a full queue, estimated
/// at [`limits::STREAM_STUCK_BYTES`].
#[derive(Debug, Default)]
pub(crate) struct Flow {
    /// Bytes transferred, in both directions.
    bytes_total: AtomicU64,
    /// Whether this stands for a wait for delivery, whose `bytes_total` only marks progress.
    is_delivery: bool,
    /// Whether the client has got a byte.
    is_answered: AtomicBool,
    /// Whether writing to the client is blocked.
    is_outward_blocked: AtomicBool,
    /// Whether bytes from the client wait, because they are not being read.
    is_inward_blocked: AtomicBool,
    /// [`Self::bytes_total`] at the last poll.
    polled_bytes: AtomicU64,
    /// When a poll first saw the current value of [`Self::polled_bytes`]; 0 before the first poll.
    quiet_since_ms: AtomicU64,
}

/// The result of polling a stream, or all streams of a circuit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StreamActivity {
    /// An estimate of the queued bytes.
    queued_bytes: u64,
    /// The queued bytes of streams that have transferred nothing for [`limits::STREAM_STUCK_MS`].
    stuck_bytes: u64,
    /// The time since a byte was last transferred.
    quiet_ms: u64,
}

impl Flow {
    /// Records a write to the client: `written` is the number of bytes, or `None` if pending.
    pub(crate) fn note_outward(&self, written: Option<usize>) {
        self.note(written, &self.is_outward_blocked, written.is_none());
        if written.is_some_and(|bytes| bytes > 0) {
            self.is_answered.store(true, Ordering::Relaxed);
        }
    }

    /// Records a read from the client: `received` is the number of bytes, or `None` if pending.
    ///
    /// A reader that keeps up reads again until a read is pending. So if the last read returned
    /// bytes, the reader has stopped, and this direction counts as blocked.
    pub(crate) fn note_inward(&self, received: Option<usize>) {
        self.note(received, &self.is_inward_blocked, received.is_some_and(|bytes| bytes > 0));
    }

    /// Whether the stream has carried nothing but a short request.
    fn only_waits(&self) -> bool {
        !self.is_answered.load(Ordering::Relaxed)
            && self.payload_bytes() <= limits::WAITING_REQUEST_BYTES_MAX
    }

    fn payload_bytes(&self) -> u64 {
        if self.is_delivery { 0 } else { self.bytes_total.load(Ordering::Relaxed) }
    }

    /// Adds `bytes` to the count, and stores whether this direction is blocked.
    fn note(&self, bytes: Option<usize>, flag: &AtomicBool, is_blocked: bool) {
        if let Some(bytes) = bytes {
            self.bytes_total.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        flag.store(is_blocked, Ordering::Relaxed);
    }

    fn poll(&self, now_ms: u64) -> StreamActivity {
        let bytes_total = self.bytes_total.load(Ordering::Relaxed);
        let since = self.quiet_since_ms.load(Ordering::Relaxed);
        let is_unchanged = since != 0 && self.polled_bytes.load(Ordering::Relaxed) == bytes_total;
        let quiet_ms = if is_unchanged {
            now_ms.saturating_sub(since)
        } else {
            self.polled_bytes.store(bytes_total, Ordering::Relaxed);
            self.quiet_since_ms.store(now_ms, Ordering::Relaxed);
            0
        };
        let flags = [&self.is_outward_blocked, &self.is_inward_blocked];
        let blocked = flags.iter().filter(|flag| flag.load(Ordering::Relaxed)).count() as u64;
        let queued_bytes = blocked * limits::STREAM_STUCK_BYTES;
        let stuck_bytes = if quiet_ms >= limits::STREAM_STUCK_MS { queued_bytes } else { 0 };
        StreamActivity { queued_bytes, stuck_bytes, quiet_ms }
    }
}

/// The state of one client circuit that decides when it is evicted.
#[derive(Debug)]
pub(crate) struct OpenCircuit {
    /// Has a permit for each further stream that the circuit may open.
    stream_permits: Arc<Semaphore>,
    streams_max: usize,
    opened_ms: u64,
    /// When a stream last began or ended; 0 while there was none.
    last_used_ms: AtomicU64,
    /// Set when a stream ends. Cleared when [`Self::wait_for_delivery`] begins to wait for the
    /// acknowledgement of that stream's last cells.
    has_stream_ended: AtomicBool,
    /// Since when the circuit is *delivering*: it waits for the client to acknowledge the last
    /// cells of ended streams. 0 while not delivering.
    ///
    /// A stream that ends during one wait is covered by the next wait. The time is then the start
    /// of the earlier wait, and so precedes the end of that stream.
    delivering_since_ms: AtomicU64,
    /// How long the circuit may be without a stream during a shortage.
    idle_ms_max: u64,
    /// The open streams, and ended streams that are not removed yet.
    flows: Mutex<Vec<Arc<Flow>>>,
    /// The bytes of the streams that were removed from `flows`. Written under its lock.
    ended_bytes: AtomicU64,
    /// Whether the circuit was asked to close.
    is_closing: AtomicBool,
    /// A verdict that the circuit's session has not taken yet, and the time at which it ends.
    preference: Mutex<Option<(CircuitPreference, Instant)>>,
    /// Notified after `is_closing` or `preference` was set.
    requested: Notify,
}

/// A request of another task to the session of a circuit.
pub(crate) enum CircuitRequest {
    Close,
    /// Change the circuit's place on an overloaded link, until this time.
    Prefer(CircuitPreference, Instant),
}

/// How much a client has used its circuit. A listener knows neither bytes nor age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CircuitUsage {
    /// The circuit.
    pub id: CircuitId,
    /// Streams that are open, or wait for a backend.
    pub streams: u64,
    /// The payload of all streams so far, in both directions.
    pub bytes: Option<u64>,
    /// Seconds since the circuit opened.
    pub age_s: Option<u64>,
}

/// The order of eviction: circuits of earlier variants close first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EvictionRank {
    /// A circuit that never had a stream, and is at least [`limits::CIRCUIT_UNUSED_MS`] old: the
    /// oldest first.
    Unused,
    /// A circuit whose streams have ended: the longest idle first.
    Idle,
    /// A younger circuit that never had a stream, and whose client may still begin one: the oldest
    /// first.
    Young,
    /// A circuit with a blocked stream that transfers nothing: the most stuck bytes first.
    Stuck,
    /// A circuit whose streams have transferred nothing for a while: the longest quiet first.
    Quiet,
    /// A circuit whose streams are transferring bytes: the one with the most queued bytes first.
    Moving,
}

impl EvictionRank {
    /// The reason that is counted when a circuit of this rank is closed.
    pub(crate) fn reason(self) -> ClosedFor {
        match self {
            EvictionRank::Unused | EvictionRank::Young => ClosedFor::Unused,
            EvictionRank::Idle => ClosedFor::Idle,
            EvictionRank::Stuck | EvictionRank::Quiet | EvictionRank::Moving => ClosedFor::Bytes,
        }
    }
}

/// A circuit that may be closed to make room.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) rank: EvictionRank,
    /// The sort key within the rank: an idle time or a number of bytes. The largest closes first.
    pub(crate) order: Reverse<u64>,
    /// Whether the circuit has been without a stream for longer than its `idle_ms_max`.
    pub(crate) overdue: bool,
    /// An estimate of the bytes that closing the circuit frees.
    pub(crate) bytes: u64,
    pub(crate) circuit: Arc<OpenCircuit>,
}

impl OpenCircuit {
    fn streams(&self) -> usize {
        self.streams_max.saturating_sub(self.stream_permits.available_permits())
    }

    /// Whether a stream is open, or the last cells of one are on their way to the client.
    pub(crate) fn has_stream(&self) -> bool {
        self.streams() > 0 || self.delivering_since_ms().is_some()
    }

    /// Records that a stream has begun, or is about to release its permit.
    pub(crate) fn note_used(&self, now_ms: u64) {
        self.last_used_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Registers a stream, which counts as open until the returned value is dropped.
    pub(crate) fn open_flow(&self) -> Arc<Flow> {
        self.add_flow(Flow::default())
    }

    fn add_flow(&self, flow: Flow) -> Arc<Flow> {
        let flow = Arc::new(flow);
        let mut flows = self.flows.lock();
        // Remove ended streams only when the vector would otherwise grow.
        if flows.len() == flows.capacity() {
            self.remove_ended(&mut flows);
        }
        flows.push(Arc::clone(&flow));
        flow
    }

    fn remove_ended(&self, flows: &mut Vec<Arc<Flow>>) {
        let ended = flows.extract_if(.., |flow| Arc::strong_count(flow) == 1);
        let bytes = ended.map(|flow| flow.payload_bytes()).sum();
        self.ended_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the bytes of all streams so far, in both directions.
    pub(crate) fn bytes(&self) -> u64 {
        let flows = self.flows.lock();
        let listed: u64 = flows.iter().map(|flow| flow.payload_bytes()).sum();
        listed + self.ended_bytes.load(Ordering::Relaxed)
    }

    /// Call this when a stream has ended. Waits until the client has acknowledged all cells that
    /// the circuit has sent so far; `delivery` returns the circuit's current counts of cells.
    /// Meanwhile the circuit counts as having a stream, because relays drop queued cells when a
    /// circuit closes.
    pub(crate) async fn wait_for_delivery(&self, delivery: impl Fn() -> Delivery) {
        /// Clears `delivering_since_ms`, also if the task is dropped with its core.
        struct Delivering<'a>(&'a AtomicU64);
        impl Drop for Delivering<'_> {
            fn drop(&mut self) {
                self.0.store(0, Ordering::Relaxed);
            }
        }
        self.has_stream_ended.store(true, Ordering::Relaxed);
        // If the task of an earlier stream is still in the loop below, it waits for this stream
        // too.
        if self.delivering_since_ms().is_some() || delivery().unacknowledged_cells == 0 {
            return;
        }
        let _delivering = Delivering(&self.delivering_since_ms);
        // To eviction, the wait looks like a blocked stream. That stream counts as transferring
        // whenever the counts of cells change.
        let flow = self.add_flow(Flow { is_delivery: true, ..Flow::default() });
        let mut wait_began_ms = now_ms();
        while self.has_stream_ended.swap(false, Ordering::Relaxed) {
            self.delivering_since_ms.store(wait_began_ms, Ordering::Relaxed);
            wait_began_ms = now_ms();
            let at_end = delivery();
            let mut current = at_end;
            while !current.has_caught_up_with(at_end)
                && now_ms() < wait_began_ms + limits::DELIVERY_MS_MAX
            {
                flow.note_outward(None);
                time::sleep(Duration::from_millis(limits::DELIVERY_POLL_MS)).await;
                let before = std::mem::replace(&mut current, delivery());
                flow.note_outward(Some(usize::from(before != current)));
            }
        }
        self.note_used(now_ms());
    }

    fn delivering_since_ms(&self) -> Option<u64> {
        Some(self.delivering_since_ms.load(Ordering::Relaxed)).filter(|since| *since != 0)
    }

    fn poll(&self, now_ms: u64) -> StreamActivity {
        let mut total = StreamActivity { queued_bytes: 0, stuck_bytes: 0, quiet_ms: u64::MAX };
        let mut flows = self.flows.lock();
        self.remove_ended(&mut flows);
        for flow in flows.iter() {
            let activity = flow.poll(now_ms);
            total.queued_bytes += activity.queued_bytes;
            total.stuck_bytes += activity.stuck_bytes;
            total.quiet_ms = total.quiet_ms.min(activity.quiet_ms);
        }
        total
    }

    /// Returns the circuit as a candidate for eviction; `None` if it may not close now.
    /// `circuit_bytes` is the memory of a circuit without a stream.
    fn into_candidate(
        self: Arc<Self>,
        now_ms: u64,
        shortage: Shortage,
        circuit_bytes: u64,
    ) -> Option<Candidate> {
        if self.is_closing.load(Ordering::Relaxed) {
            return None;
        }
        let is_scarce = shortage >= Shortage::Scarce;
        let was_used = self.last_used_ms.load(Ordering::Relaxed) != 0;
        if self.has_stream() {
            let StreamActivity { queued_bytes, stuck_bytes, quiet_ms } = self.poll(now_ms);
            // A stream that still waits for a backend has no `Flow`, so the poll misses it. The
            // beginning or end of any stream therefore counts as activity too.
            let quiet_ms = quiet_ms.min(self.idle_ms(now_ms));
            let (rank, order) = if is_scarce && stuck_bytes > 0 {
                (EvictionRank::Stuck, stuck_bytes)
            } else if is_scarce && quiet_ms >= self.idle_ms_max {
                // A stream that transfers nothing must not keep a circuit open for ever.
                (EvictionRank::Quiet, quiet_ms)
            } else if shortage < Shortage::Full {
                return None;
            } else if quiet_ms >= limits::STREAM_STUCK_MS {
                (EvictionRank::Quiet, quiet_ms)
            } else {
                (EvictionRank::Moving, queued_bytes)
            };
            let order = Reverse(order);
            let bytes = circuit_bytes + queued_bytes;
            return Some(Candidate { rank, order, overdue: false, bytes, circuit: self });
        }
        let idle_ms = self.idle_ms(now_ms);
        // How long a circuit is kept after its last stream has ended.
        let spared_ms = match shortage {
            Shortage::Short => self.idle_ms_max,
            Shortage::Scarce => limits::CIRCUIT_ENDED_MS,
            Shortage::Full => 0,
        };
        let rank = if was_used && idle_ms >= spared_ms {
            EvictionRank::Idle
        } else if !was_used && idle_ms >= limits::CIRCUIT_UNUSED_MS {
            EvictionRank::Unused
        } else if !was_used && is_scarce && idle_ms >= limits::CIRCUIT_UNUSED_MS_MIN {
            EvictionRank::Young
        } else {
            return None;
        };
        let overdue = idle_ms >= self.idle_ms_max;
        Some(Candidate {
            rank,
            order: Reverse(idle_ms),
            overdue,
            bytes: circuit_bytes,
            circuit: self,
        })
    }

    fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.last_used_ms.load(Ordering::Relaxed).max(self.opened_ms))
    }

    /// Asks the circuit to close. Returns `false` if it was already asked.
    pub(crate) fn request_close(&self) -> bool {
        let is_new = !self.is_closing.swap(true, Ordering::Relaxed);
        self.requested.notify_one();
        is_new
    }

    pub(crate) async fn next_request(&self) -> CircuitRequest {
        loop {
            self.requested.notified().await;
            if self.is_closing.load(Ordering::Relaxed) {
                return CircuitRequest::Close;
            }
            if let Some((preference, until)) = self.preference.lock().take() {
                return CircuitRequest::Prefer(preference, until);
            }
        }
    }
}

/// The list of the client circuits of one core.
#[derive(Debug, Default)]
pub(crate) struct OpenCircuits {
    /// The circuits by serial number.
    by_serial: Mutex<BTreeMap<u32, Arc<OpenCircuit>>>,
    /// Whether [`Self::end`] was called. A circuit that opens afterwards is closed at once.
    has_ended: AtomicBool,
    /// Whether the circuits run on RustBalance's own (*native*) circuit engine, and not on arti's.
    are_native: AtomicBool,
    /// The core's share of the memory budget, in bytes.
    memory_share: AtomicU64,
    /// Each stream of these circuits holds a clone, so the reference count gives the number of
    /// streams.
    streams: StreamCount,
}

/// Counts as one stream of a core until it is dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct StreamCount(Arc<()>);

/// A circuit's entry in the list. Dropping the entry removes the circuit from the list.
pub(crate) struct ListedCircuit<'a> {
    list: &'a OpenCircuits,
    serial: u32,
    pub(crate) circuit: Arc<OpenCircuit>,
}

impl Drop for ListedCircuit<'_> {
    fn drop(&mut self) {
        self.list.by_serial.lock().remove(&self.serial);
    }
}

impl OpenCircuits {
    /// Asks a circuit to close, unless it has several streams or still delivers the cells of an
    /// ended stream.
    pub(crate) fn close_if_last_stream(&self, serial: u32) {
        let is_unused = |circuit: &&Arc<OpenCircuit>| {
            circuit.streams() <= 1 && circuit.delivering_since_ms().is_none()
        };
        if let Some(circuit) = self.by_serial.lock().get(&serial).filter(is_unused) {
            circuit.request_close();
        }
    }

    /// Asks a circuit to close, unless one of its streams has got an answer or carries an upload.
    pub(crate) fn close_if_only_waiting(&self, serial: u32) {
        let Some(circuit) = self.by_serial.lock().get(&serial).cloned() else { return };
        let mut flows = circuit.flows.lock();
        circuit.remove_ended(&mut flows);
        if circuit.delivering_since_ms().is_none() && flows.iter().all(|flow| flow.only_waits()) {
            circuit.request_close();
        }
    }

    /// Passes a verdict to the session of a circuit, if that is open.
    pub(crate) fn set_preference(
        &self,
        serial: u32,
        preference: CircuitPreference,
        until: Instant,
    ) {
        if let Some(circuit) = self.by_serial.lock().get(&serial) {
            *circuit.preference.lock() = Some((preference, until));
            circuit.requested.notify_one();
        }
    }

    pub(crate) fn set_native(&self) {
        self.are_native.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_memory_share(&self, bytes: u64) {
        self.memory_share.store(bytes, Ordering::Relaxed);
    }

    /// Returns how many circuits the core may have: as many as fit into its share of the memory,
    /// and no fewer than [`limits::RENDEZVOUS_OPEN_MAX`].
    pub(crate) fn circuits_max(&self) -> u64 {
        let in_budget = self.memory_share.load(Ordering::Relaxed) / limits::USED_CIRCUIT_BYTES;
        let in_budget = if self.are_native() { in_budget } else { 0 };
        in_budget.clamp(limits::RENDEZVOUS_OPEN_MAX, limits::NATIVE_CIRCUITS_MAX)
    }

    /// Whether the circuits run on the native engine.
    pub(crate) fn are_native(&self) -> bool {
        self.are_native.load(Ordering::Relaxed)
    }

    /// Returns the memory that one circuit takes without a stream.
    pub(crate) fn circuit_bytes(&self) -> u64 {
        if self.are_native() { limits::NATIVE_CIRCUIT_BYTES } else { limits::CIRCUIT_BYTES }
    }

    /// Adds a circuit that opened at `opened_ms`. `stream_permits` has `streams_max` permits, of
    /// which each open stream holds one.
    pub(crate) fn enter(
        &self,
        serial: u32,
        stream_permits: Arc<Semaphore>,
        streams_max: usize,
        opened_ms: u64,
    ) -> ListedCircuit<'_> {
        let bounds = limits::CIRCUIT_IDLE_MS_MIN..=limits::CIRCUIT_IDLE_MS_MAX;
        let circuit = Arc::new(OpenCircuit {
            stream_permits,
            streams_max,
            opened_ms,
            last_used_ms: AtomicU64::new(0),
            has_stream_ended: AtomicBool::new(false),
            delivering_since_ms: AtomicU64::new(0),
            idle_ms_max: rand::rng().random_range(bounds),
            flows: Mutex::default(),
            ended_bytes: AtomicU64::new(0),
            is_closing: AtomicBool::new(false),
            preference: Mutex::default(),
            requested: Notify::new(),
        });
        self.by_serial.lock().insert(serial, Arc::clone(&circuit));
        // Check the flag after the insertion: `end` sets it before it closes the listed circuits,
        // so either `end` or this check closes the new circuit.
        if self.has_ended.load(Ordering::SeqCst) {
            circuit.request_close();
        }
        ListedCircuit { list: self, serial, circuit }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_serial.lock().len()
    }

    /// Counts a stream until the returned value is dropped.
    pub(crate) fn count_stream(&self) -> StreamCount {
        self.streams.clone()
    }

    /// Returns the number of streams of all circuits, including streams that wait for a backend.
    pub(crate) fn streams(&self) -> usize {
        Arc::strong_count(&self.streams.0) - 1
    }

    /// Whether a circuit has waited for at least `ago` for the client to acknowledge the last cells
    /// of an ended stream.
    pub(crate) fn is_delivering(&self, ago: Duration) -> bool {
        let ended_ms = now_ms().saturating_sub(ago.as_millis() as u64);
        let circuits = self.by_serial.lock();
        circuits
            .values()
            .filter_map(|circuit| circuit.delivering_since_ms())
            .any(|since| since <= ended_ms)
    }

    /// Returns the use of each circuit. `instance` is the number of the core's instance.
    pub(crate) fn usage(&self, instance: u16) -> impl Iterator<Item = CircuitUsage> + use<> {
        let circuits = self.by_serial.lock().clone();
        let now_ms = now_ms();
        circuits.into_iter().map(move |(serial, circuit)| CircuitUsage {
            id: CircuitId { instance, serial },
            streams: circuit.streams() as u64,
            bytes: Some(circuit.bytes()),
            age_s: Some(now_ms.saturating_sub(circuit.opened_ms) / 1000),
        })
    }

    pub(crate) fn has(&self, serial: u32) -> bool {
        self.by_serial.lock().contains_key(&serial)
    }

    /// Close the circuit with this serial; `false` when there is none.
    pub(crate) fn close(&self, serial: u32) -> bool {
        let circuit = self.by_serial.lock().get(&serial).cloned();
        circuit.map(|circuit| circuit.request_close()).is_some()
    }

    pub(crate) fn close_all(&self) {
        for circuit in self.by_serial.lock().values() {
            circuit.request_close();
        }
    }

    /// Closes all circuits; circuits that are still being built close as soon as they open.
    pub(crate) fn end(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
        self.close_all();
    }

    /// Returns the circuits that may be closed at this level of `shortage`, unsorted.
    pub(crate) fn candidates(&self, now_ms: u64, shortage: Shortage) -> Vec<Candidate> {
        let circuits: Vec<_> = self.by_serial.lock().values().cloned().collect();
        let bytes = self.circuit_bytes();
        circuits
            .into_iter()
            .filter_map(|circuit| circuit.into_candidate(now_ms, shortage, bytes))
            .collect()
    }
}

#[cfg(test)]
mod tests;
