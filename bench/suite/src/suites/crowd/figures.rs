//! The bounded figures of `crowd`, its table and its picture.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;
use clap::ValueEnum as _;

use super::NAME;
use super::plan::{CROWDS, CrowdCase, CrowdSubject, LOADS, WITH_ROOM};
use crate::cost::{BUSY, FULL_PERCENT};
use crate::plot::{self, Curves};
use crate::report::section;
use crate::sample::{self, Sample, of_case};

/// The pages that arrived whole.
pub(super) const WHOLE: &str = "whole_pages";
/// Those, of the pages that the limit carries.
pub(super) const OF_WHAT_FITS: &str = "percent_of_what_fits";
/// The visitors who left without their page.
pub(super) const LOST: &str = "lost_percent";
/// The occasional small pages that arrived.
pub(super) const SMALL_SERVED: &str = "small_pages_served_percent";
/// The time from the crowd's end until visitors are served again.
pub(super) const RECOVERY: &str = "recovery_s";
/// 1 if they were. With 0, [`RECOVERY`] is a time that the recovery has exceeded.
pub(super) const HAS_RECOVERED: &str = "has_recovered";
/// The time from a load's beginning until the status has a full link; missing if it has none.
pub(super) const FULL_AFTER: &str = "status_full_after_s";
/// The bytes that have passed the uplink or the limited guards, of those that their rate allows.
pub(super) const LIMIT_USED: &str = "limit_used_percent";

/// The cases in which pages of one piece meet the full rate.
const LIMITS: [CrowdCase; 2] = [CrowdCase::Uplink, CrowdCase::Guards];

/// A bound's name, cases and loads, and the figure whose worst value counts.
#[derive(Clone, Copy)]
struct CrowdBound(&'static str, &'static [CrowdCase], &'static [f64], &'static str);

const BOUNDS: [CrowdBound; 6] = [
    CrowdBound("crowd.uplink", &[CrowdCase::Uplink], &CROWDS, OF_WHAT_FITS),
    CrowdBound("crowd.guards", &[CrowdCase::Guards], &CROWDS, OF_WHAT_FITS),
    CrowdBound("crowd.small-pages", &LIMITS, &CROWDS, SMALL_SERVED),
    CrowdBound("crowd.recovery", &LIMITS, &CROWDS, RECOVERY),
    CrowdBound("crowd.one-guard", &[CrowdCase::OneGuard], &[WITH_ROOM], LOST),
    CrowdBound("crowd.with-room", &LIMITS, &[WITH_ROOM], LOST),
];

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 6] {
    BOUNDS.map(|bound| {
        // A load without a figure might have been the worst.
        let figures: Option<Vec<f64>> = bound.figures(samples).into_iter().collect();
        (bound.name(), figures.and_then(|figures| bound.worst(figures)))
    })
}

/// Returns the worst value of the bound `name` among the loads that are not void. A void load can
/// only make that worse.
pub(crate) fn worst_valid(name: &str, samples: &[Sample]) -> Option<f64> {
    let bound = BOUNDS.iter().find(|bound| bound.name() == name)?;
    bound.worst(bound.figures(samples).into_iter().flatten())
}

/// Returns whether the run had none of the cases and loads of the bound `name` for RustBalance.
pub(crate) fn is_left_out(name: &str, samples: &[Sample]) -> bool {
    BOUNDS.iter().any(|bound| bound.name() == name && bound.figures(samples).is_empty())
}

/// Returns the table for the report's first page, and draws its picture; empty without a run.
pub(crate) fn report(dir: &Path, samples: &[Sample]) -> Result<String> {
    let mut rows = String::new();
    for case in CrowdCase::value_variants() {
        for load in LOADS {
            for subject in CrowdSubject::value_variants() {
                if !was_run(samples, &case.name_at(load), *subject) {
                    continue;
                }
                let cells = cells(samples, *case, load, *subject);
                let cells = cells.unwrap_or_else(|| "[void](#void-rounds)".to_owned());
                let _ =
                    writeln!(rows, "| {} | {load} | {} | {cells} |", case.name(), subject.name());
            }
        }
    }
    let mut text = section(
        "A crowd\n\nThe load is a multiple of the pages that fit through the limit.",
        "case | load | subject | whole pages | % of what fits | lost, % | small pages served, % | \
         recovery, s | status says full after, s | limit used, % | CPUs busy, %",
        &rows,
    );
    let mut panels =
        Vec::from([LIMITS[0], LIMITS[1], CrowdCase::Browsers].map(|case| curves(samples, case)));
    panels.retain(|panel| panel.series.iter().any(|(_, points)| !points.is_empty()));
    if !panels.is_empty() {
        let units = ["offered load, times the capacity", "whole pages, % of what fits"];
        let ideal = [(0.0, 0.0), (1.0, 100.0), (CROWDS[1], 100.0)];
        plot::curves(&dir.join("crowd.svg"), units, &ideal, &panels)?;
        text.push_str("\n![Whole pages against the offered load](crowd.svg)\n");
    }
    Ok(text)
}

