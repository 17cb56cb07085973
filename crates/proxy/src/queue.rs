//! Streams that wait because every backend of their port has as many connections as it may.
//!
//! ```text
//!   enter --> [circuit 1: s s s s s]     --called in turn, one circuit after another--> tries
//!             [circuit 2: s]                                                           |    |
//!                 ^  '-- the queue is full: the newest of the longest line goes        |  served
//!                 '------------------------- found no place --------------------------'
//! ```
//!
//! Each circuit has a line of its own, and free places go to the circuits in turn: a circuit with a
//! thousand waiting streams delays the only stream of another circuit by one place. When the queue
//! is full and the longest line is two streams longer than a newcomer's, the newest stream of the
//! longest line is refused for the newcomer. All clients of a listener that names no circuits are
//! one [`Party`].
//!
//! A stream that is called tries to get a place and keeps its turn until it has one. Streams that
//! come later get in line behind it, even if they find a place free: the place is for the ones
//! before.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_types::stream::Party;
use tokio::sync::Notify;

use crate::limits;
use crate::status::Verdict;

/// Verdicts whose streams have backends of their own.
const LANES: usize = 3;

/// The queue of one port.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    lanes: Mutex<[LaneQueue; LANES]>,
    /// Streams that wait, in each lane.
    waiting: [AtomicU32; LANES],
    /// Streams that waited in vain, or found the queue full.
    refused_total: AtomicU64,
}

/// The streams that wait for the backends of one lane.
#[derive(Debug, Default)]
struct LaneQueue {
    lines: HashMap<Party, CircuitQueue>,
    /// The circuits, in the order in which they are called.
    turns: BTreeMap<i64, Party>,
    /// The same by the length of their lines.
    lengths: BTreeSet<(usize, Party)>,
    /// The number of the next stream that comes.
    next: u64,
    /// Streams that were called and have found no place yet.
    called: u32,
    called_at: Option<Instant>,
    /// Whether a place may have become free for which no stream was called.
    missed: bool,
    /// The circuit that was served last: the next circuit that comes is called before it.
    just_served: Option<Party>,
}

/// Streams of one circuit that were not called, by their numbers; never empty.
#[derive(Debug, Default)]
struct CircuitQueue {
    /// When it is called.
    turn: i64,
    streams: BTreeMap<u64, Arc<QueueTicket>>,
}

/// The state of a stream that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitState {
    InLine,
    /// It may try to get a place.
    Called,
    /// Refused to make room for another stream.
    Refused,
}

#[derive(Debug)]
struct QueueTicket {
    number: u64,
    /// Its state; written under the queue's lock.
    state: Mutex<WaitState>,
    /// Notified when the state changes.
    changed: Notify,
}

impl QueueTicket {
    fn state(&self) -> MutexGuard<'_, WaitState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Set its state, and wake the stream.
    fn set(&self, state: WaitState) {
        *self.state() = state;
        self.changed.notify_one();
    }
}

impl LaneQueue {
    /// Put a stream into its circuit's line. With `next` the circuit is called next; otherwise,
    /// unless it has a turn already, it is called last, but before the one that was served last.
    fn put(&mut self, party: Party, ticket: Arc<QueueTicket>, next: bool) {
        *ticket.state() = WaitState::InLine;
        let first = self.turns.first_key_value().map_or(0, |(turn, _)| turn - 1);
        let last = self.turns.last_key_value().map_or(0, |(turn, _)| turn + 1);
        let line = self.lines.entry(party).or_default();
        let length = line.streams.len();
        line.streams.insert(ticket.number, ticket);
        self.lengths.remove(&(length, party));
        self.lengths.insert((length + 1, party));
        if length > 0 && !next {
            return;
        }
        if length > 0 {
            self.turns.remove(&line.turn);
        }
        line.turn = if next { first } else { last };
        self.turns.insert(line.turn, party);
        if !next && let Some(before) = self.just_served.take() {
            self.swap_last(before, party);
        }
    }

