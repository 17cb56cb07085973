//! The figures of `steady`: their names, the bounded values, and the suite's part of the report.
//! A sample is one period of a trial, and its case is `CASE: EVENT`.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;

use super::NAME;
use super::case::{Case, Program};
use super::schedule::Event;
use super::tally::NO_EVENT;
use crate::plot;
use crate::report::section;
use crate::sample::{Sample, Summary, median_of};

/// New clients that had their page within 5 s.
pub(crate) const SERVED: &str = "served";
/// New clients that had their page later.
pub(crate) const LATE: &str = "late";
/// New clients without a page.
pub(crate) const LOST: &str = "lost";
/// The longest time in which no new client got a page.
pub(crate) const GAP: &str = "seconds_without_service";
/// The time until the program reported the event's success.
pub(crate) const SECONDS: &str = "seconds";
/// Downloads that broke off.
pub(crate) const DOWNLOADS_CUT: &str = "downloads_cut";
/// Answers with a wrong byte.
pub(crate) const WRONG: &str = "wrong_answers";
/// Relays that a node dialled for the first time.
pub(crate) const GUARDS_ADDED: &str = "guards_added";
/// Pages that the removed client got.
pub(crate) const REMOVED_SERVED: &str = "removed_client_served";
/// The time from a crash to the far client's next page.
pub(crate) const NEXT_PAGE: &str = "seconds_to_next_page";
/// 1 if that client was not served with the descriptor that it held, else 0.
pub(crate) const REFETCHED: &str = "descriptor_failed";

/// New visitors in a period of `production`, where the other figures count pages.
pub(crate) const VISITORS: &str = "new_visitors";
/// The event of `production` in which one circuit opens a thousand streams.
pub(crate) const GREEDY_EVENT: &str = "greedy circuit";

/// Some periods of one program.
struct Selection<'a>(Vec<&'a Sample>);

impl<'a> Selection<'a> {
    /// Selects by case and event. A failure is selected with every event of its case, and a period
    /// with a stuck client process never.
    fn of(
        samples: &'a [Sample],
        program: Program,
        case: impl Fn(Case) -> bool,
        event: impl Fn(&str) -> bool,
    ) -> Selection<'a> {
        let is_selected = |sample: &&Sample| {
            let (own_case, own_event) = case_and_event(sample);
            sample.suite == NAME
                && sample.subject == program.name()
                && own_case.parse().is_ok_and(&case)
                && !sample.had_stuck_clients()
                && (sample.void.is_some() || event(own_event))
        };
        Selection(samples.iter().filter(is_selected).collect())
    }

    /// Reduces a figure's values: `None` without any, and no number after a failure.
    fn reduce(&self, figure: &str, reduce: fn(Vec<f64>) -> Option<f64>) -> Option<f64> {
        if self.0.iter().any(|sample| sample.void.is_some() && !sample.had_stuck_clients()) {
            return Some(f64::NAN);
        }
        let values = self.0.iter().filter_map(|sample| sample.values.get(figure).copied());
        reduce(values.collect())
    }

    fn sum(&self, figure: &str) -> Option<f64> {
        self.reduce(figure, |values| (!values.is_empty()).then(|| values.iter().sum()))
    }

    fn most(&self, figure: &str) -> Option<f64> {
        self.reduce(figure, |values| Some(Summary::of(values)?.most))
    }

    fn median(&self, figure: &str) -> Option<f64> {
        self.reduce(figure, median_of)
    }

    /// Returns how many of `per` new clients had one of these outcomes.
    fn share(&self, outcomes: &[&str], per: f64) -> Option<f64> {
        let sum = |names: &[&str]| names.iter().map(|name| self.sum(name)).sum::<Option<f64>>();
        Some(per * sum(outcomes)? / sum(&[SERVED, LATE, LOST])?)
    }
}

/// Returns each bound's name and value; `None` where the run had no case for the bound.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 10] {
    let ours = Program::RustBalance;
    let events = |program, wanted| {
        Selection::of(samples, program, |case| case == wanted, |event| event != NO_EVENT)
    };
    let upgrade = events(ours, Case::Upgrade);
    let crash = events(ours, Case::Crash);
    let next_pages =
        crash.median(NEXT_PAGE).zip(events(Program::CTor, Case::Crash).median(NEXT_PAGE));
    let counts = |event: &str| event != Event::Kill.name() && event != Event::Stall.name();
    let scheduled = Selection::of(samples, ours, |case| matches!(case, Case::Scheduled(_)), counts);
    // A stuck client process excuses no wrong byte and no added guard.
    let is_ours = |sample: &&Sample| sample.suite == NAME && sample.subject == ours.name();
    let all = Selection(samples.iter().filter(is_ours).collect());
    [
        ("steady.upgrade", upgrade.share(&[LATE, LOST], 100.0)),
        ("steady.upgrade-time", upgrade.most(SECONDS)),
        ("steady.restart", events(ours, Case::Restart).most(GAP)),
        ("steady.crash", next_pages.map(|(ours, theirs)| ours / theirs)),
        ("steady.crash-descriptor", crash.sum(REFETCHED)),
        ("steady.lost", scheduled.share(&[LOST], 1000.0)),
        ("steady.production", production_excess(samples)),
        ("steady.wrong", all.sum(WRONG)),
        ("steady.guards", all.sum(GUARDS_ADDED)),
        ("steady.removed", all.sum(REMOVED_SERVED)),
    ]
}

