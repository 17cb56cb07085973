//! Judges whether a link carries less than its clients ask for. All engines on a link share one
//! [`LinkPressure`]: each reports about once a second while it sends, and any thread may read it.
//!
//! | state | while | effect |
//! |---|---|---|
//! | *congested* | an engine's cells wait for over a second | new clients take another guard |
//! | *full* | it has been congested for [`limits::FULL_SECONDS`] | the status says so |
//! | *overloaded* | most [answers](crate::answer) are abandoned | answers go one after another |
//!
//! A link that sends nothing at all gets no report, and so is in none of these states.

use std::ops::Range;
use std::time::{Duration, Instant};

use rustbalance_types::sync::Mutex;

use crate::limits;

/// How far the demand on one link exceeds what it carries.
#[derive(Debug, Default)]
pub struct LinkPressure(Mutex<PressureRecord>);

/// The states of a link at one moment; see the module's table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCondition {
    /// Whether cells wait for over a second.
    pub is_congested: bool,
    /// Whether that has lasted.
    pub is_full: bool,
    /// Whether the link finishes some answers before it serves others.
    pub is_overloaded: bool,
}

#[derive(Debug, Default)]
struct PressureRecord {
    /// The first and the last report of the latest congestion.
    congestion: Option<Range<Instant>>,
    /// The recent abandoned and complete answers, as of `faded_at`.
    abandoned: f64,
    complete: f64,
    faded_at: Option<Instant>,
    /// While the link is overloaded: when the counts last called for that.
    overloaded_at: Option<Instant>,
    abandoned_total: u64,
}

impl LinkPressure {
    /// Returns the link's states.
    pub fn condition(&self, now: Instant) -> LinkCondition {
        let mut record = self.0.lock();
        record.fade(now);
        record.judge(now);
        record.condition(now)
    }

    /// Returns the answers that were abandoned so far, and the clients that were turned away.
    pub fn abandoned_total(&self) -> u64 {
        self.0.lock().abandoned_total
    }

    /// Records that an engine's cells have waited for over a second.
    pub(crate) fn note_congested(&self, now: Instant) {
        let mut record = self.0.lock();
        let goes_on = record.has_report_within(limits::FULL_GAP, now);
        let earlier = record.congestion.take().filter(|_| goes_on);
        // Cores' clocks differ a little.
        record.congestion = Some(earlier.map_or(now..now, |span| span.start..span.end.max(now)));
    }

    /// Counts answers that have ended.
    pub(crate) fn note_answers(&self, abandoned: u32, complete: u32, now: Instant) {
        let mut record = self.0.lock();
        record.fade(now);
        record.abandoned += f64::from(abandoned);
        record.complete += f64::from(complete);
        record.abandoned_total += u64::from(abandoned);
        record.judge(now);
    }
}

impl PressureRecord {
    /// Whether congestion was reported less than `span` before `at`, or after `at`.
    fn has_report_within(&self, span: Duration, at: Instant) -> bool {
        self.congestion.as_ref().is_some_and(|congestion| at < congestion.end + span)
    }

    fn condition(&self, now: Instant) -> LinkCondition {
        let full_after = Duration::from_secs(limits::FULL_SECONDS);
        let has_lasted =
            self.congestion.as_ref().is_some_and(|span| span.start + full_after <= span.end);
        LinkCondition {
            is_congested: self.has_report_within(Duration::from_millis(limits::CONGESTED_MS), now),
            is_full: self.has_report_within(limits::FULL_GAP, now)
                && (has_lasted || self.overloaded_at.is_some()),
            is_overloaded: self.overloaded_at.is_some(),
        }
    }

    /// Brings both counts to the time `now`.
    fn fade(&mut self, now: Instant) {
        if self.abandoned + self.complete > 0.0
            && let Some(faded_at) = self.faded_at
        {
            let seconds = now.saturating_duration_since(faded_at).as_secs_f64();
            let kept = limits::ANSWERS_KEPT_EACH_SECOND.powf(seconds);
            self.abandoned *= kept;
            self.complete *= kept;
        }
        self.faded_at = self.faded_at.max(Some(now));
    }

    fn judge(&mut self, now: Instant) {
        let limits::AbandonedThreshold { count, share } = match self.overloaded_at {
            Some(_) => limits::OVERLOAD_ENDS_BELOW,
            None => limits::OVERLOAD_FROM,
        };
        if self.abandoned >= count && self.abandoned >= share * (self.abandoned + self.complete) {
            self.overloaded_at = Some(now);
        } else {
            let hold = Duration::from_secs(limits::OVERLOAD_HOLD_SECONDS);
            let is_still_full = self.has_report_within(limits::FULL_GAP, now);
            self.overloaded_at = self.overloaded_at.filter(|at| is_still_full && now < *at + hold);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{LinkCondition, LinkPressure};

    #[test]
    fn a_link_is_full_after_ten_seconds_of_congestion_and_not_after_two_short_spells() {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let pressure = LinkPressure::default();
        let states = |seconds| {
            let LinkCondition { is_congested, is_full, .. } = pressure.condition(at(seconds));
            (is_congested, is_full)
        };
        assert_eq!(states(0), (false, false));
        [0, 1, 10, 11].into_iter().for_each(|second| pressure.note_congested(at(second)));
        assert_eq!(states(11), (true, false));
        (12..=20).for_each(|second| pressure.note_congested(at(second)));
        assert_eq!([20, 24, 25].map(states), [(true, true), (false, true), (false, false)]);
    }

    #[test]
    fn a_link_is_overloaded_from_two_thirds_abandoned_until_under_a_tenth() {
        let start = clock::now();
        let is_overloaded_after = |answers: &[(u32, u32)], seconds| {
            let pressure = LinkPressure::default();
            for (abandoned, complete) in answers {
                pressure.note_answers(*abandoned, *complete, start);
            }
            pressure.condition(start + Duration::from_secs(seconds)).is_overloaded
        };
        assert!(!is_overloaded_after(&[(4, 0)], 0), "too few");
        assert!(!is_overloaded_after(&[(10, 6)], 0));
        assert!(is_overloaded_after(&[(10, 4)], 0));
        assert!(is_overloaded_after(&[(10, 4), (0, 85)], 0));
        assert!(!is_overloaded_after(&[(10, 4), (0, 87)], 0));
        assert!(is_overloaded_after(&[(10, 0)], 30) && !is_overloaded_after(&[(10, 0)], 60));
    }

    #[test]
    fn a_link_that_stays_full_tries_equal_shares_again_only_after_five_minutes() {
        let start = clock::now();
        let pressure = LinkPressure::default();
        pressure.note_answers(10, 0, start);
        let is_overloaded = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            pressure.note_congested(now);
            pressure.note_answers(0, 1000, now);
            pressure.condition(now).is_overloaded
        };
        assert_eq!((0..1000).take_while(is_overloaded).count(), 300);
    }
}
