//! The timers of a core: a hierarchical timing wheel (Varghese and Lauck, 1987).
//!
//! ```text
//!   level 0: 64 slots of 1 ms | level 1: 64 of 64 ms | ... | level 5: 64 of 12 days
//!            '--- a slot whose time has come is spread over the level below ---'
//! ```
//!
//! Setting and cancelling a timer takes a fixed number of steps, however many timers there are;
//! most are cancelled. The kernel is told one timeout at a time: the wait for completions ends with
//! the next slot that holds a timer.
//!
//! A [`Timer`] may be polled on another core than the one that set it, as those of links are when
//! their reactor moves: it is then set on that core, and the old core is told to drop its entry.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use crossbeam_queue::SegQueue;
use slab::Slab;

use crate::time;

const LEVELS: usize = 6;

const NONE: usize = usize::MAX;

#[derive(Debug)]
struct TimerEntry {
    /// Distinguishes the timer from an earlier one at the same index.
    serial: u64,
    /// When it is due, in milliseconds of the wheel.
    due: u64,
    waker: Waker,
    /// Which slot it is in: level and number.
    slot: (usize, usize),
    previous: usize,
    next: usize,
}

#[derive(Debug)]
struct WheelLevel {
    /// A bit for each slot that holds timers.
    used: u64,
    /// The first timer of each slot.
    first: [usize; 64],
}

/// The timers that are set, in a linked list for each slot.
#[derive(Debug)]
struct Wheel {
    /// Millisecond 0.
    epoch: Instant,
    /// All timers that were due until this millisecond have been woken.
    now: u64,
    /// The levels, finest first.
    levels: [WheelLevel; LEVELS],
    entries: Slab<TimerEntry>,
    serial: u64,
}

impl Wheel {
    fn new(epoch: Instant) -> Wheel {
        let levels = std::array::from_fn(|_| WheelLevel { used: 0, first: [NONE; 64] });
        Wheel { epoch, now: 0, levels, entries: Slab::new(), serial: 0 }
    }

    /// The millisecond at which `at` has passed.
    fn due(&self, at: Instant) -> u64 {
        let nanoseconds = at.saturating_duration_since(self.epoch).as_nanos();
        u64::try_from(nanoseconds.div_ceil(1_000_000)).unwrap_or(u64::MAX)
    }

    fn set(&mut self, at: Instant, waker: Waker) -> (usize, u64) {
        let due = self.due(at).max(self.now + 1);
        self.serial += 1;
        let serial = self.serial;
        let index = self.entries.insert(TimerEntry {
            serial,
            due,
            waker,
            slot: (0, 0),
            previous: NONE,
            next: NONE,
        });
        self.link(index);
        (index, serial)
    }

    /// Put an entry into the slot for its time.
    fn link(&mut self, index: usize) {
        let due = self.entries[index].due;
        // The level is that of the highest bit in which the two times differ.
        let differ = (self.now ^ due) | 63;
        let level = ((63 - differ.leading_zeros() as usize) / 6).min(LEVELS - 1);
        let slot = (due >> (6 * level) & 63) as usize;
        let next = std::mem::replace(&mut self.levels[level].first[slot], index);
        self.levels[level].used |= 1 << slot;
        if let Some(next) = self.entries.get_mut(next) {
            next.previous = index;
        }
        let entry = &mut self.entries[index];
        (entry.slot, entry.previous, entry.next) = ((level, slot), NONE, next);
    }

    /// The entry, if it is still the one of this serial number.
    fn entry(&mut self, (index, serial): (usize, u64)) -> Option<&mut TimerEntry> {
        self.entries.get_mut(index).filter(|entry| entry.serial == serial)
    }

    /// Cancel a timer, unless it is over.
    fn cancel(&mut self, place: (usize, u64)) -> Option<Waker> {
        self.entry(place)?;
        let entry = self.entries.remove(place.0);
        if let Some(next) = self.entries.get_mut(entry.next) {
            next.previous = entry.previous;
        }
        match self.entries.get_mut(entry.previous) {
            Some(previous) => previous.next = entry.next,
            None => {
                let level = &mut self.levels[entry.slot.0];
                level.first[entry.slot.1] = entry.next;
                if entry.next == NONE {
                    level.used &= !(1 << entry.slot.1);
                }
            }
        }
        Some(entry.waker)
    }

    /// When the next slot that holds a timer is due, its level and its number.
    fn next_slot(&self) -> Option<(u64, usize, usize)> {
        // A finer level's slots all come before those of a coarser one.
        self.levels.iter().enumerate().find(|(_, level)| level.used != 0).map(|(number, level)| {
            let width = 6 * number as u32;
            let here = (self.now >> width & 63) as u32;
            // On the coarsest level the current slot comes last: it is due one round later.
            let first = here + u32::from(number == LEVELS - 1);
            let slot = (first + level.used.rotate_right(first).trailing_zeros()) & 63;
            let round = 1_u64 << (width + 6);
            let mut due = (self.now & !(round - 1)) + (u64::from(slot) << width);
            if due <= self.now {
                // Only the coarsest level wraps around.
                due += round;
            }
            (due, number, slot as usize)
        })
    }

