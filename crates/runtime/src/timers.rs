//! The timers of a data core: a hierarchical timing wheel (Varghese and Lauck, 1987). `time.rs`
//! builds its sleeps on [`Timer`], and the core's event loop calls [`advance`].
//!
//! The wheel has six levels of 64 slots. A slot spans 1 ms on level 0, 64 ms on level 1, and so on
//! up to 12 days on level 5. When the time of a slot comes, its timers that are due are woken, and
//! the others move to finer levels.
//!
//! Setting or cancelling a timer takes a fixed number of steps, however many timers there are. Most
//! timers are cancelled before they are due. The kernel gets no timer of its own: the core's wait
//! for I/O has a timeout, which ends when the first timer is due.
//!
//! A [`Timer`] may be polled on another core than the one that set it, for example when arti's
//! reactor of a link moves. The timer is then set on the new core, and the old core is told to
//! remove its entry.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use crossbeam_queue::SegQueue;
use rustbalance_types::clock;
use slab::Slab;

use crate::time;

const LEVELS: usize = 6;

/// The index that marks the end of a slot's linked list.
const NONE: usize = usize::MAX;

/// Identifies an entry of a wheel: its index in `Wheel::entries`, and its serial number.
type EntryKey = (usize, u64);

#[derive(Debug)]
struct TimerEntry {
    /// Distinguishes the timer from an earlier one at the same index.
    serial: u64,
    /// When the timer is due, in milliseconds since the wheel's `epoch`.
    due: u64,
    waker: Waker,
    /// The timer's slot: its level, and its number on that level.
    slot: (usize, usize),
    /// The indices of the timer's neighbours in the slot's list.
    previous: usize,
    next: usize,
}

#[derive(Debug)]
struct WheelLevel {
    /// A bit for each slot that holds timers.
    occupied: u64,
    /// For each slot, the index of the first entry of its list.
    first: [usize; 64],
    /// For each occupied slot, the earliest time of a timer that was put there since it was empty.
    earliest: [u64; 64],
}

/// The timers that are set, in a linked list for each slot.
#[derive(Debug)]
struct Wheel {
    /// The instant from which the wheel counts milliseconds.
    epoch: Instant,
    /// The millisecond up to which the wheel has advanced. All timers due by then have been woken.
    now: u64,
    /// The levels, finest first.
    levels: [WheelLevel; LEVELS],
    entries: Slab<TimerEntry>,
    /// The serial number of the newest entry.
    serial: u64,
}

impl Wheel {
    fn new(epoch: Instant) -> Wheel {
        let levels = std::array::from_fn(|_| WheelLevel {
            occupied: 0,
            first: [NONE; 64],
            earliest: [0; 64],
        });
        Wheel { epoch, now: 0, levels, entries: Slab::new(), serial: 0 }
    }

    /// Converts `at` to milliseconds since `epoch`, rounded up.
    fn due_ms(&self, at: Instant) -> u64 {
        let nanoseconds = at.saturating_duration_since(self.epoch).as_nanos();
        u64::try_from(nanoseconds.div_ceil(1_000_000)).unwrap_or(u64::MAX)
    }

    /// Add a timer that wakes `waker` at `at`.
    fn set(&mut self, at: Instant, waker: Waker) -> EntryKey {
        let due = self.due_ms(at).max(self.now + 1);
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
        // Each level covers 6 bits. Use the level of the highest bit in which `now` and `due`
        // differ.
        let differing_bits = (self.now ^ due) | 63;
        let level = ((63 - differing_bits.leading_zeros() as usize) / 6).min(LEVELS - 1);
        let slot = (due >> (6 * level) & 63) as usize;
        let next = std::mem::replace(&mut self.levels[level].first[slot], index);
        self.levels[level].occupied |= 1 << slot;
        let earliest = &mut self.levels[level].earliest[slot];
        *earliest = if next == NONE { due } else { due.min(*earliest) };
        if let Some(next) = self.entries.get_mut(next) {
            next.previous = index;
        }
        let entry = &mut self.entries[index];
        entry.slot = (level, slot);
        entry.previous = NONE;
        entry.next = next;
    }

