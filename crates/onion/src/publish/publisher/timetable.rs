//! Schedules the rounds of one time period.
//!
//! Each period has its own timetable, as in C tor and arti, and the regular rounds of two periods
//! never begin together. Otherwise someone who runs an HSDir of each period could link the two
//! blinded keys to one service. The publisher requests rounds of all periods at once only for
//! urgent changes, such as a lost instance or new introduction points.
//!
//! This module takes the time as an argument, so that a test can drive it.

use std::time::{Duration, Instant};

use rand::{CryptoRng, RngExt as _};

use super::pacing::Pacing;
use crate::limits;

/// How soon a requested round may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// Within the normal rate limit.
    Paced,
    /// The proof-of-work effort or the authorized clients have changed. Such rounds have a separate
    /// rate limit, so they can begin earlier.
    AccessChange,
    /// An instance was lost. Such rounds have a separate rate limit too.
    InstanceLost,
    /// Ignores the rate limits, because no introduction point that clients know works any more.
    Unpaced,
    /// Ignores the rate limits and does not wait for further changes, because this machine takes
    /// over the publishing from another machine.
    Takeover,
}

#[derive(Debug)]
pub(super) struct Timetable {
    /// When a round may begin.
    pacing: Pacing,
    /// When the published descriptor is due for replacement, even if nothing changes.
    republish_at: Option<Instant>,
    /// The number of consecutive rounds in which an HSDir refused a descriptor.
    refused_rounds: u32,
}

/// The minimum time between the regular rounds of two periods.
const ROUND_GAP_MIN: Duration = Duration::from_secs(limits::REPUBLISH_APART_SECONDS);

impl Timetable {
    /// Creates the timetable of a new period, with its first round already requested.
    pub(super) fn new(now: Instant) -> Timetable {
        let mut pacing = Pacing::new(now);
        pacing.want(now);
        Timetable { pacing, republish_at: None, refused_rounds: 0 }
    }

    pub(super) fn request_round(&mut self, urgency: Urgency, now: Instant) {
        match urgency {
            Urgency::Paced => self.pacing.want(now),
            Urgency::AccessChange => self.pacing.want_for_access(now),
            Urgency::InstanceLost => self.pacing.want_soon(now),
            Urgency::Unpaced => self.pacing.want_now(now),
            Urgency::Takeover => self.pacing.want_at_once(now),
        }
    }

    /// Requests a round if the published descriptor is due for replacement.
    pub(super) fn poll(&mut self, now: Instant) {
        if self.republish_at.take_if(|at| *at <= now).is_some() {
            self.pacing.want(now);
        }
    }

    /// Returns whether the requested round begins now. If so, clears the request.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        self.pacing.take(now)
    }

    /// Returns when the requested round may begin; `None` if no round is requested.
    pub(super) fn next_round(&self) -> Option<Instant> {
        self.pacing.next_round()
    }

    pub(super) fn republish_at(&self) -> Option<Instant> {
        self.republish_at
    }

    /// Records that a round has begun, and schedules the next one at a random time. `was_refused`
    /// is whether an HSDir refused the previous round. `others` are the times of the next rounds of
    /// the other periods, which this period avoids.
    pub(super) fn note_begun(
        &mut self,
        was_refused: bool,
        others: &[Instant],
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) {
        if !was_refused {
            self.refused_rounds = 0;
        }
        self.republish_at = Some(republish_time(others, now, rng));
    }

    /// Records that a round could not be built, and requests another one after a pause.
    pub(super) fn note_failed(&mut self, now: Instant) {
        self.pacing.want(now + Duration::from_secs(limits::PUBLISH_ROUND_INTERVAL_SECONDS));
    }

    /// Records that an HSDir has refused a descriptor, and brings the next round forward. The wait
    /// doubles with each consecutive round that is refused.
    pub(super) fn note_refused(&mut self, now: Instant) {
        let wait = limits::REFUSED_WAIT_SECONDS_MIN << self.refused_rounds.min(16);
        let wait = Duration::from_secs(wait.min(limits::REFUSED_WAIT_SECONDS_MAX));
        self.refused_rounds = self.refused_rounds.saturating_add(1);
        self.republish_at = Some(self.republish_at.map_or(now + wait, |at| at.min(now + wait)));
    }
}

