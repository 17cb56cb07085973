//! The stored classes of one stack's relays, and the rules by which they change. This module does
//! no I/O; the record is the content of `classes.json`.

use std::time::{Duration, SystemTime};

use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::estimate::{CLASS_MAX, StackClasses};
use crate::limits::classes as limits;

/// A relay in use, with its bandwidth in the consensus, in kB/s.
#[derive(Clone, Copy)]
pub(super) struct ListedRelay {
    pub(super) identity: Ed25519Identity,
    pub(super) kb: u32,
}

/// The classes of a stack's vanguards, and of its guards of now and before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClassRecord {
    /// The network's median bandwidth in kB/s, as it was when a relay last got a class. The
    /// estimate uses it, and so does not follow the consensus either.
    median_kb: u32,
    /// The oldest first.
    relays: Vec<StoredClass>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredClass {
    relay: Ed25519Identity,
    is_guard: bool,
    /// The class: the relay's weight, in sixteenths of the median.
    sixteenths: u32,
    /// When the class will change, unless the relay's bandwidth returns to it.
    change_at: Option<SystemTime>,
}

impl ClassRecord {
    /// Whether every class is one that a relay can have.
    pub(crate) fn is_valid(&self) -> bool {
        let is_class = |class: u32| class.is_power_of_two() && class <= CLASS_MAX;
        self.relays.iter().all(|stored| is_class(stored.sixteenths))
    }

    /// Updates the record from the `layers` in use, of which the guards are the first, and returns
    /// their classes.
    pub(super) fn review(
        &mut self,
        layers: &[Vec<ListedRelay>],
        median_kb: u32,
        now: SystemTime,
        rng: &mut impl rand::Rng,
    ) -> StackClasses {
        self.forget_unused(layers);
        let mut classes = Vec::new();
        for (hop, layer) in layers.iter().enumerate() {
            let classify = |relay: &ListedRelay| {
                let times_median = f64::from(relay.kb) / f64::from(median_kb);
                let (class, is_new) =
                    self.classify(relay.identity, hop == 0, times_median, now, rng);
                if is_new {
                    self.median_kb = median_kb;
                }
                (relay.identity, class)
            };
            classes.push(Vec::from_iter(layer.iter().map(classify)));
        }
        StackClasses { median_kb: self.median_kb, layers: classes }
    }

    /// Returns a relay's class, and whether the relay has just got it.
    fn classify(
        &mut self,
        relay: Ed25519Identity,
        is_guard: bool,
        times_median: f64,
        now: SystemTime,
        rng: &mut impl rand::Rng,
    ) -> (u32, bool) {
        let class_at = |factor: f64| class_of(is_guard, times_median * factor);
        let mut known = self.relays.iter_mut();
        let Some(stored) =
            known.find(|stored| (stored.relay, stored.is_guard) == (relay, is_guard))
        else {
            let sixteenths = class_at(1.0);
            self.relays.push(StoredClass { relay, is_guard, sixteenths, change_at: None });
            return (sixteenths, true);
        };
        let near = class_at(1.0 / limits::HYSTERESIS)..=class_at(limits::HYSTERESIS);
        let latest = now + Duration::from_secs(limits::CHANGE_DELAY_SECONDS.end);
        if near.contains(&stored.sixteenths) {
            stored.change_at = None;
        } else if stored.change_at.is_some_and(|change_at| change_at <= now) {
            stored.sixteenths = class_at(1.0);
            stored.change_at = None;
            return (stored.sixteenths, true);
        } else if stored.change_at.is_none_or(|change_at| change_at > latest) {
            // A time beyond the longest delay was drawn while the clock was fast.
            let delay = Duration::from_secs(rng.random_range(limits::CHANGE_DELAY_SECONDS));
            stored.change_at = Some(now + delay);
        }
        (stored.sixteenths, false)
    }

    /// Forgets the vanguards that have been replaced. A guard returns after an outage, so the
    /// latest guards keep their classes.
    fn forget_unused(&mut self, layers: &[Vec<ListedRelay>]) {
        let is_used = |stored: &StoredClass| {
            let of_role =
                layers.iter().enumerate().filter(|(hop, _)| (*hop == 0) == stored.is_guard);
            of_role.flat_map(|(_, layer)| layer).any(|relay| relay.identity == stored.relay)
        };
        self.relays.retain(|stored| stored.is_guard || is_used(stored));
        let unused = self.relays.iter().filter(|stored| !is_used(stored)).count();
        let surplus = unused.saturating_sub(limits::UNUSED_GUARDS_MAX);
        self.relays.extract_if(.., |stored| !is_used(stored)).take(surplus).for_each(drop);
    }
}