    /// Swap the turns of these two circuits, if they are the last two.
    fn swap_last(&mut self, before: Party, last: Party) {
        let mut ends = self.turns.iter().rev().map(|(turn, party)| (*turn, *party));
        let (Some((second, one)), Some((first, other))) = (ends.next(), ends.next()) else {
            return;
        };
        if (other, one) == (before, last) {
            for (turn, party) in [(first, last), (second, before)] {
                self.turns.insert(turn, party);
                self.lines.entry(party).or_default().turn = turn;
            }
        }
    }

    /// Take a stream out of its circuit's line.
    fn take(&mut self, party: Party, which: Which) -> Option<Arc<QueueTicket>> {
        let line = self.lines.get_mut(&party)?;
        let before = line.streams.len();
        let ticket = match which {
            Which::First => line.streams.pop_first().map(|(_, ticket)| ticket),
            Which::Newest => line.streams.pop_last().map(|(_, ticket)| ticket),
            Which::Number(number) => line.streams.remove(&number),
        }?;
        self.lengths.remove(&(before, party));
        match before - 1 {
            0 => {
                self.turns.remove(&line.turn);
                self.lines.remove(&party);
            }
            length => drop(self.lengths.insert((length, party))),
        }
        Some(ticket)
    }

    /// There may be a place: call the first stream of the circuit whose turn it is. That circuit's
    /// next turn is the last.
    fn call(&mut self) {
        let Some((turn, party)) = self.turns.pop_first() else {
            // A stream that is trying to get a place now tries once more before it gets in line.
            self.missed = self.called > 0;
            return;
        };
        let last = self.turns.last_key_value().map_or(turn, |(last, _)| last + 1);
        self.turns.insert(last, party);
        self.lines.entry(party).or_default().turn = last;
        if let Some(ticket) = self.take(party, Which::First) {
            (self.called, self.called_at) = (self.called + 1, Some(Instant::now()));
            ticket.set(WaitState::Called);
        }
    }

    fn length(&self, party: Party) -> usize {
        self.lines.get(&party).map_or(0, |line| line.streams.len())
    }
}

/// Which stream of a line.
#[derive(Clone, Copy, Debug)]
enum Which {
    /// The one that has waited longest.
    First,
    Newest,
    Number(u64),
}

impl Queue {
    fn lanes(&self) -> MutexGuard<'_, [LaneQueue; LANES]> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tell the next stream that a place is free.
    pub(crate) fn note_free(&self) {
        // A stream that is not seen here tries to get a place after it has got in line.
        fence(Ordering::SeqCst);
        for (lane, waiting) in self.waiting.iter().enumerate() {
            if waiting.load(Ordering::Relaxed) > 0 {
                self.lanes()[lane].call();
            }
        }
    }

    pub(crate) fn waiting(&self) -> u32 {
        self.waiting.iter().map(|waiting| waiting.load(Ordering::Relaxed)).sum()
    }

    /// Whether other streams wait for the same backends: a free place is theirs.
    pub(crate) fn is_for_others(&self, lane: Verdict) -> bool {
        self.waiting[lane as usize].load(Ordering::Relaxed) > 0
    }

    /// Streams that waited in vain, or found the queue full.
    pub(crate) fn refused_total(&self) -> u64 {
        self.refused_total.load(Ordering::Relaxed)
    }

