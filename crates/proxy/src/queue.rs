//! The queue in which a port's streams wait while all its backends are at their connection limit. A
//! *slot* is the right to one connection to a backend.
//!
//! ```text
//!   enter --> InLine --a slot may be free--> Woken --gets a slot--> leaves the queue
//!              |  ^                            |
//!              |  '-------gets no slot---------'
//!              '--evicted from the full queue--> Refused
//! ```
//!
//! The queue is fair between *parties*. A [`Party`] is one circuit, or all clients of a listener
//! that gets no circuit IDs. Each party has its own *line* of streams, and free slots go to the
//! parties in turn. So a circuit with a thousand waiting streams delays the only stream of another
//! circuit by one slot.
//!
//! Each [`Verdict`] has a lane. Each lane has its own lines and turns. Greedy circuits wait apart,
//! because the last slots of a backend are not for them, and they must not hold up the streams that
//! may take those.
//!
//! When the queue is full, a new stream evicts the newest stream of the longest line, if that line
//! is at least two streams longer than the line of the new stream's party. Otherwise the new stream
//! is refused.
//!
//! A woken stream that finds every backend still full keeps the next turn. New streams queue behind
//! the waiting ones even if a slot is free.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering, fence};
use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::stream::Party;
use rustbalance_types::sync::Mutex;
use tokio::sync::Notify;

use crate::limits;
use crate::status::Verdict;

/// The number of lanes: two for each [`Verdict`].
const LANES: usize = 6;

/// The streams that compete for the same slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueLane {
    pub(crate) verdict: Verdict,
    /// Whether the stream's circuit holds [`limits::GREEDY_SLOTS_MIN`] slots or more.
    pub(crate) is_greedy: bool,
}

impl QueueLane {
    fn index(self) -> usize {
        2 * self.verdict as usize + usize::from(self.is_greedy)
    }
}

/// The queue of one port.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    lanes: Mutex<[LaneQueue; LANES]>,
    /// The number of queued streams in each lane, including the woken ones.
    waiting: [AtomicU32; LANES],
    /// The number of streams that timed out, were evicted, or found the queue full.
    refused_total: AtomicU64,
}

/// The streams that wait for the backends of one lane.
#[derive(Debug, Default)]
struct LaneQueue {
    /// The line of each party that has one.
    lines: HashMap<Party, PartyLine>,
    /// The parties by their turn; the party with the lowest key is woken next.
    turns: BTreeMap<i64, Party>,
    /// The parties, sorted by the length of their lines.
    lengths: BTreeSet<(usize, Party)>,
    /// The ticket number for the next new stream.
    next_number: u64,
    /// The number of streams that were woken and have no slot yet.
    woken: u32,
    /// When a stream was last woken.
    woken_at: Option<Instant>,
    /// Whether a slot may have become free while all queued streams were woken already. The next
    /// woken stream that gets no slot then tries once more, instead of returning to its line.
    has_missed_wake: bool,
    /// The party whose woken stream last left the queue. If that party has the last turn when the
    /// next new party arrives, the new party goes ahead of it.
    last_served: Option<Party>,
}

/// The line of one party; never empty.
#[derive(Debug, Default)]
struct PartyLine {
    /// The party's key in [`LaneQueue::turns`].
    turn: i64,
    /// The streams that are not woken, by ticket number.
    streams: BTreeMap<u64, Arc<QueueTicket>>,
}

/// The state of a stream that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitState {
    /// The stream waits in its party's line.
    InLine,
    /// The stream may try to get a slot.
    Woken,
    /// The stream was evicted to make room for another.
    Refused,
}

/// The state that a waiting stream shares with the queue.
#[derive(Debug)]
struct QueueTicket {
    /// Rises in the order in which streams enter the lane.
    number: u64,
    /// The stream's state; written under the queue's lock.
    state: Mutex<WaitState>,
    /// Notified when the state changes.
    changed: Notify,
}

impl QueueTicket {
    /// Sets the state, and notifies the stream.
    fn set_state(&self, state: WaitState) {
        *self.state.lock() = state;
        self.changed.notify_one();
    }
}

impl LaneQueue {
    /// Puts a stream into its party's line. With `to_front`, the party gets the next turn.
    /// Otherwise a party that has a turn keeps it, and a new party goes to the back, but ahead of
    /// the party that was served last.
    fn put(&mut self, party: Party, ticket: Arc<QueueTicket>, to_front: bool) {
        *ticket.state.lock() = WaitState::InLine;
        let first = self.turns.first_key_value().map_or(0, |(turn, _)| turn - 1);
        let last = self.turns.last_key_value().map_or(0, |(turn, _)| turn + 1);
        let line = self.lines.entry(party).or_default();
        let length = line.streams.len();
        line.streams.insert(ticket.number, ticket);
        self.lengths.remove(&(length, party));
        self.lengths.insert((length + 1, party));
        if length > 0 && !to_front {
            return;
        }
        if length > 0 {
            self.turns.remove(&line.turn);
        }
        line.turn = if to_front { first } else { last };
        self.turns.insert(line.turn, party);
        if !to_front && let Some(before) = self.last_served.take() {
            self.swap_last(before, party);
        }
    }