    /// Returns the entry with this key, unless its timer has fired or was cancelled.
    fn entry(&mut self, (index, serial): EntryKey) -> Option<&mut TimerEntry> {
        self.entries.get_mut(index).filter(|entry| entry.serial == serial)
    }

    /// Remove a timer and return its waker; `None` if it has already fired or was cancelled.
    fn cancel(&mut self, key: EntryKey) -> Option<Waker> {
        self.entry(key)?;
        let entry = self.entries.remove(key.0);
        if let Some(next) = self.entries.get_mut(entry.next) {
            next.previous = entry.previous;
        }
        match self.entries.get_mut(entry.previous) {
            Some(previous) => previous.next = entry.next,
            None => {
                let level = &mut self.levels[entry.slot.0];
                level.first[entry.slot.1] = entry.next;
                if entry.next == NONE {
                    level.occupied &= !(1 << entry.slot.1);
                }
            }
        }
        Some(entry.waker)
    }

    /// Finds the next slot that holds a timer. Returns the millisecond at which the slot is due,
    /// its level, and its number on that level.
    fn next_slot(&self) -> Option<(u64, usize, usize)> {
        // A finer level's slots all come before those of a coarser one.
        let finest = self.levels.iter().enumerate().find(|(_, level)| level.occupied != 0);
        finest.map(|(number, level)| {
            let slot_bits = 6 * number as u32;
            let current_slot = (self.now >> slot_bits & 63) as u32;
            // On the coarsest level the current slot comes last: it is due one rotation later.
            let first = current_slot + u32::from(number == LEVELS - 1);
            let slot = (first + level.occupied.rotate_right(first).trailing_zeros()) & 63;
            let rotation_ms = 1_u64 << (slot_bits + 6);
            let mut due = (self.now & !(rotation_ms - 1)) + (u64::from(slot) << slot_bits);
            if due <= self.now {
                // Only the coarsest level wraps around.
                due += rotation_ms;
            }
            (due, number, slot as usize)
        })
    }

    /// Advance the wheel to `at`, and append the wakers of the timers that are due to `wakers`.
    fn advance(&mut self, at: Instant, wakers: &mut Vec<Waker>) {
        let elapsed = at.saturating_duration_since(self.epoch).as_millis();
        let until = u64::try_from(elapsed).unwrap_or(u64::MAX);
        while let Some((due, level, slot)) = self.next_slot().filter(|(due, ..)| *due <= until) {
            self.now = due;
            self.levels[level].occupied &= !(1 << slot);
            let mut index = std::mem::replace(&mut self.levels[level].first[slot], NONE);
            while let Some(entry) = self.entries.get(index) {
                let next = entry.next;
                if entry.due <= due {
                    wakers.push(self.entries.remove(index).waker);
                } else {
                    self.link(index);
                }
                index = next;
            }
        }
        self.now = self.now.max(until);
    }

    /// Returns the time from `at` until the first timer is due, or less after a cancellation. The
    /// core need not wake up to move timers to a finer level: [`Self::advance`] catches up.
    fn time_to_next_timer(&self, at: Instant) -> Option<Duration> {
        let (start, level, slot) = self.next_slot()?;
        // The timers of a slot on the coarsest level may be rotations away.
        let due = if level == LEVELS - 1 { start } else { self.levels[level].earliest[slot] };
        Some((self.epoch + Duration::from_millis(due)).saturating_duration_since(at))
    }
}

/// The entries that a wheel must remove, because another thread has dropped or taken over their
/// timers.
type CancelQueue = SegQueue<EntryKey>;

struct ThreadTimers {
    wheel: Wheel,
    /// Other threads write to this queue, and [`advance`] empties it.
    cancel_queue: Arc<CancelQueue>,
}

thread_local! {
    /// This thread's wheel, while its [`Timers`] guard lives.
    static LOCAL: RefCell<Option<ThreadTimers>> = const { RefCell::new(None) };
}

/// A guard that gives the calling thread a timing wheel. Dropping it removes the wheel.
pub(crate) struct Timers(());

