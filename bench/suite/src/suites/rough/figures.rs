//! The figures of `rough`: their names, the bounded values, and the suite's part of the report.
//! A sample is a slice of ten seconds, the period from one step to the next, or the whole run.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;

use super::NAME;
use crate::plot::{self, Panel};
use crate::report::section;
use crate::sample::{Sample, of_case};
use crate::suites::steady::case::Program;
use crate::suites::steady::figures::{LATE, LOST, SERVED, WRONG};

/// The case of the whole run.
pub(crate) const WHOLE: &str = "the whole run";
/// The case of the slices, whose rounds are their numbers.
pub(crate) const SLICE: &str = "each 10 s";
/// The length of a slice.
pub(crate) const SLICE_SECONDS: u64 = 10;

/// Clients that were served over a slow circuit.
pub(crate) const SLOW: &str = "on_a_slow_circuit";
/// The median time to a page.
pub(crate) const PAGE: &str = "seconds_to_page_p50";
/// The time from a fault's end to full service.
pub(crate) const RECOVERY: &str = "seconds_to_full_service";
/// The most links that one guard held from the subject's address.
pub(crate) const LINKS: &str = "links_at_a_guard";
/// Guards that have marked the address so far.
pub(crate) const MARKED: &str = "guards_that_marked";
/// Relays that the subject has dialled so far.
pub(crate) const DIALLED: &str = "relays_dialled";
/// Seconds without service in which the subject said that it was ready.
pub(crate) const READY_UNSERVED: &str = "seconds_ready_without_service";
/// 1 for a slice in which a step's fault lasts, else 0.
pub(crate) const FAULT: &str = "fault";
/// Actions of the weather that have failed.
pub(crate) const FAILED_ACTIONS: &str = "failed_actions";

/// The columns of the report.
const COLUMNS: [(&str, &str); 9] = [
    (SERVED, "served"),
    (LATE, "late"),
    (LOST, "lost"),
    (SLOW, "on a slow circuit"),
    (RECOVERY, "from the end to full service, s"),
    (LINKS, "links at a guard"),
    (MARKED, "guards that marked"),
    (DIALLED, "relays dialled"),
    (READY_UNSERVED, "ready without service, s"),
];
/// The subjects, in the order of the report.
const PROGRAMS: [Program; 2] = [Program::RustBalance, Program::CTor];

/// Returns each bound's name and value; `None` where the run lacks a subject for the bound.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 4] {
    let of = |program, figure| select(samples, program, WHOLE).next()?.values.get(figure).copied();
    let ours = |figure| of(Program::RustBalance, figure);
    // A slice in which a client process of either subject was stuck counts for neither.
    let [own, theirs] = PROGRAMS.map(|program| select(samples, program, SLICE));
    let valid = own.zip(theirs).filter(|(own, theirs)| own.void.is_none() && theirs.void.is_none());
    let lost = valid.map(|(own, theirs)| (own.values[LOST], theirs.values[LOST]));
    let lost = lost.reduce(|sums, slice| (sums.0 + slice.0, sums.1 + slice.1));
    // Beside a C tor that has lost none, one lost client has to miss the bound.
    let ratio = |(own, theirs): (f64, f64)| own / theirs.max(0.5);
    [
        ("rough.lost", lost.map(ratio)),
        ("rough.dialled", ours(DIALLED).zip(of(Program::CTor, DIALLED)).map(ratio)),
        ("rough.marked", ours(MARKED)),
        ("rough.wrong", ours(WRONG)),
    ]
}

/// Returns the suite's part of the report, and draws its picture into `dir`.
pub(crate) fn report(dir: &Path, samples: &[Sample]) -> Result<String> {
    let is_period = |sample: &&Sample| sample.suite == NAME && sample.case != SLICE;
    let mut periods: Vec<&Sample> = samples.iter().filter(is_period).collect();
    if periods.is_empty() {
        return Ok(String::new());
    }
    periods.sort_by_key(|one| (one.case != WHOLE, one.round, one.subject != PROGRAMS[0].name()));
    let mut rows = String::new();
    for Sample { case, subject, values, .. } in &periods {
        let cell = |figure| values.get(figure).map_or(String::new(), |value| format!("{value:.0}"));
        writeln!(
            rows,
            "| {case} | {subject} | {} |",
            COLUMNS.map(|(name, _)| cell(name)).join(" | ")
        )?;
    }
    let mut text = section(
        "On a rough network\n\n![The run in slices of 10 s](rough.svg)\n\n\
         Grey marks the faults, in the order of the table.",
        &format!("weather | subject | {}", COLUMNS.map(|(_, title)| title).join(" | ")),
        &rows,
    );
    if let Some(failed) = periods[0].values.get(FAILED_ACTIONS).filter(|failed| **failed > 0.0) {
        writeln!(text, "\n**{failed} actions of the weather have failed.**")?;
    }
    let series = |program, figure| -> Vec<f64> {
        let value = |one: &Sample| one.values.get(figure).copied().unwrap_or_default();
        select(samples, program, SLICE).map(value).collect()
    };
    let drawn = [LOST, SLOW, LINKS, MARKED, DIALLED, READY_UNSERVED];
    let panel = |(figure, title): &(&'static str, &'static str)| Panel {
        title,
        series: PROGRAMS.map(|program| (program.name(), series(program, *figure))).into(),
    };
    let panels: Vec<Panel> =
        COLUMNS.iter().filter(|(name, _)| drawn.contains(name)).map(panel).collect();
    let shaded: Vec<bool> = series(PROGRAMS[0], FAULT).iter().map(|fault| *fault > 0.0).collect();
    plot::timeline(&dir.join("rough.svg"), SLICE_SECONDS as f64 / 60.0, &shaded, &panels)?;
    Ok(text)
}

/// Returns one subject's samples of a case.
fn select<'a>(
    samples: &'a [Sample],
    program: Program,
    case: &'a str,
) -> impl Iterator<Item = &'a Sample> {
    of_case(samples, (NAME, case)).filter(move |one| one.subject == program.name())
}