    /// Swaps the turns of two parties, if `last` has the last turn and `before` the one before it.
    fn swap_last(&mut self, before: Party, last: Party) {
        let mut from_back = self.turns.iter().rev().map(|(turn, party)| (*turn, *party));
        let Some((later_turn, later_party)) = from_back.next() else { return };
        let Some((earlier_turn, earlier_party)) = from_back.next() else { return };
        if (earlier_party, later_party) == (before, last) {
            for (turn, party) in [(earlier_turn, last), (later_turn, before)] {
                self.turns.insert(turn, party);
                self.lines.entry(party).or_default().turn = turn;
            }
        }
    }

    /// Takes a stream out of its party's line.
    fn take(&mut self, party: Party, position: LinePosition) -> Option<Arc<QueueTicket>> {
        let line = self.lines.get_mut(&party)?;
        let old_length = line.streams.len();
        let ticket = match position {
            LinePosition::Oldest => line.streams.pop_first().map(|(_, ticket)| ticket),
            LinePosition::Newest => line.streams.pop_last().map(|(_, ticket)| ticket),
            LinePosition::Number(number) => line.streams.remove(&number),
        }?;
        self.lengths.remove(&(old_length, party));
        if line.streams.is_empty() {
            self.turns.remove(&line.turn);
            self.lines.remove(&party);
        } else {
            self.lengths.insert((old_length - 1, party));
        }
        Some(ticket)
    }

    /// Wakes the first stream of the party whose turn it is, because a slot may be free. That party
    /// then moves to the back.
    fn wake_next(&mut self) {
        let Some((turn, party)) = self.turns.pop_first() else {
            // No stream is in line. If a woken stream is trying now, make it try once more.
            self.has_missed_wake = self.woken > 0;
            return;
        };
        let last = self.turns.last_key_value().map_or(turn, |(last, _)| last + 1);
        self.turns.insert(last, party);
        self.lines.entry(party).or_default().turn = last;
        if let Some(ticket) = self.take(party, LinePosition::Oldest) {
            self.woken += 1;
            self.woken_at = Some(clock::now());
            ticket.set_state(WaitState::Woken);
        }
    }

    fn line_length(&self, party: Party) -> usize {
        self.lines.get(&party).map_or(0, |line| line.streams.len())
    }
}

/// Selects a stream in a line.
#[derive(Clone, Copy, Debug)]
enum LinePosition {
    /// The stream that has waited longest.
    Oldest,
    Newest,
    /// The stream with this ticket number.
    Number(u64),
}

impl Queue {
    /// Reports that a slot has become free: wakes the next stream of each lane.
    pub(crate) fn note_free(&self) {
        // Pairs with the fence in `enter`. If a new stream is not counted in `waiting` yet, it will
        // see the free slot when it tries after entering.
        fence(Ordering::SeqCst);
        for (lane, waiting) in self.waiting.iter().enumerate() {
            if waiting.load(Ordering::Relaxed) > 0 {
                self.lanes.lock()[lane].wake_next();
            }
        }
    }

    pub(crate) fn waiting(&self) -> u32 {
        self.waiting.iter().map(|waiting| waiting.load(Ordering::Relaxed)).sum()
    }

    /// Whether streams wait in this lane. A new stream must then leave any free slot to them.
    pub(crate) fn has_waiting_streams(&self, lane: QueueLane) -> bool {
        self.waiting[lane.index()].load(Ordering::Relaxed) > 0
    }

    /// The number of streams that timed out, were evicted, or found the queue full.
    pub(crate) fn refused_total(&self) -> u64 {
        self.refused_total.load(Ordering::Relaxed)
    }