impl Timers {
    pub(crate) fn start() -> Timers {
        let local = ThreadTimers { wheel: Wheel::new(clock::now()), cancel_queue: Arc::default() };
        LOCAL.with_borrow_mut(|current| *current = Some(local));
        Timers(())
    }
}

impl Drop for Timers {
    fn drop(&mut self) {
        let local = LOCAL.with_borrow_mut(Option::take);
        drop(local);
    }
}

/// Whether the calling thread has a timing wheel.
pub(crate) fn exist_on_this_thread() -> bool {
    LOCAL.try_with(|local| local.try_borrow().is_ok_and(|local| local.is_some())).unwrap_or(false)
}

/// Append the wakers of the timers that are due at `now` to `wakers`. Returns how long the core may
/// sleep before the next call, or `None` if no timer is set.
pub(crate) fn advance(now: Instant, wakers: &mut Vec<Waker>) -> Option<Duration> {
    let mut cancelled_wakers = Vec::new();
    let wait = LOCAL.with_borrow_mut(|local| {
        let ThreadTimers { wheel, cancel_queue } = local.as_mut()?;
        while let Some(key) = cancel_queue.pop() {
            cancelled_wakers.extend(wheel.cancel(key));
        }
        wheel.advance(now, wakers);
        wheel.time_to_next_timer(now)
    });
    // Drop the wakers after the borrow of `LOCAL`: a waker can hold the last reference to a task,
    // and dropping a task cancels its timers.
    drop(cancelled_wakers);
    wait
}

/// Identifies a timer that is set, so that any thread can cancel it.
#[derive(Debug)]
struct TimerId {
    /// The cancel queue of the thread that set the timer.
    owner_queue: Arc<CancelQueue>,
    /// The timer's entry in that thread's wheel.
    entry: EntryKey,
}

/// A future that is ready at the time `at`. Its first poll sets a timer in the calling thread's
/// wheel, and dropping it cancels that timer.
#[derive(Debug)]
pub(crate) struct Timer {
    pub(crate) at: Instant,
    /// `None` while the timer is in no wheel.
    id: Option<TimerId>,
}

impl Timer {
    pub(crate) fn new(at: Instant) -> Timer {
        Timer { at, id: None }
    }

    pub(crate) fn reset(&mut self, at: Instant) {
        self.cancel();
        self.at = at;
    }

    fn cancel(&mut self) {
        let Some(id) = self.id.take() else { return };
        let mut waker = None;
        let mut is_local = false;
        let _ = LOCAL.try_with(|local| {
            let Ok(mut local) = local.try_borrow_mut() else { return };
            if let Some(local) = &mut *local
                && Arc::ptr_eq(&local.cancel_queue, &id.owner_queue)
            {
                is_local = true;
                waker = local.wheel.cancel(id.entry);
            }
        });
        drop(waker);
        if !is_local {
            id.owner_queue.push(id.entry);
        }
    }

    /// Replace the timer's waker. Returns `false` if the timer is not in this thread's wheel.
    fn update_waker(&mut self, waker: &Waker) -> bool {
        let Some(id) = &self.id else { return false };
        LOCAL.with_borrow_mut(|local| {
            let Some(local) = local else { return false };
            if !Arc::ptr_eq(&local.cancel_queue, &id.owner_queue) {
                return false;
            }
            let Some(entry) = local.wheel.entry(id.entry) else { return false };
            entry.waker.clone_from(waker);
            true
        })
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Compare with the cached `time::cached_now`, which stands still while a batch of tasks
        // runs. With the system's clock, a task that sleeps in a loop until `time::cached_now`
        // reaches `at` would never yield: its timer would be ready each time, and the cached time
        // would not advance.
        if time::cached_now() >= self.at {
            self.cancel();
            return Poll::Ready(());
        }
        if self.update_waker(cx.waker()) {
            return Poll::Pending;
        }
        self.cancel();
        let at = self.at;
        self.id = LOCAL.with_borrow_mut(|local| {
            let local = local.as_mut()?;
            let entry = local.wheel.set(at, cx.waker().clone());
            Some(TimerId { owner_queue: Arc::clone(&local.cancel_queue), entry })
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