    /// Get in line, for `timeout` at most. When `length_max` streams are in the queue, the newest
    /// of the longest line is refused, if that line has at least two more than this circuit's; else
    /// this stream is, with `None`.
    pub(crate) fn enter(
        self: &Arc<Queue>,
        party: Party,
        lane: Verdict,
        length_max: u32,
        timeout: Duration,
    ) -> Option<Waiting> {
        let mut lanes = self.lanes();
        let at = lane as usize;
        if self.waiting() >= length_max {
            let longest = (0..LANES).filter_map(|lane| Some((*lanes[lane].lengths.last()?, lane)));
            let longest = longest
                .max()
                .filter(|((length, _), _)| length_max > 0 && *length > lanes[at].length(party) + 1);
            self.refused_total.fetch_add(1, Ordering::Relaxed);
            let ((_, other), lane) = longest?;
            let ticket = lanes[lane].take(other, Which::Newest)?;
            self.waiting[lane].fetch_sub(1, Ordering::Relaxed);
            ticket.set(WaitState::Refused);
        }
        let alone = self.waiting[at].fetch_add(1, Ordering::Relaxed) == 0;
        let number = lanes[at].next;
        lanes[at].next += 1;
        let ticket =
            QueueTicket { number, state: Mutex::new(WaitState::Called), changed: Notify::new() };
        let ticket = Arc::new(ticket);
        match alone {
            // It tries once more: no stream was told of a place that has become free meanwhile.
            true => lanes[at].called += 1,
            false => lanes[at].put(party, Arc::clone(&ticket), false),
        }
        drop(lanes);
        fence(Ordering::SeqCst);
        let until = Instant::now() + timeout;
        Some(Waiting { queue: Arc::clone(self), party, lane: at, ticket, until, told: false })
    }
}

/// A stream that waits, until this is dropped.
pub(crate) struct Waiting {
    queue: Arc<Queue>,
    party: Party,
    /// The lane of the backends that it waits for.
    lane: usize,
    ticket: Arc<QueueTicket>,
    /// When it is refused, if it has found no place.
    until: Instant,
    /// Whether it has seen that it was called.
    told: bool,
}

impl Waiting {
    /// Whether it waits for the backends of this lane.
    pub(crate) fn is_in(&self, lane: Verdict) -> bool {
        self.lane == lane as usize
    }

    /// Wait until there may be a place; `false` when the time is over, or when the stream was
    /// refused for another. A stream that calls this again has found no place since it was called;
    /// if it has `tried` some of the backends, other circuits get the next place.
    pub(crate) async fn wait(&mut self, tried: bool) -> bool {
        if std::mem::take(&mut self.told) {
            self.go_back(tried);
        }
        loop {
            match *self.ticket.state() {
                WaitState::Called => {
                    self.told = true;
                    return true;
                }
                WaitState::Refused => return false,
                WaitState::InLine => {}
            }
            let left = self.until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                self.queue.refused_total.fetch_add(1, Ordering::Relaxed);
                return false;
            }
            let interval = Duration::from_millis(limits::BACKEND_QUEUE_POLL_MS);
            let told = runtime::timeout(left.min(interval), self.ticket.changed.notified()).await;
            if told.is_err() {
                // No stream is told of a backend that has come back; and the stream that was called
                // may be on a core that hangs.
                let lane = &mut self.queue.lanes()[self.lane];
                if lane.called == 0 || lane.called_at.is_none_or(|at| at.elapsed() >= interval) {
                    lane.call();
                }
            }
        }
    }

    /// Get in line again, unless there may be a place after all.
    fn go_back(&self, tried: bool) {
        let lane = &mut self.queue.lanes()[self.lane];
        if !std::mem::take(&mut lane.missed) {
            lane.called -= 1;
            lane.put(self.party, Arc::clone(&self.ticket), !tried);
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut lanes = self.queue.lanes();
        let lane = &mut lanes[self.lane];
        let state = *self.ticket.state();
        match state {
            // The stream that took its place in the queue is counted in its stead.
            WaitState::Refused => return,
            WaitState::InLine => drop(lane.take(self.party, Which::Number(self.ticket.number))),
            WaitState::Called => {
                (lane.called, lane.just_served) = (lane.called - 1, Some(self.party));
                // There may be one more place, or this one was not taken.
                lane.call();
            }
        }
        self.queue.waiting[self.lane].fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