impl CrowdBound {
    fn name(self) -> &'static str {
        self.0
    }

    /// Returns RustBalance's figure at each of the loads that the run had; `None` for a void one.
    fn figures(self, samples: &[Sample]) -> Vec<Option<f64>> {
        let CrowdBound(_, cases, loads, figure) = self;
        let was_run = |case: &String| was_run(samples, case, CrowdSubject::Ours);
        let mut names = Vec::new();
        for case in cases {
            let mut run = loads.iter().map(|load| case.name_at(*load)).filter(was_run);
            // Only the last load of a trial has a recovery.
            if figure == RECOVERY { names.extend(run.next_back()) } else { names.extend(run) }
        }
        names.iter().map(|case| median(samples, case, CrowdSubject::Ours, figure)).collect()
    }

    fn worst(self, figures: impl IntoIterator<Item = f64>) -> Option<f64> {
        let CrowdBound(.., figure) = self;
        let worse = if [RECOVERY, LOST].contains(&figure) { f64::max } else { f64::min };
        figures.into_iter().reduce(worse)
    }
}

fn was_run(samples: &[Sample], case: &str, subject: CrowdSubject) -> bool {
    of_case(samples, (NAME, case)).any(|one| one.subject == subject.name())
}

fn median(samples: &[Sample], case: &str, subject: CrowdSubject, figure: &str) -> Option<f64> {
    sample::median(samples, (NAME, case), &[subject.name()], figure)
}

/// Returns the figures of one row of the table; `None` if each of its rounds is void.
fn cells(samples: &[Sample], case: CrowdCase, load: f64, subject: CrowdSubject) -> Option<String> {
    let of = |figure| median(samples, &case.name_at(load), subject, figure);
    let cell = |figure| of(figure).map_or(String::new(), |value| format!("{value:.0}"));
    let over = if of(HAS_RECOVERED).is_some_and(|has| has < 1.0) { "over " } else { "" };
    let warning = if of(BUSY)? >= FULL_PERCENT { ", **the machine was full**" } else { "" };
    let cells = [
        cell(WHOLE),
        // The other guard has no limit.
        if case == CrowdCase::OneGuard { String::new() } else { cell(OF_WHAT_FITS) },
        cell(LOST),
        cell(SMALL_SERVED),
        of(RECOVERY).map_or(String::new(), |seconds| format!("{over}{seconds:.0}")),
        cell(FULL_AFTER),
        cell(LIMIT_USED),
        cell(BUSY) + warning,
    ];
    Some(cells.join(" | "))
}

fn curves(samples: &[Sample], case: CrowdCase) -> Curves {
    let curve = |subject: &CrowdSubject| {
        let point =
            |load| Some((load, median(samples, &case.name_at(load), *subject, OF_WHAT_FITS)?));
        (subject.name(), LOADS.into_iter().filter_map(point).collect())
    };
    Curves {
        title: case.name(),
        series: CrowdSubject::value_variants().iter().map(curve).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        BUSY, CrowdCase, CrowdSubject, HAS_RECOVERED, NAME, OF_WHAT_FITS, RECOVERY, Sample,
        bounded, is_left_out, report,
    };

    fn uplink(load: f64, values: &[(&'static str, f64)]) -> Sample {
        let case = CrowdCase::Uplink.name_at(load);
        Sample::new((NAME, &case), CrowdSubject::Ours.name(), 0, values.iter().copied())
    }

    #[test]
    fn a_bound_has_its_worst_load_and_no_figure_if_one_load_is_void() {
        let mut samples = [
            uplink(1.2, &[(OF_WHAT_FITS, 10.0)]),
            uplink(2.0, &[(OF_WHAT_FITS, 90.0)]),
            uplink(4.0, &[(OF_WHAT_FITS, 75.0), (RECOVERY, 12.0)]),
        ];
        let figures = |samples: &[Sample]| bounded(samples).map(|(_, figure)| figure);
        assert_eq!(figures(&samples), [Some(75.0), None, None, Some(12.0), None, None]);
        samples[2].void = Some(String::new());
        assert_eq!(figures(&samples), [None; 6]);
        assert_eq!(super::worst_valid("crowd.uplink", &samples), Some(90.0));
        assert!(!is_left_out("crowd.uplink", &samples) && is_left_out("crowd.guards", &samples));
    }

    #[test]
    fn the_table_shows_a_full_machine_and_a_recovery_that_did_not_come() {
        let place = kit::Place::new();
        let values = [(OF_WHAT_FITS, 3.0), (RECOVERY, 35.0), (HAS_RECOVERED, 0.0), (BUSY, 97.0)];
        let text = report(&place.path(""), &[uplink(4.0, &values)]).expect("the picture is drawn");
        assert!(text.contains("| over 35 |  |  | 97, **the machine was full** |"), "{text}");
        assert!(place.path("crowd.svg").exists());
    }
}
