//! A *tightening*: the operator or the application limits the queue's rate, and sets a least
//! effort, for some time. The two come together, because unpaid clients are served while the rate
//! has room, and a rate alone gives an honest client no way ahead.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use super::PowDefence;
use crate::limits::{POW_EFFORT_MAX, POW_EFFORT_MIN, POW_TIGHTENINGS_MAX};

/// The limits of a tightening.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tightening {
    /// The most clients a second that leave the queue.
    pub rate: u32,
    /// The least effort that descriptors suggest.
    pub effort: u32,
    /// When the tightening ends.
    pub until: Instant,
}

impl Tightening {
    /// Returns the stricter of each value.
    fn strictest(self, other: Tightening) -> Tightening {
        Tightening {
            rate: self.rate.min(other.rate),
            effort: self.effort.max(other.effort),
            until: self.until.max(other.until),
        }
    }
}

impl PowDefence {
    /// Begins a tightening. Earlier ones hold until their own ends, so a mild one that is renewed
    /// again and again does not prolong a harsh one.
    pub fn tighten(&self, new: Tightening, now: Instant) {
        // A solution below the least effort would count as unpaid.
        let effort = new.effort.clamp(POW_EFFORT_MIN, POW_EFFORT_MAX);
        let new = Tightening { rate: new.rate.max(1), effort, ..new };
        self.update_tightenings(now, |all| {
            all.retain(|old| old.strictest(new) != new);
            let is_full = all.len() >= POW_TIGHTENINGS_MAX;
            let new = all.pop_if(|_| is_full).map_or(new, |last| last.strictest(new));
            all.push(new);
        });
    }

    /// Ends all tightenings.
    pub fn end_tightening(&self, now: Instant) {
        self.update_tightenings(now, Vec::clear);
    }

    /// Returns the limits that are in force now, with the end of the last tightening.
    pub fn tightening(&self, now: Instant) -> Option<Tightening> {
        let all = self.tightenings.lock();
        all.iter().copied().filter(|each| now < each.until).reduce(Tightening::strictest)
    }

    /// Ends the tightenings whose time is over.
    pub(super) fn expire_tightening(&self, now: Instant) {
        self.update_tightenings(now, |_| {});
    }

    fn update_tightenings(&self, now: Instant, update: impl FnOnce(&mut Vec<Tightening>)) {
        let mut all = self.tightenings.lock();
        all.retain(|each| now < each.until);
        update(&mut all);
        let limits = all.iter().copied().reduce(Tightening::strictest);
        self.effort_min.store(limits.map_or(0, |limits| limits.effort), Relaxed);
        self.queue.with(|queue| queue.set_rate_max(limits.map(|limits| limits.rate), now));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::super::queue::{Priority, SharedEffortQueue};
    use super::{PowDefence, Tightening};
    use crate::config::PowSettings;

    #[test]
    fn a_tightening_never_loosens_and_ends_by_itself() {
        let settings = PowSettings { enabled: true, queue_rate: Some(100), queue_burst: 1000 };
        let pow = PowDefence::new(settings).expect("proof of work is enabled");
        let now = clock::now();
        let after = |seconds| now + Duration::from_secs(seconds);
        let tighten = |rate, effort, seconds| {
            pow.tighten(Tightening { rate, effort, until: after(seconds) }, now);
            (pow.queue_rate(), pow.own_effort())
        };
        assert_eq!(tighten(5000, 1, 10), (100, 8));
        assert_eq!(tighten(20, 300, 60), (20, 300));
        assert_eq!(tighten(50, 100, 90), (20, 300));
        assert_eq!(pow.suggested_effort(), 300);
        pow.expire_tightening(after(59));
        assert_eq!(pow.queue_rate(), 20);
        pow.expire_tightening(after(60));
        assert_eq!((pow.queue_rate(), pow.suggested_effort()), (50, 100));
        pow.expire_tightening(after(90));
        assert_eq!((pow.queue_rate(), pow.suggested_effort()), (100, 0));
    }

    #[test]
    fn a_tightened_queue_has_no_large_burst() {
        let now = clock::now();
        SharedEffortQueue::new(100, 1000, now).with(|queue| {
            queue.set_rate_max(Some(5), now);
            (0..20).for_each(|client| queue.push(client, Priority::UNPAID, now));
            assert_eq!(std::iter::from_fn(|| queue.pop(now)).count(), 5);
        });
    }
}