/// Returns the class of a relay whose bandwidth is `times_median` times the network's median. A
/// guard stays for months, so guards have only two classes.
fn class_of(is_guard: bool, times_median: f64) -> u32 {
    if is_guard {
        return if times_median < 0.5 { CLASS_MAX / 4 } else { CLASS_MAX };
    }
    let halvings = (-times_median.log2()).round().clamp(0.0, f64::from(CLASS_MAX.ilog2()));
    CLASS_MAX >> halvings as u32
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::{Duration, UNIX_EPOCH};

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::{ClassRecord, ListedRelay, StackClasses, class_of, limits};
    use crate::classes::estimate_mbit;

    const MEDIAN_KB: u32 = 41_000;

    /// A stack with one guard and one vanguard, which is reviewed once an hour.
    struct HourlyReviews {
        record: ClassRecord,
        rng: StdRng,
        hour: u64,
    }

    impl HourlyReviews {
        fn new(seed: u64) -> HourlyReviews {
            HourlyReviews {
                record: ClassRecord::default(),
                rng: StdRng::seed_from_u64(seed),
                hour: 0,
            }
        }

        /// Each review is that of a new process, which reads the stored record.
        fn next(&mut self, guard: (u8, u32), vanguard_kb: u32, median_kb: u32) -> StackClasses {
            let stored = serde_json::to_value(&self.record).expect("a record is JSON");
            self.record = serde_json::from_value(stored).expect("a record is read again");
            let layer = |(number, kb)| vec![ListedRelay { identity: [number; 32].into(), kb }];
            self.hour += 1;
            let now = UNIX_EPOCH + Duration::from_secs(3600 * self.hour);
            self.record.review(&[guard, (0, vanguard_kb)].map(layer), median_kb, now, &mut self.rng)
        }

        fn vanguard_class(&mut self, kb: u32) -> u32 {
            self.next((1, MEDIAN_KB), kb, MEDIAN_KB).layer_weight(1)
        }
    }

    #[test]
    fn a_vanguard_weighs_a_power_of_two_up_to_the_median_and_a_guard_all_or_a_quarter() {
        let sizes = [0.0, 0.01, 0.1, 0.3, 0.49, 0.5, 0.7, 0.72, 1.0, 100.0];
        assert_eq!(sizes.map(|size| class_of(false, size)), [1, 1, 2, 4, 8, 8, 8, 16, 16, 16]);
        assert_eq!(sizes.map(|size| class_of(true, size)), [4, 4, 4, 4, 4, 16, 16, 16, 16, 16]);
    }

    #[test]
    fn a_relay_that_swings_around_an_edge_or_dips_for_a_day_keeps_its_class() {
        let mut reviews = HourlyReviews::new(1);
        assert_eq!(reviews.vanguard_class(30_000), 16);
        for _ in 0..20 {
            for (kb, hours) in [(24_000, 200), (2_000, 24), (24_000, 1)] {
                (0..hours).for_each(|_| assert_eq!(reviews.vanguard_class(kb), 16));
            }
        }
    }

    #[test]
    fn a_class_follows_the_consensus_after_a_random_delay_of_days() {
        let delays = BTreeSet::from_iter((0..50).map(|seed| {
            let mut reviews = HourlyReviews::new(seed);
            reviews.vanguard_class(MEDIAN_KB);
            let hours = (0..1000).find(|_| reviews.vanguard_class(5_000) != 16);
            assert_eq!(reviews.vanguard_class(5_000), 2, "seed {seed}");
            hours.expect("the class changes")
        }));
        assert!(
            delays.len() > 30 && delays.iter().all(|hours| (48..=168).contains(hours)),
            "{delays:?}"
        );
    }

    #[test]
    fn a_time_that_was_drawn_while_the_clock_was_fast_is_drawn_again() {
        let mut reviews = HourlyReviews { hour: 100_000, ..HourlyReviews::new(1) };
        reviews.vanguard_class(MEDIAN_KB);
        reviews.vanguard_class(5_000);
        reviews.hour = 0;
        assert!((0..170).any(|_| reviews.vanguard_class(5_000) == 2));
    }

    #[test]
    fn the_estimate_changes_only_with_a_stored_class() {
        let mut reviews = HourlyReviews::new(1);
        let mut estimate = |vanguard_kb, median_kb| {
            let classes = reviews.next((1, 10 * MEDIAN_KB), vanguard_kb, median_kb);
            (classes.layer_weight(1), estimate_mbit(&[&classes], true))
        };
        assert_eq!(estimate(MEDIAN_KB, MEDIAN_KB), (16, Some(256)));
        let later = BTreeSet::from_iter((0..200).map(|_| estimate(MEDIAN_KB, 4 * MEDIAN_KB)));
        assert_eq!(later, BTreeSet::from([(16, Some(256)), (4, Some(256))]));
    }

    #[test]
    fn a_guard_that_returns_has_its_old_class_and_the_record_is_bounded() {
        let mut reviews = HourlyReviews::new(1);
        let mut guard_class = |guard| reviews.next(guard, MEDIAN_KB, MEDIAN_KB).layer_weight(0);
        assert_eq!([(1, MEDIAN_KB), (2, 1000), (1, 1000)].map(&mut guard_class), [16, 4, 16]);
        (3..100).for_each(|guard| _ = guard_class((guard, 1000)));
        assert_eq!(reviews.record.relays.len(), limits::UNUSED_GUARDS_MAX + 2);
    }
}