    /// Wake the timers that are due at `at`.
    fn advance(&mut self, at: Instant, wake: &mut Vec<Waker>) {
        let elapsed = at.saturating_duration_since(self.epoch).as_millis();
        let until = u64::try_from(elapsed).unwrap_or(u64::MAX);
        while let Some((due, level, slot)) = self.next_slot().filter(|(due, ..)| *due <= until) {
            self.now = due;
            self.levels[level].used &= !(1 << slot);
            let mut index = std::mem::replace(&mut self.levels[level].first[slot], NONE);
            while let Some(entry) = self.entries.get(index) {
                let next = entry.next;
                if entry.due <= due {
                    wake.push(self.entries.remove(index).waker);
                } else {
                    self.link(index);
                }
                index = next;
            }
        }
        self.now = self.now.max(until);
    }

    /// How long from `at` until the next slot that holds a timer.
    fn wait(&self, at: Instant) -> Option<Duration> {
        let (due, ..) = self.next_slot()?;
        Some((self.epoch + Duration::from_millis(due)).saturating_duration_since(at))
    }
}

/// Places of timers that were dropped, or set again on another core.
type Dropped = SegQueue<(usize, u64)>;

struct ThreadTimers {
    wheel: Wheel,
    /// Timers that other threads have dropped.
    dropped: Arc<Dropped>,
}

thread_local! {
    /// Set while this thread has timers.
    static LOCAL: RefCell<Option<ThreadTimers>> = const { RefCell::new(None) };
}

/// The timers of the calling thread, for as long as this lives.
pub(crate) struct Timers(());

impl Timers {
    pub(crate) fn start() -> Timers {
        let local = ThreadTimers { wheel: Wheel::new(Instant::now()), dropped: Arc::default() };
        LOCAL.with_borrow_mut(|place| *place = Some(local));
        Timers(())
    }
}

impl Drop for Timers {
    fn drop(&mut self) {
        let local = LOCAL.with_borrow_mut(Option::take);
        drop(local);
    }
}

pub(crate) fn are_here() -> bool {
    LOCAL.try_with(|local| local.try_borrow().is_ok_and(|local| local.is_some())).unwrap_or(false)
}

/// Wake the timers that are due at `now`, and return the time to the next one.
pub(crate) fn advance(now: Instant, wake: &mut Vec<Waker>) -> Option<Duration> {
    let mut gone = Vec::new();
    let wait = LOCAL.with_borrow_mut(|local| {
        let ThreadTimers { wheel, dropped } = local.as_mut()?;
        while let Some(place) = dropped.pop() {
            gone.extend(wheel.cancel(place));
        }
        wheel.advance(now, wake);
        wheel.wait(now)
    });
    // Outside of the borrow: a waker can hold the last reference to a task.
    drop(gone);
    wait
}

/// A timer that is set: what cancels it, from any thread.
#[derive(Debug)]
struct TimerId {
    /// The queue of the thread that set it.
    home: Arc<Dropped>,
    /// Its place in that thread's wheel.
    entry: (usize, u64),
}

/// A future that is ready at a time. Set at the first poll; dropping it cancels the timer.
#[derive(Debug)]
pub(crate) struct Timer {
    at: Instant,
    /// `None` while it is not set.
    id: Option<TimerId>,
}

impl Timer {
    pub(crate) fn new(at: Instant) -> Timer {
        Timer { at, id: None }
    }

    pub(crate) fn at(&self) -> Instant {
        self.at
    }

    pub(crate) fn reset(&mut self, at: Instant) {
        self.cancel();
        self.at = at;
    }

    fn cancel(&mut self) {
        let Some(id) = self.id.take() else { return };
        let mut gone = None;
        let mut here = false;
        let _ = LOCAL.try_with(|local| {
            let Ok(mut local) = local.try_borrow_mut() else { return };
            if let Some(local) = &mut *local
                && Arc::ptr_eq(&local.dropped, &id.home)
            {
                here = true;
                gone = local.wheel.cancel(id.entry);
            }
        });
        drop(gone);
        if !here {
            id.home.push(id.entry);
        }
    }

    /// Have `waker` woken at the time, if the timer is set on this thread.
    fn rewake(&mut self, waker: &Waker) -> bool {
        let Some(id) = &self.id else { return false };
        LOCAL.with_borrow_mut(|local| {
            let Some(local) = local else { return false };
            if !Arc::ptr_eq(&local.dropped, &id.home) {
                return false;
            }
            match local.wheel.entry(id.entry) {
                Some(entry) => {
                    entry.waker.clone_from(waker);
                    true
                }
                None => false,
            }
        })
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // The batch's clock: otherwise a task that waits in a loop for that clock to reach `at`
        // would find the timer ready, and the clock not yet there, again and again in one batch.
        if time::now() >= self.at {
            self.cancel();
            return Poll::Ready(());
        }
        if self.rewake(cx.waker()) {
            return Poll::Pending;
        }
        self.cancel();
        let at = self.at;
        self.id = LOCAL.with_borrow_mut(|local| {
            let local = local.as_mut()?;
            let entry = local.wheel.set(at, cx.waker().clone());
            Some(TimerId { home: Arc::clone(&local.dropped), entry })
        });
        assert!(self.id.is_some(), "a timer is polled on a thread that has timers");
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.cancel();
    }
}

#[cfg(test)]
mod tests;
