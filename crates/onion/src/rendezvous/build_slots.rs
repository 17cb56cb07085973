//! Limits how many rendezvous circuits one core builds at a time. Each build holds a *slot* until
//! it succeeds or fails.
//!
//! The client chooses the relay that a circuit is built to, and a relay that does not answer must
//! not block a slot that the next client needs. So when all slots are taken and a request waits,
//! one build is asked to give up its slot:
//!
//! 1. the oldest build whose first attempt has failed or is late, or if there is none,
//! 2. the oldest build, once it has run for [`limits::RENDEZVOUS_SLOT_MS`].
//!
//! While a slot is free, no build is given up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_types::counters::{InstanceCounters, OpenGuard};
use rustbalance_types::sync::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::limits;

/// The build slots of one instance.
pub(crate) struct BuildSlots {
    free: Arc<Semaphore>,
    /// The taken slots by number, so the oldest first.
    taken: Mutex<BTreeMap<u64, Arc<TakenSlot>>>,
    /// Wakes the task that waits for a slot when an attempt fails.
    attempt_failed: Notify,
    counters: Arc<InstanceCounters>,
}

struct TakenSlot {
    since: Instant,
    /// Whether the build's first attempt has failed or is late.
    has_failed: AtomicBool,
    /// Whether the build was asked to give up its slot.
    is_giving_up: AtomicBool,
    give_up: Notify,
}

/// A slot; dropping it makes it free.
pub(crate) struct BuildSlot {
    slots: Arc<BuildSlots>,
    number: u64,
    taken: Arc<TakenSlot>,
    /// Makes the slot free when dropped.
    _permit: OwnedSemaphorePermit,
    /// Counts the slot as taken.
    _building: OpenGuard,
}

impl Drop for BuildSlot {
    fn drop(&mut self) {
        self.slots.taken.lock().remove(&self.number);
    }
}

impl BuildSlot {
    /// Records that an attempt has failed or is late, so this slot is among the first to be given
    /// up.
    pub(crate) fn note_failed(&self) {
        self.taken.has_failed.store(true, Ordering::Relaxed);
        self.slots.attempt_failed.notify_one();
    }

    /// Completes when the build is asked to give up this slot.
    pub(crate) async fn given_up(&self) {
        self.taken.give_up.notified().await;
    }
}

impl BuildSlots {
    pub(crate) fn new(count: usize, counters: &Arc<InstanceCounters>) -> Arc<BuildSlots> {
        Arc::new(BuildSlots {
            free: Arc::new(Semaphore::new(count)),
            taken: Mutex::default(),
            attempt_failed: Notify::new(),
            counters: Arc::clone(counters),
        })
    }

    pub(crate) fn are_all_taken(&self) -> bool {
        self.free.available_permits() == 0
    }

    /// Takes a slot as soon as one is free. While all are taken, asks builds to give up theirs.
    /// Only one task at a time may call this.
    pub(crate) async fn take(self: &Arc<BuildSlots>) -> BuildSlot {
        loop {
            let retry_after = match Arc::clone(&self.free).try_acquire_owned() {
                Ok(permit) => return self.occupy(permit),
                Err(_) => self.ask_one_to_give_up(runtime::time::cached_now()),
            };
            tokio::select! {
                permit = Arc::clone(&self.free).acquire_owned() => {
                    return self.occupy(permit.expect("it is never closed"));
                }
                () = self.attempt_failed.notified() => {}
                () = runtime::sleep(retry_after) => {}
            }
        }
    }

    fn occupy(self: &Arc<BuildSlots>, permit: OwnedSemaphorePermit) -> BuildSlot {
        let taken = Arc::new(TakenSlot {
            since: runtime::time::cached_now(),
            has_failed: AtomicBool::new(false),
            is_giving_up: AtomicBool::new(false),
            give_up: Notify::new(),
        });
        let mut all = self.taken.lock();
        let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(number, Arc::clone(&taken));
        let _building = self.counters.building_rendezvous();
        BuildSlot { slots: Arc::clone(self), number, taken, _permit: permit, _building }
    }

