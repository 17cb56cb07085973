//! Turns the visits of a trial into its figures, without I/O.

use std::fmt::Write as _;
use std::time::Duration;

use rustbalance_load::Failure;
use serde_json::Value;

use super::figures::{HAS_RECOVERED, LOST, OF_WHAT_FITS, RECOVERY, SMALL_SERVED, WHOLE};
use super::plan::CrowdPlan;
use crate::sample::{Values, median_of};

/// The fewest visitors that can show a recovery: 95 % of them allow for one loss.
const RECOVERY_VISITORS: usize = 20;

/// One visitor's attempt to get a page. Times count from the trial's beginning.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// Whether it asked for an occasional small page.
    pub is_small: bool,
    /// Its place among the visitors of its load, from 0.
    pub number: usize,
    /// When it was due.
    pub begun: Duration,
    /// When the page was whole, or the visitor left.
    pub ended: Duration,
    /// The bytes that arrived.
    pub bytes: u64,
    /// Why it failed, if it did.
    pub outcome: Result<(), Failure>,
}

impl Attempt {
    /// Returns whether the whole page arrived in time.
    pub(crate) fn is_served(&self) -> bool {
        self.outcome.is_ok()
    }
}

/// Returns the figures of the load at place `step`. A visit counts where it ends, so that no page
/// counts which had the link to itself after the crowd.
pub(crate) fn count(plan: &CrowdPlan, step: usize, attempts: &[Attempt]) -> Values {
    let span = plan.timing.counted_span(step);
    let counted = attempts.iter().filter(|attempt| span.contains(&attempt.ended));
    let (small, pages): (Vec<Attempt>, Vec<Attempt>) = counted.partition(|one| one.is_small);
    let whole = served(&pages);
    let fit = plan.pages_that_fit(served(&small));
    let mut values = Values::from([
        ("visitors", pages.len() as f64),
        (WHOLE, whole as f64),
        ("pages_that_fit", fit),
        (OF_WHAT_FITS, 100.0 * whole as f64 / fit),
        (LOST, percent(pages.len() - whole, pages.len())),
    ]);
    values.extend(median_seconds(&pages).map(|seconds| ("page_s_p50", seconds)));
    if plan.is_crowd(plan.loads[step]) {
        values.insert(SMALL_SERVED, percent(served(&small), small.len()));
    }
    values
}

/// Returns the time from `crowd_end` until the first served visitor from whom on 95 % are served,
/// of at least [`RECOVERY_VISITORS`]. `attempts` are in the order of their beginning.
pub(crate) fn recovery(attempts: &[Attempt], crowd_end: Duration) -> Option<Duration> {
    let later = decided_after(attempts, crowd_end);
    let is_good = |rest: &&[Attempt]| {
        rest.len() >= RECOVERY_VISITORS
            && rest[0].is_served()
            && 100 * served(rest) >= 95 * rest.len()
    };
    let rest = (0..later.len()).map(|first| &later[first..]).find(is_good)?;
    Some(rest[0].begun - crowd_end)
}

/// Returns the figures of the time after a crowd. Without a recovery, its time is the latest at
/// which one could have been seen.
pub(crate) fn recovery_figures(attempts: &[Attempt], crowd_end: Duration) -> Values {
    let later = decided_after(attempts, crowd_end);
    let found = recovery(attempts, crowd_end);
    let latest = later.iter().rev().nth(RECOVERY_VISITORS - 1).map(|one| one.begun - crowd_end);
    let mut values = Values::from([(HAS_RECOVERED, f64::from(found.is_some()))]);
    values.extend(found.or(latest).map(|time| (RECOVERY, time.as_secs_f64())));
    values.extend(median_seconds(&later).map(|seconds| ("page_afterwards_s_p50", seconds)));
    values
}

/// Returns whether RustBalance's status calls a link full. That of an older build never does.
pub(crate) fn has_full_link(status: &Value) -> bool {
    status["full_links"].as_u64().is_some_and(|count| count > 0)
}

/// Returns a line for each visit.
pub(crate) fn list(attempts: &[Attempt]) -> String {
    let mut text = "begun_s ended_s kind bytes outcome\n".to_owned();
    for Attempt { is_small, begun, ended, bytes, outcome, .. } in attempts {
        let [begun, ended] = [begun, ended].map(Duration::as_secs_f64);
        let kind = if *is_small { "small" } else { "page" };
        let _ = writeln!(text, "{begun:.1} {ended:.1} {kind} {bytes} {outcome:?}");
    }
    text
}

