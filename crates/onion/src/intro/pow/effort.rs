//! The suggested effort, as a pure function of what the queue has seen.
//!
//! | the queue | clients that paid the suggested effort | the effort |
//! |---|---|---|
//! | is congested | are more than were served | rises to what they paid for each served one |
//! | is congested | are half of those served, or more | stays |
//! | is congested | are fewer | halves, but not to 0: the flood goes on |
//! | is not | use half of the rate, or more | falls by a fifth, down to 0 |
//! | is not | use less | halves, down to 0 |
//!
//! As in proposal 362, only clients that pay raise an effort above the lowest: an attacker has to
//! fill the whole rate at the current effort to make it dearer for the others.

use crate::limits::{POW_EFFORT_MAX, POW_EFFORT_MIN};

/// What the queue has seen between two updates.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueLoad {
    /// Clients that came with the suggested effort or more.
    pub(super) paying: u64,
    /// The sum of their efforts.
    pub(super) paid: u64,
    /// Clients that left the queue for a rendezvous.
    pub(super) served: u64,
    /// Clients that the rate would have let leave.
    pub(super) allowed: u64,
    /// Whether clients wait long at the end of this time.
    pub(super) is_congested: bool,
}

/// The effort that a process asks for from now on, if there is a reason to set it. It has asked for
/// `own` so far, and descriptors name `suggested`, which another node may have asked for.
pub(super) fn next(own: u32, suggested: u32, load: QueueLoad, may_fall: bool) -> Option<u32> {
    let QueueLoad { paying, paid, served, allowed, is_congested } = load;
    if is_congested && paying > served {
        // A step is worth an upload, and a few dear solutions do not decide it.
        let least = (suggested + suggested / 4).max(POW_EFFORT_MIN);
        let price = u32::try_from(paid / served.max(1)).unwrap_or(u32::MAX);
        return Some(price.clamp(least, 4 * least).min(POW_EFFORT_MAX));
    }
    if is_congested && 2 * paying >= served {
        return Some(suggested);
    }
    let lowest = if is_congested { suggested.min(POW_EFFORT_MIN) } else { 0 };
    // Half the effort would double a flood that pays, and the queue would be congested again.
    let lower = if 2 * paying >= allowed { own * 4 / 5 } else { own / 2 };
    may_fall.then_some(if lower < POW_EFFORT_MIN { lowest } else { lower })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::next;
    use crate::intro::pow::queue::EffortQueue;
    use crate::limits::{POW_EFFORT_MAX, POW_EFFORT_MIN, POW_FALL_SECONDS, POW_UPDATE_SECONDS};

    /// A queue of 20 a second with two honest clients a second, for so many seconds. `flood` says,
    /// by second and suggested effort, how many others come and with which effort. Returns the
    /// effort in each second, and how many honest clients were served.
    fn simulate(seconds: u64, flood: impl Fn(u64, u32) -> (u32, u32)) -> (Vec<u32>, u64) {
        let start = Instant::now();
        let mut queue = EffortQueue::new(20, 20, start);
        let (mut effort, mut set_at, mut efforts, mut honest) = (0, 0, Vec::new(), 0);
        for second in 0..seconds {
            let now = start + Duration::from_secs(second);
            let (count, paid) = flood(second, effort);
            (0..count).for_each(|_| queue.push(false, paid, effort, now));
            (0..2).for_each(|_| queue.push(true, effort, effort, now));
            honest += std::iter::from_fn(|| queue.pop(now, |_| true)).map(u64::from).sum::<u64>();
            let may_fall = second - set_at >= POW_FALL_SECONDS;
            if second % POW_UPDATE_SECONDS == 0
                && let Some(new) = next(effort, effort, queue.take_load(now), may_fall)
            {
                (effort, set_at) = (new, second);
            }
            efforts.push(effort);
        }
        (efforts, honest)
    }

    #[test]
    fn a_flood_that_pays_nothing_gets_the_lowest_effort_for_as_long_as_it_lasts() {
        let (efforts, honest) = simulate(900, |second, _| (if second < 600 { 200 } else { 0 }, 0));
        assert!(efforts[10..600].iter().all(|effort| *effort == POW_EFFORT_MIN), "{efforts:?}");
        assert_eq!(efforts[700], 0);
        assert!(honest >= 2 * (900 - 11), "{honest}");
    }

    #[test]
    fn a_flood_that_pays_is_outbid_and_the_effort_falls_after_it() {
        // The attacker can spend 20,000 a second, and 200 introductions.
        let (efforts, honest) = simulate(1800, |second, effort| match second {
            0..900 => ((20_000 / effort.max(1)).min(200), effort),
            _ => (0, 0),
        });
        assert!(efforts[60..900].iter().all(|one| (500..=4000).contains(one)), "{efforts:?}");
        assert_eq!(efforts[1799], 0);
        assert!(honest * 100 >= 2 * 1800 * 95, "{honest}");
    }

    #[test]
    fn the_effort_stays_0_below_the_rate_and_is_bounded_above_it() {
        assert!(simulate(300, |_, _| (17, 9000)).0.iter().all(|effort| *effort == 0));
        assert_eq!(simulate(300, |_, effort| (200, effort)).0[299], POW_EFFORT_MAX);
    }
}
