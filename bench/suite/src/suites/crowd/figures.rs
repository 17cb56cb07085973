//! The bounded figures of `crowd`, its table and its picture.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;
use clap::ValueEnum as _;

use super::NAME;
use super::plan::{CROWDS, CrowdCase, CrowdSubject, LOADS, WITH_ROOM};
use crate::cost::{BUSY, FULL_PERCENT};
use crate::plot::{self, Curves};
use crate::sample::{Sample, summary};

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

/// A bound on the worst value of one figure.
struct CrowdBound {
    name: &'static str,
    cases: &'static [CrowdCase],
    loads: &'static [f64],
    figure: &'static str,
    /// Returns the worse of two values.
    worse: fn(f64, f64) -> f64,
}

const BOUNDS: [CrowdBound; 6] = [
    CrowdBound {
        name: "crowd.uplink",
        cases: &[CrowdCase::Uplink],
        loads: &CROWDS,
        figure: OF_WHAT_FITS,
        worse: f64::min,
    },
    CrowdBound {
        name: "crowd.guards",
        cases: &[CrowdCase::Guards],
        loads: &CROWDS,
        figure: OF_WHAT_FITS,
        worse: f64::min,
    },
    CrowdBound {
        name: "crowd.small-pages",
        cases: &LIMITS,
        loads: &CROWDS,
        figure: SMALL_SERVED,
        worse: f64::min,
    },
    CrowdBound {
        name: "crowd.recovery",
        cases: &LIMITS,
        loads: &CROWDS,
        figure: RECOVERY,
        worse: f64::max,
    },
    CrowdBound {
        name: "crowd.one-guard",
        cases: &[CrowdCase::OneGuard],
        loads: &[WITH_ROOM],
        figure: LOST,
        worse: f64::max,
    },
    CrowdBound {
        name: "crowd.with-room",
        cases: &LIMITS,
        loads: &[WITH_ROOM],
        figure: LOST,
        worse: f64::max,
    },
];

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 6] {
    BOUNDS.map(|bound| (bound.name, bound.worst(samples)))
}

/// Returns the worst value of the bound `name` among the loads that are not void. A void load can
/// only make that worse.
pub(crate) fn worst_valid(name: &str, samples: &[Sample]) -> Option<f64> {
    let bound = BOUNDS.iter().find(|bound| bound.name == name)?;
    let of = |case: &String| median(samples, case, CrowdSubject::Ours, bound.figure);
    bound.cases_in(samples).iter().filter_map(of).reduce(bound.worse)
}

/// Returns whether the run had none of the cases and loads of the bound `name` for RustBalance.
pub(crate) fn is_left_out(name: &str, samples: &[Sample]) -> bool {
    BOUNDS.iter().any(|bound| bound.name == name && bound.cases_in(samples).is_empty())
}

/// Returns the table for the report's first page, and draws its picture; empty without a run.
///
/// # Errors
/// When the picture cannot be written.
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
    if rows.is_empty() {
        return Ok(String::new());
    }
    let mut text = format!(
        "\n## A crowd\n\nThe load is a multiple of the pages that fit through the limit.\n\n\
         | case | load | subject | whole pages | % of what fits | lost, % | small pages served, % \
         | recovery, s | status says full after, s | limit used, % | CPUs busy, % |\n\
         |---|---|---|---|---|---|---|---|---|---|---|\n{rows}"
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
    /// Returns the cases of its samples that the run had for RustBalance, void ones included.
    fn cases_in(&self, samples: &[Sample]) -> Vec<String> {
        let was_run = |case: &String| was_run(samples, case, CrowdSubject::Ours);
        let mut cases = Vec::new();
        for case in self.cases {
            let mut run = self.loads.iter().map(|load| case.name_at(*load)).filter(was_run);
            // Only the last load of a trial has a recovery.
            if self.figure == RECOVERY { cases.extend(run.next_back()) } else { cases.extend(run) }
        }
        cases
    }

    /// Returns `None` if one of these cases has no figure: that one might have been the worst.
    fn worst(&self, samples: &[Sample]) -> Option<f64> {
        let of = |case: &String| median(samples, case, CrowdSubject::Ours, self.figure);
        let figures: Option<Vec<f64>> = self.cases_in(samples).iter().map(of).collect();
        figures?.into_iter().reduce(self.worse)
    }
}

fn was_run(samples: &[Sample], case: &str, subject: CrowdSubject) -> bool {
    samples.iter().any(|one| one.suite == NAME && one.case == case && one.subject == subject.name())
}

fn median(samples: &[Sample], case: &str, subject: CrowdSubject, figure: &str) -> Option<f64> {
    Some(summary(samples, NAME, case, &[subject.name()], figure)?.median)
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
        Sample {
            suite: NAME,
            case: CrowdCase::Uplink.name_at(load),
            subject: CrowdSubject::Ours.name().to_owned(),
            round: 0,
            values: values.iter().copied().collect(),
            void: None,
        }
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
        let dir = tempfile::tempdir().expect("a directory");
        let values = [(OF_WHAT_FITS, 3.0), (RECOVERY, 35.0), (HAS_RECOVERED, 0.0), (BUSY, 97.0)];
        let text = report(dir.path(), &[uplink(4.0, &values)]).expect("it is drawn");
        assert!(text.contains("| over 35 |  |  | 97, **the machine was full** |"), "{text}");
        assert!(dir.path().join("crowd.svg").exists());
    }
}