    /// Queues a stream for at most `timeout`. If `length_max` streams are queued already, evicts
    /// the newest stream of the longest line, provided that line is at least two streams longer
    /// than this party's. Otherwise refuses the new stream, and returns `None`.
    pub(crate) fn enter(
        self: &Arc<Queue>,
        party: Party,
        lane: QueueLane,
        length_max: u32,
        timeout: Duration,
    ) -> Option<QueueEntry> {
        let mut lanes = self.lanes.lock();
        let own_lane = lane.index();
        if self.waiting() >= length_max {
            // Either the new stream or an evicted stream is refused.
            self.refused_total.fetch_add(1, Ordering::Relaxed);
            let longest_of_each_lane =
                (0..LANES).filter_map(|lane| Some((*lanes[lane].lengths.last()?, lane)));
            let ((longest_length, longest_party), lane) = longest_of_each_lane.max()?;
            if length_max == 0 || longest_length < lanes[own_lane].line_length(party) + 2 {
                return None;
            }
            let ticket = lanes[lane].take(longest_party, LinePosition::Newest)?;
            self.waiting[lane].fetch_sub(1, Ordering::Relaxed);
            ticket.set_state(WaitState::Refused);
        }
        let is_alone = self.waiting[own_lane].fetch_add(1, Ordering::Relaxed) == 0;
        let number = lanes[own_lane].next_number;
        lanes[own_lane].next_number += 1;
        let ticket =
            QueueTicket { number, state: Mutex::new(WaitState::Woken), changed: Notify::new() };
        let ticket = Arc::new(ticket);
        if is_alone {
            // The lane's only stream starts as woken and tries once more. A slot may have become
            // free since its last attempt, when there was no stream to wake.
            lanes[own_lane].woken += 1;
        } else {
            lanes[own_lane].put(party, Arc::clone(&ticket), false);
        }
        drop(lanes);
        fence(Ordering::SeqCst);
        let deadline = clock::now() + timeout;
        let queue = Arc::clone(self);
        Some(QueueEntry { queue, party, lane: own_lane, ticket, deadline, was_woken: false })
    }
}

/// A stream's entry in the queue; dropping it removes the stream from the queue.
pub(crate) struct QueueEntry {
    queue: Arc<Queue>,
    party: Party,
    /// The index of the lane in which the stream waits.
    lane: usize,
    ticket: Arc<QueueTicket>,
    /// When the stream is refused if it still has no slot.
    deadline: Instant,
    /// Whether the last call of [`QueueEntry::wait`] returned `true`. A further call then means
    /// that the stream has tried to get a slot, and got none.
    was_woken: bool,
}

impl QueueEntry {
    /// Whether the stream waits in this lane.
    pub(crate) fn is_in_lane(&self, lane: QueueLane) -> bool {
        self.lane == lane.index()
    }

    /// Waits until a slot may be free. Returns `false` if the stream has timed out or was evicted.
    ///
    /// A stream that gets no slot calls this again. Its party then gets the next turn, unless
    /// `yields_turn` says that another party may succeed where this stream has failed.
    pub(crate) async fn wait(&mut self, yields_turn: bool) -> bool {
        if std::mem::take(&mut self.was_woken) {
            self.requeue(yields_turn);
        }
        loop {
            match *self.ticket.state.lock() {
                WaitState::Woken => {
                    self.was_woken = true;
                    return true;
                }
                WaitState::Refused => return false,
                WaitState::InLine => {}
            }
            let time_left = self.deadline.saturating_duration_since(clock::now());
            if time_left.is_zero() {
                self.queue.refused_total.fetch_add(1, Ordering::Relaxed);
                return false;
            }
            let interval = Duration::from_millis(limits::BACKEND_QUEUE_POLL_MS);
            let notified =
                runtime::timeout(time_left.min(interval), self.ticket.changed.notified()).await;
            if notified.is_err() {
                // Nothing wakes a stream when a backend recovers. So after each interval, wake the
                // next stream if none is woken. Do so too if the last wake is an interval ago,
                // because the woken stream's core may hang.
                let lane = &mut self.queue.lanes.lock()[self.lane];
                if lane.woken == 0 || lane.woken_at.is_none_or(|at| clock::since(at) >= interval) {
                    lane.wake_next();
                }
            }
        }
    }

    /// Returns the woken stream to its line. If a slot may have become free meanwhile, the stream
    /// stays woken instead.
    fn requeue(&self, yields_turn: bool) {
        let lane = &mut self.queue.lanes.lock()[self.lane];
        if !std::mem::take(&mut lane.has_missed_wake) {
            lane.woken -= 1;
            lane.put(self.party, Arc::clone(&self.ticket), !yields_turn);
        }
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        let mut lanes = self.queue.lanes.lock();
        let lane = &mut lanes[self.lane];
        let state = *self.ticket.state.lock();
        match state {
            // `enter` has already removed the evicted stream, and adjusted the count.
            WaitState::Refused => return,
            WaitState::InLine => {
                drop(lane.take(self.party, LinePosition::Number(self.ticket.number)));
            }
            WaitState::Woken => {
                lane.woken -= 1;
                lane.last_served = Some(self.party);
                // Another slot may be free, or this stream may have left without taking its slot.
                lane.wake_next();
            }
        }
        self.queue.waiting[self.lane].fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
