//! The bounded figures of `far`, and its table in the report.

use std::fmt::Write as _;

use super::{FIRST_PAGE, FULL_LINK, NAME, SIXTEEN, TOGETHER, VISITS};
use crate::bench::{AGAIN, C_TORS};
use crate::sample::{Sample, summary};
use crate::subject::{Kind, OTHER};

/// The time within which nine of ten first pages arrive.
pub(super) const FIRST_PAGE_P90: &str = "first_page_ms_p90";
/// The median time of a page on a circuit that is open.
pub(super) const SECOND_PAGE: &str = "second_page_ms_p50";
/// The median time of 300 kB on such a circuit.
pub(super) const FILE_TIME: &str = "300_kb_ms_p50";
/// The median time of a page beside downloads.
pub(super) const PAGE_TIME: &str = "page_ms_p50";

/// Each row's title, case and figure.
const ROWS: [(&str, &str, &str); 6] = [
    ("first page", VISITS, FIRST_PAGE),
    ("first page, 90th percentile", VISITS, FIRST_PAGE_P90),
    ("second page", VISITS, SECOND_PAGE),
    ("300 kB", VISITS, FILE_TIME),
    ("first page, 24 clients at once", TOGETHER, FIRST_PAGE),
    ("a page on a full link, 16 instances", FULL_LINK, PAGE_TIME),
];

/// Returns each bound's name and value.
pub fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 9] {
    let [first, p90, second, file, together, full_link] = ROWS.map(|row| seconds(samples, row));
    let ratio = |ours: Option<f64>, theirs: Option<f64>| Some(ours? / theirs?);
    let lite = |[_, lite, c_tor, _]: [Option<f64>; 4]| ratio(lite, c_tor);
    let default = |[default, _, c_tor, _]: [Option<f64>; 4]| ratio(default, c_tor);
    [
        ("far.lite-first", lite(first)),
        ("far.lite-second", lite(second)),
        ("far.lite-download", lite(file)),
        ("far.first", default(first)),
        ("far.second", default(second)),
        ("far.download", default(file)),
        ("far.first-p90", default(p90)),
        ("far.together", default(together)),
        ("far.full-link", default(full_link)),
    ]
}

/// Returns the table for the report's first page; empty without a run.
pub fn report(samples: &[Sample]) -> String {
    if !samples.iter().any(|one| one.suite == NAME) {
        return String::new();
    }
    let mut text = format!(
        "\n## A visitor's seconds\n\n| | RustBalance | with vanguards lite | C tor | {OTHER} |\n\
         |---|---|---|---|---|\n"
    );
    for row in ROWS {
        let cells = seconds(samples, row)
            .map(|cell| cell.map_or(String::new(), |cell| format!("{cell:.2}")));
        let _ = writeln!(text, "| {} | {} |", row.0, cells.join(" | "));
    }
    text
}

/// Returns a row's median over the draws for the default, for lite, for C tor and for `--other`.
fn seconds(samples: &[Sample], (_, case, figure): (&str, &str, &str)) -> [Option<f64>; 4] {
    let default = Kind::DEFAULT.name();
    let lite = Kind::rustbalance(2).name();
    let other_again = format!("{OTHER}{AGAIN}");
    [&[&default, SIXTEEN][..], &[&lite], &C_TORS, &[OTHER, &other_again]]
        .map(|subjects| Some(summary(samples, NAME, case, subjects, figure)?.median / 1e3))
}