/// Returns a random time for the next round, at least [`ROUND_GAP_MIN`] away from each time in
/// `others`.
fn republish_time(others: &[Instant], now: Instant, rng: &mut dyn CryptoRng) -> Instant {
    let bounds = limits::REPUBLISH_SECONDS_MIN * 1000..=limits::REPUBLISH_SECONDS_MAX * 1000;
    let mut draw = || now + Duration::from_millis(rng.random_range(bounds.clone()));
    let is_apart = |at: &Instant| {
        let distance = |other: &Instant| {
            at.saturating_duration_since(*other).max(other.saturating_duration_since(*at))
        };
        others.iter().all(|other| distance(other) >= ROUND_GAP_MIN)
    };
    // With these limits, at least three of four random times are far enough from `others`.
    let drawn = std::iter::repeat_with(&mut draw).take(64).find(is_apart);
    drawn.unwrap_or_else(|| others.iter().max().map_or(now, |last| *last + ROUND_GAP_MIN))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rustbalance_types::clock;

    use super::{ROUND_GAP_MIN, Timetable, Urgency};
    use crate::limits;

    /// Two periods, as the publisher drives them.
    struct Clock {
        /// The time.
        now: Instant,
        /// Each period's.
        periods: [Timetable; 2],
        /// Rounds that have begun.
        begun: Vec<(Instant, usize)>,
    }

    impl Clock {
        /// Two periods that have just begun.
        fn new() -> Clock {
            let now = clock::now();
            Clock { now, periods: [Timetable::new(now), Timetable::new(now)], begun: Vec::new() }
        }

        /// What the publisher does on each event.
        fn apply(&mut self) {
            for period in 0..2 {
                self.periods[period].poll(self.now);
                if self.periods[period].take_due(self.now) {
                    let others: Vec<Instant> =
                        self.periods[1 - period].republish_at().into_iter().collect();
                    self.periods[period].note_begun(false, &others, self.now, &mut rand::rng());
                    self.begun.push((self.now, period));
                }
            }
        }

        /// Let the time pass, from event to event.
        fn pass(&mut self, duration: Duration) {
            let end = self.now + duration;
            loop {
                let times =
                    self.periods.iter().flat_map(|one| [one.next_round(), one.republish_at()]);
                let next = times.flatten().min().expect("a round is always to come");
                if next > end {
                    self.now = end;
                    return;
                }
                self.now = next.max(self.now);
                self.apply();
            }
        }
    }

    #[test]
    fn scheduled_rounds_of_two_periods_are_apart_and_each_in_its_time() {
        let mut clock = Clock::new();
        clock.pass(Duration::from_secs(2));
        assert_eq!(clock.begun.len(), 2, "both are published at the start");
        clock.pass(Duration::from_secs(100 * 24 * 3600));
        let scheduled = &clock.begun[2..];
        assert!(scheduled.len() > 2 * 100 * 12, "{}", scheduled.len());
        for pair in scheduled.windows(2) {
            let apart = pair[1].0 - pair[0].0;
            let least = ROUND_GAP_MIN - Duration::from_secs(1);
            assert!(pair[0].1 == pair[1].1 || apart >= least, "{apart:?}");
        }
        for period in 0..2 {
            let own = clock.begun.iter().filter(|(_, one)| *one == period);
            let own: Vec<Instant> = own.map(|(at, _)| *at).collect();
            let waits: Vec<u64> =
                own.windows(2).map(|pair| (pair[1] - pair[0]).as_secs()).collect();
            let bounds = limits::REPUBLISH_SECONDS_MIN..=limits::REPUBLISH_SECONDS_MAX + 1;
            assert!(waits.iter().all(|wait| bounds.contains(wait)), "{waits:?}");
            let distinct = std::collections::BTreeSet::from_iter(&waits);
            assert!(distinct.len() > waits.len() / 3, "they are random: {waits:?}");
        }
    }

    #[test]
    fn a_lost_instance_starts_the_rounds_of_both_at_once() {
        let mut clock = Clock::new();
        clock.pass(Duration::from_secs(30 * 60));
        clock.begun.clear();
        for period in &mut clock.periods {
            period.request_round(Urgency::InstanceLost, clock.now);
        }
        let lost = clock.now;
        clock.pass(Duration::from_secs(10));
        let debounce = Duration::from_millis(limits::PUBLISH_DEBOUNCE_MS);
        assert_eq!(clock.begun, [(lost + debounce, 0), (lost + debounce, 1)]);
        // From then on each goes its own way again.
        clock.begun.clear();
        clock.pass(Duration::from_secs(limits::REPUBLISH_SECONDS_MAX + 1));
        assert!(clock.begun.len() >= 2 && clock.begun[0].0 != clock.begun[1].0);
    }

    #[test]
    fn times_are_apart_even_where_the_rng_would_not_find_one() {
        let now = clock::now();
        let every = (0..3 * 3600).step_by(60).map(|second| now + Duration::from_secs(second));
        let others: Vec<Instant> = every.collect();
        let at = super::republish_time(&others, now, &mut rand::rng());
        assert!(others.iter().all(|other| at - *other >= ROUND_GAP_MIN));
    }

    #[test]
    fn refusals_bring_the_next_round_forward_ever_less() {
        let now = clock::now();
        let mut times = Timetable::new(now);
        let rng = &mut rand::rng();
        times.note_begun(false, &[], now, rng);
        let mut last = Duration::ZERO;
        for _ in 0..12 {
            times.note_refused(now);
            let wait = times.republish_at().expect("it is due") - now;
            assert!(wait >= last && wait <= Duration::from_secs(limits::REFUSED_WAIT_SECONDS_MAX));
            last = wait;
            times.note_begun(true, &[], now, rng);
        }
        assert_eq!(last, Duration::from_secs(limits::REFUSED_WAIT_SECONDS_MAX));
        times.note_begun(false, &[], now, rng);
        times.note_refused(now);
        let wait = times.republish_at().expect("it is due") - now;
        assert_eq!(wait, Duration::from_secs(limits::REFUSED_WAIT_SECONDS_MIN));
    }
}
