//! Sorts a stack's guards and vanguards into coarse classes of bandwidth. With `[turbo]
//! bandwidth_mbit` the stems for clients are *weighted* by these classes, so that small relays get
//! fewer clients. With or without it, the status estimates the relays' capacity from them.
//!
//! A visitor can measure the shares of the relays, and exact shares would name them. So:
//!
//! * a class is a power of two, and no relay counts for more than the network's median;
//! * only the consensus decides a class, never a measured speed or the load;
//! * a class is stored, and changes only days after the consensus has ([`record`]);
//! * the classes are applied to relays that arti has chosen. None is added or dropped for its size.

mod estimate;
mod record;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rustbalance_link::group::set_stack_weight;
use rustbalance_link::trusted_time::guard_time;
use rustbalance_types::sync::{Mutex, RwLock};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{NetDir, Relay, WeightRole};
use tor_netdoc::doc::netstatus::RelayWeight;

pub(crate) use self::estimate::{StackClasses, estimate_mbit};
pub(crate) use self::record::ClassRecord;
use self::record::ListedRelay;
use crate::limits::classes as limits;

/// The classes of one stack's relays. The stack's data cores share it.
pub(crate) struct RelayClasses {
    stack: u16,
    /// Whether the stems for clients are weighted.
    pub(crate) is_weighted: bool,
    review: Mutex<ClassReview>,
    /// The result of the last review; `None` before the first. Read for each weighted stem.
    current: RwLock<Option<Arc<StackClasses>>>,
}

/// What a review works with.
struct ClassReview {
    record: ClassRecord,
    /// The guards that arti has in use, sorted.
    guards: Vec<Ed25519Identity>,
    /// When the next review is due; `None` if it is due now.
    due_at: Option<Instant>,
    /// The directory that was used last, and its median bandwidth.
    median: (Weak<NetDir>, u32),
}

impl RelayClasses {
    /// `record` is what an earlier process has stored for this stack.
    pub(crate) fn new(stack: u16, is_weighted: bool, record: ClassRecord) -> RelayClasses {
        let review =
            ClassReview { record, guards: Vec::new(), due_at: None, median: (Weak::new(), 0) };
        RelayClasses { stack, is_weighted, review: Mutex::new(review), current: RwLock::default() }
    }

    /// Returns the classes of the relays in use; `None` until the stack has chosen them.
    pub(crate) fn current(&self) -> Option<Arc<StackClasses>> {
        self.current.read().clone()
    }

    /// Records which `guards` arti has offered, of the `count` that it should have in use. Its
    /// draws can miss one by chance, so too few change nothing unless one of them is new.
    pub(crate) fn note_guards(&self, mut guards: Vec<Ed25519Identity>, count: usize) {
        guards.sort_unstable();
        let mut review = self.review.lock();
        let has_missed =
            guards.len() < count && guards.iter().all(|guard| review.guards.contains(guard));
        if review.guards != guards && !has_missed {
            review.guards = guards;
            review.due_at = None;
        }
    }

    /// If a review is due, gives a class to each new relay, and makes the changes whose time has
    /// come. `vanguards` returns the layers in use. Returns the record if it has to be stored.
    pub(crate) fn review<'a>(
        &self,
        netdir: &'a Arc<NetDir>,
        vanguards: impl FnOnce() -> Vec<Vec<Relay<'a>>>,
        now: Instant,
    ) -> Option<ClassRecord> {
        let mut review = self.review.try_lock()?;
        if review.due_at.is_some_and(|due_at| now < due_at) {
            return None;
        }
        let guards = review.guards.iter().filter_map(|guard| netdir.by_id(guard));
        let layers = Vec::from_iter([Vec::from_iter(guards)].into_iter().chain(vanguards()));
        if layers.iter().any(Vec::is_empty) {
            return None;
        }
        review.due_at = Some(now + Duration::from_secs(limits::REVIEW_SECONDS));
        if !std::ptr::eq(review.median.0.as_ptr(), Arc::as_ptr(netdir)) {
            review.median = (Arc::downgrade(netdir), median_bandwidth(netdir));
        }
        let listed =
            |relay: &Relay<'_>| ListedRelay { identity: *relay.id(), kb: bandwidth(relay) };
        let layers =
            Vec::from_iter(layers.iter().map(|layer| Vec::from_iter(layer.iter().map(listed))));
        let before = review.record.clone();
        let median_kb = review.median.1;
        let classes = review.record.review(&layers, median_kb, guard_time(), &mut rand::rng());
        if self.is_weighted {
            set_stack_weight(self.stack, classes.layer_weight(0));
        }
        *self.current.write() = Some(Arc::new(classes));
        (review.record != before).then(|| review.record.clone())
    }
}

/// Returns a relay's `Bandwidth=` in the consensus, in kB/s.
fn bandwidth(relay: &Relay<'_>) -> u32 {
    match relay.rs().weight() {
        RelayWeight::Measured(kb) | RelayWeight::Unmeasured(kb) => *kb,
        _ => 0,
    }
}

/// Returns the median bandwidth of a relay that is drawn as a vanguard, in kB/s.
fn median_bandwidth(netdir: &NetDir) -> u32 {
    let is_possible =
        |relay: &Relay<'_>| relay.rs().is_flagged_fast() && relay.rs().is_flagged_stable();
    let weighted = netdir.relays().filter(is_possible).map(|relay| {
        let weight = netdir.relay_weight(&relay, WeightRole::Middle).checked_div(1.into());
        // If no relay has a weight, all are equally likely.
        (bandwidth(&relay), weight.unwrap_or_default().max(1e-6))
    });
    let mut relays = Vec::from_iter(weighted);
    relays.sort_unstable_by_key(|(kb, _)| *kb);
    let mut weight_left = relays.iter().map(|(_, weight)| weight).sum::<f64>() / 2.0;
    for (kb, weight) in relays {
        weight_left -= weight;
        if weight_left <= 0.0 {
            return kb.max(1);
        }
    }
    1
}
