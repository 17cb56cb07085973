//! The bounded figures of `far`, and its table in the report.

use std::fmt::Write as _;

use super::{AT_REST, BUSY, DOWNLOAD, FIRST_PAGE, FULL_LINK, NAME, SIXTEEN, TOGETHER};
use crate::bench::{AGAIN, C_TORS};
use crate::report::section;
use crate::sample::{Sample, median};
use crate::subject::{Kind, OTHER};

/// The time within which nine of ten first pages arrive.
pub(super) const FIRST_PAGE_P90: &str = "first_page_ms_p90";
/// The median time of a page on a circuit that is open.
pub(super) const SECOND_PAGE: &str = "second_page_ms_p50";
/// The median time of 300 kB on such a circuit.
pub(super) const FILE_TIME: &str = "300_kb_ms_p50";
/// The median time of a page beside downloads.
pub(super) const PAGE_TIME: &str = "page_ms_p50";
/// The time of 20 MiB on a circuit that is open.
pub(super) const DOWNLOAD_TIME: &str = "20_mib_ms";
/// That time for a download which has failed.
pub(super) const DOWNLOAD_LOST_MS: f64 = 300_000.0;

/// Each row's title, case and figure.
const ROWS: [(&str, &str, &str); 8] = [
    ("first page, at rest", AT_REST, FIRST_PAGE),
    ("first page, busy", BUSY, FIRST_PAGE),
    ("first page, busy, 90th percentile", BUSY, FIRST_PAGE_P90),
    ("first page, 24 clients at once", TOGETHER, FIRST_PAGE),
    ("second page, busy", BUSY, SECOND_PAGE),
    ("300 kB, busy", BUSY, FILE_TIME),
    ("20 MiB", DOWNLOAD, DOWNLOAD_TIME),
    ("a page on a full link, 16 instances", FULL_LINK, PAGE_TIME),
];

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 6] {
    let [at_rest, busy, _, together, second, _, download, full_link] = ROWS.map(|row| {
        let [default, _, c_tor, _] = seconds(samples, row);
        Some(default? / c_tor?)
    });
    [
        ("far.first-at-rest", at_rest),
        ("far.first", busy),
        ("far.together", together),
        ("far.second", second),
        ("far.20-mib", download),
        ("far.full-link", full_link),
    ]
}

/// Returns the table for the report's first page; empty without a run.
pub(crate) fn report(samples: &[Sample]) -> String {
    if !samples.iter().any(|one| one.suite == NAME) {
        return String::new();
    }
    let mut rows = String::new();
    for row in ROWS {
        let cells = seconds(samples, row)
            .map(|cell| cell.map_or(String::new(), |cell| format!("{cell:.2}")));
        let _ = writeln!(rows, "| {} | {} |", row.0, cells.join(" | "));
    }
    let head = format!("| RustBalance | with vanguards lite | C tor | {OTHER}");
    section("A visitor's seconds", &head, &rows)
}

/// Returns a row's median over all services for the default, for lite, for C tor and for `--other`.
fn seconds(samples: &[Sample], (_, case, figure): (&str, &str, &str)) -> [Option<f64>; 4] {
    // A download that C tor has lost must not make ours look fast.
    let is_lost_by_peer = |sample: &Sample| {
        C_TORS.contains(&&*sample.subject)
            && sample.values.get(DOWNLOAD_TIME) == Some(&DOWNLOAD_LOST_MS)
    };
    let counted = samples.iter().filter(|sample| sample.case == case && !is_lost_by_peer(sample));
    let samples = &Vec::from_iter(counted.cloned());
    let default = Kind::DEFAULT.name();
    let default_again = format!("{default}{AGAIN}");
    let lite = Kind::rustbalance(2).name();
    let other_again = format!("{OTHER}{AGAIN}");
    [&[&default, &default_again, SIXTEEN][..], &[&lite], &C_TORS, &[OTHER, &other_again]]
        .map(|subjects| Some(median(samples, (NAME, case), subjects, figure)? / 1e3))
}