/// Returns the visitors that RustBalance has lost beyond C tor's in the worst event of
/// `production`, as a multiple of the margin: two visitors, or 2 % of the event's new ones. The
/// greedy circuit may cost only the margin, whatever it costs C tor.
fn production_excess(samples: &[Sample]) -> Option<f64> {
    let is_production = |case| case == Case::Production;
    let ours = Selection::of(samples, Program::RustBalance, is_production, |_| true);
    if ours.sum(LOST)?.is_nan() {
        return Some(f64::NAN);
    }
    let excess = |sample: &&Sample| {
        let (_, event) = case_and_event(sample);
        let theirs = Selection::of(samples, Program::CTor, is_production, |other| other == event);
        let allowed = if event == GREEDY_EVENT { 0.0 } else { theirs.sum(LOST)? };
        let margin = f64::max(2.0, 0.02 * sample.values.get(VISITORS)?);
        Some((sample.values.get(LOST)? - allowed) / margin)
    };
    ours.0.iter().map(excess).try_fold(0.0, |worst: f64, excess| Some(worst.max(excess?)))
}

/// Returns the suite's part of the report, and draws its picture into `dir`.
pub(crate) fn report(dir: &Path, samples: &[Sample]) -> Result<String> {
    let mut periods: Vec<&Sample> =
        samples.iter().filter(|sample| sample.suite == NAME && sample.void.is_none()).collect();
    if periods.is_empty() {
        return Ok(String::new());
    }
    periods.sort_by_key(|sample| &sample.case);
    let mut text = String::new();
    let mut rows = Vec::new();
    for group in periods.chunk_by(|a, b| a.case == b.case && a.subject == b.subject) {
        let Sample { case, subject, .. } = group[0];
        let times = group.len();
        let group = Selection(group.to_vec());
        let [served, late, lost] =
            [SERVED, LATE, LOST].map(|figure| group.sum(figure).unwrap_or_default());
        let cut = group.sum(DOWNLOADS_CUT).map_or(String::new(), |cut| cut.to_string());
        let gap = group.most(GAP).map_or(String::new(), |gap| format!("{gap:.1}"));
        let counts = format!("{times} | {served} | {late} | {lost}");
        writeln!(text, "| {case} | {subject} | {counts} | {cut} | {gap} |")?;
        rows.push((format!("{case}, {subject}"), [served, late, lost]));
    }
    plot::shares(&dir.join("steady.svg"), [SERVED, LATE, LOST], &rows)?;
    Ok(section(
        "Clients under steady load\n\n![Served, late and lost clients](steady.svg)",
        "case: event | subject | times | served | late | lost | downloads cut | \
         longest time without service, s",
        &text,
    ))
}

/// Returns the two parts of a sample's case.
fn case_and_event(sample: &Sample) -> (&str, &str) {
    sample.case.split_once(": ").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{LATE, LOST, NAME, SERVED, Sample, bounded};

    fn period(case: &str, subject: &str, [served, late, lost]: [f64; 3]) -> Sample {
        Sample::new((NAME, case), subject, 0, [(SERVED, served), (LATE, late), (LOST, lost)])
    }

    fn value(samples: &[Sample], name: &str) -> Option<f64> {
        bounded(samples).into_iter().find(|bound| bound.0 == name).expect("the bound exists").1
    }

    #[test]
    fn only_kills_and_stalls_may_lose_clients_and_a_failed_event_holds_no_bound() {
        let mut samples = vec![
            period("one-node: reload", "RustBalance", [490.0, 9.0, 1.0]),
            period("three-nodes+auth: restart", "RustBalance", [498.0, 0.0, 2.0]),
            period("one-node: kill", "RustBalance", [0.0, 0.0, 50.0]),
            period("one-node: stall", "RustBalance", [0.0, 0.0, 50.0]),
            period("one-node: restart", "C tor", [0.0, 0.0, 50.0]),
            period("upgrade: no event", "RustBalance", [100.0, 0.0, 0.0]),
            period("upgrade: upgrade", "RustBalance", [95.0, 3.0, 2.0]),
        ];
        assert_eq!(value(&samples, "steady.lost"), Some(3.0));
        assert_eq!(value(&samples, "steady.upgrade"), Some(5.0));
        assert_eq!(value(&samples, "steady.restart"), None);
        samples[2].void = Some("the process has ended".to_owned());
        assert!(value(&samples, "steady.lost").is_some_and(f64::is_nan));
    }
}