/// Returns the visits since `crowd_end`, up to the first that is still under way. Lost visitors end
/// last, so those behind that one would look too good.
fn decided_after(attempts: &[Attempt], crowd_end: Duration) -> Vec<Attempt> {
    let later = attempts.iter().filter(|attempt| attempt.begun >= crowd_end).enumerate();
    later.take_while(|(place, attempt)| attempt.number == *place).map(|(_, one)| *one).collect()
}

fn served(attempts: &[Attempt]) -> usize {
    attempts.iter().filter(|attempt| attempt.is_served()).count()
}

/// Returns no number if `all` is 0.
fn percent(part: usize, all: usize) -> f64 {
    100.0 * part as f64 / all as f64
}

/// Returns the median time of the pages that arrived.
fn median_seconds(attempts: &[Attempt]) -> Option<f64> {
    let arrived = attempts.iter().filter(|attempt| attempt.is_served());
    median_of(arrived.map(|attempt| attempt.ended.saturating_sub(attempt.begun).as_secs_f64()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::plan::{CrowdCase, CrowdSubject, Timing};
    use super::{
        Attempt, CrowdPlan, Duration, Failure, HAS_RECOVERED, LOST, OF_WHAT_FITS, RECOVERY,
        SMALL_SERVED, WHOLE, count, has_full_link, recovery, recovery_figures,
    };
    use crate::bench::Level;

    /// Returns one visit a second from the second `first` on. A served one takes 5 s.
    fn visits(first: u64, count: usize, is_served: impl Fn(usize) -> bool) -> Vec<Attempt> {
        let visit = |number: usize| {
            let begun = Duration::from_secs(first + number as u64);
            let (seconds, outcome) =
                if is_served(number) { (5, Ok(())) } else { (30, Err(Failure::ShortBody)) };
            let ended = begun + Duration::from_secs(seconds);
            Attempt { is_small: false, number, begun, ended, bytes: 0, outcome }
        };
        (0..count).map(visit).collect()
    }

    #[test]
    fn only_visits_that_end_between_the_sixtieth_second_and_the_crowds_end_count() {
        let plan = CrowdPlan {
            case: CrowdCase::Guards,
            subject: CrowdSubject::Ours,
            loads: vec![2.0],
            bytes_per_second: 500_000,
            guard_pair: None,
            timing: Timing::of(Level::Quick),
        };
        let of = |attempts: &[Attempt], figure| count(&plan, 0, attempts)[figure].round();
        let at_the_edges = visits(0, 120, |number| !(55..115).contains(&number));
        assert_eq!([WHOLE, LOST].map(|figure| of(&at_the_edges, figure)), [0.0, 100.0]);
        let mut mixed = visits(0, 120, |number| number % 4 > 0);
        let figures = [WHOLE, LOST, OF_WHAT_FITS].map(|figure| of(&mixed, figure));
        assert_eq!(figures, [45.0, 25.0, 46.0]);
        let small = visits(0, 120, |number| number % 2 > 0);
        mixed.extend(small.into_iter().map(|attempt| Attempt { is_small: true, ..attempt }));
        let figures = [WHOLE, SMALL_SERVED, OF_WHAT_FITS].map(|figure| of(&mixed, figure));
        assert_eq!(figures, [45.0, 50.0, 49.0]);
    }

    #[test]
    fn a_recovery_begins_with_the_visitor_from_whom_on_nineteen_of_twenty_are_served() {
        let end = Duration::from_secs(120);
        let seconds = |attempts: &[Attempt]| recovery(attempts, end).map(|time| time.as_secs());
        assert_eq!(seconds(&visits(120, 20, |_| true)), Some(0));
        assert_eq!(seconds(&visits(120, 19, |_| true)), None);
        assert_eq!(seconds(&visits(120, 40, |number| number >= 12 && number != 20)), Some(12));
        let mut one_under_way = visits(120, 30, |_| true);
        one_under_way.remove(3);
        assert_eq!(seconds(&one_under_way), None);
        let never = recovery_figures(&visits(120, 60, |number| number % 5 > 0), end);
        assert_eq!([never[HAS_RECOVERED], never[RECOVERY]], [0.0, 40.0]);
    }

    #[test]
    fn a_status_without_the_field_has_no_full_link() {
        let of = |count| has_full_link(&json!({ "full_links": count }));
        assert!(of(1) && !of(0));
        assert!(!has_full_link(&json!({})));
    }
}