    /// Asks one build to give up its slot, if any qualifies (see the module documentation). Returns
    /// how long to wait before calling this again.
    fn ask_one_to_give_up(&self, now: Instant) -> Duration {
        let time_limit = Duration::from_millis(limits::RENDEZVOUS_SLOT_MS);
        let all = self.taken.lock();
        if all.values().any(|slot| slot.is_giving_up.load(Ordering::Relaxed)) {
            // A build was already asked to give up, and will do so when its task is next polled.
            return time_limit;
        }
        let Some(oldest) = all.values().next() else { return time_limit };
        let oldest_age = now.saturating_duration_since(oldest.since);
        let failed = all.values().find(|slot| slot.has_failed.load(Ordering::Relaxed));
        if failed.is_none() && oldest_age < time_limit {
            return time_limit - oldest_age;
        }
        let chosen = failed.unwrap_or(oldest);
        chosen.is_giving_up.store(true, Ordering::Relaxed);
        chosen.give_up.notify_one();
        time_limit
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures::FutureExt as _;
    use rustbalance_types::clock;
    use rustbalance_types::counters::InstanceCounters;

    use super::{BuildSlot, BuildSlots};
    use crate::limits;

    /// All places taken, at the same time.
    fn full(count: usize) -> (Arc<BuildSlots>, Vec<BuildSlot>, Arc<InstanceCounters>) {
        let counters = Arc::new(InstanceCounters::default());
        let slots = BuildSlots::new(count, &counters);
        let taken = (0..count).map(|_| slots.take().now_or_never().expect("one is free"));
        let taken = taken.collect();
        (slots, taken, counters)
    }

    /// Which of them were told to give up.
    fn told(taken: &[BuildSlot]) -> Vec<usize> {
        let told = |slot: &BuildSlot| slot.given_up().now_or_never().is_some();
        (0..).zip(taken).filter(|(_, slot)| told(slot)).map(|(number, _)| number).collect()
    }

    #[tokio::test]
    async fn who_has_failed_gives_up_first_then_the_oldest_and_only_while_somebody_waits() {
        let (slots, mut taken, counters) = full(32);
        assert_eq!(counters.rendezvous_building(), 32);
        taken[20].note_failed();
        assert_eq!(told(&taken), [0; 0], "no request waits");
        assert!(slots.take().now_or_never().is_none());
        assert_eq!(told(&taken), [20]);
        // One request waits: one place is given up.
        assert!(slots.take().now_or_never().is_none());
        assert_eq!(told(&taken), [0; 0]);
        drop(taken.remove(20));
        taken.push(slots.take().now_or_never().expect("the place is free"));
        let now = clock::now();
        let time_limit = Duration::from_millis(limits::RENDEZVOUS_SLOT_MS);
        let wait = slots.ask_one_to_give_up(now);
        assert!(wait <= time_limit && told(&taken).is_empty(), "all of them are new");
        slots.ask_one_to_give_up(now + time_limit);
        assert_eq!(told(&taken), [0]);
        drop(taken);
        assert_eq!(counters.rendezvous_building(), 0);
    }

    #[tokio::test]
    async fn who_waits_gets_the_place_of_the_next_one_that_fails() {
        let (slots, mut taken, _) = full(4);
        let last = taken.pop().expect("there are 4");
        let waits = tokio::spawn({
            let slots = Arc::clone(&slots);
            async move { slots.take().await }
        });
        let gives_up = tokio::spawn(async move {
            last.note_failed();
            last.given_up().await;
        });
        let patience = Duration::from_secs(30);
        let got = tokio::time::timeout(patience, waits).await.expect("in time").expect("no panic");
        gives_up.await.expect("no panic");
        drop((got, taken));
    }
}
