//! The bounded figures of `onion-backend`, and its table in the report.

use std::fmt::Write as _;

use super::faults::Fault;
use super::{Case, EIGHT_CIRCUITS, NAME, OURS};
use crate::bench::{AGAIN, C_TORS};
use crate::cost::{BUSY, FULL_PERCENT};
use crate::report::section;
use crate::sample::{Sample, Summary, median_of, of_case, paired_ratios, summary};
use crate::subject::OTHER;

/// The rate of all downloads together.
pub(super) const RATE: &str = "downloads_mb_per_second";
/// The median time of a small page beside them.
pub(super) const PAGE: &str = "page_ms_p50";
/// The same before them.
pub(super) const CALM_PAGE: &str = "calm_page_ms_p50";
/// The front end's CPU time for a byte that has reached a visitor.
pub(super) const BYTE: &str = "cpu_ns_per_byte";
/// Downloads that broke off, and began again.
pub(super) const FAILED_DOWNLOADS: &str = "failed_downloads";
/// The use of a CPU by the busiest of the relays, the visitors' processes and the backend.
pub(super) const BUSIEST: &str = "busiest_other_tor_percent";
/// The time from a fault until pages come again.
pub(super) const RECOVERY: &str = "pages_again_s";
/// 1 if they did. With 0, [`RECOVERY`] is the time after which the wait ended.
pub(super) const HAS_RECOVERED: &str = "has_recovered";
/// The time from the first step of a fault to its last, from which [`RECOVERY`] counts.
pub(super) const FAULT_TIME: &str = "fault_s";

/// Each bound's name, case and figure.
const BOUNDS: [(&str, Case, &str); 6] = [
    ("onion-backend.rate", Case::Downloads, RATE),
    ("onion-backend.page", Case::Downloads, PAGE),
    ("onion-backend.cpu", Case::Downloads, BYTE),
    ("onion-backend.after-introduction", Case::After(Fault::Introduction), RECOVERY),
    ("onion-backend.after-period", Case::After(Fault::Period), RECOVERY),
    ("onion-backend.after-takeover", Case::After(Fault::Takeover), RECOVERY),
];

/// Each row's title, case and figure.
const ROWS: [(&str, Case, &str); 10] = [
    ("sixteen downloads, MB/s", Case::Downloads, RATE),
    ("downloads that broke off", Case::Downloads, FAILED_DOWNLOADS),
    ("a small page at rest, ms", Case::Downloads, CALM_PAGE),
    ("a small page beside the downloads, ms", Case::Downloads, PAGE),
    ("CPU for a byte, ns", Case::Downloads, BYTE),
    ("all CPUs busy meanwhile, %", Case::Downloads, BUSY),
    ("the busiest other tor, % of a CPU", Case::Downloads, BUSIEST),
    ("pages again after a lost introduction, s", Case::After(Fault::Introduction), RECOVERY),
    ("the same after a new time period, s", Case::After(Fault::Period), RECOVERY),
    ("the same after a takeover, s", Case::After(Fault::Takeover), RECOVERY),
];

/// Returns each bound's name and value: the median ratio to C tor, or the worst recovery.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 6] {
    let again = format!("{OURS}{AGAIN}");
    let ours = [OURS, &again];
    BOUNDS.map(|(name, case, figure)| {
        let ratios = |own| paired_ratios(samples, (NAME, case.name()), (own, &C_TORS), figure);
        let value = match case {
            Case::Downloads => median_of(ours.map(ratios).concat()),
            Case::After(_) => {
                summary(samples, (NAME, case.name()), &ours, figure).map(|all| all.most)
            }
        };
        (name, value)
    })
}

/// Returns whether the run did not have the case of the bound `name`.
pub(crate) fn is_left_out(name: &str, samples: &[Sample]) -> bool {
    let was_run = |case: Case| of_case(samples, (NAME, case.name())).next().is_some();
    BOUNDS.iter().any(|(bound, case, _)| *bound == name && !was_run(*case))
}

/// Returns the table for the report's first page; empty without a run.
pub(crate) fn report(samples: &[Sample]) -> String {
    let again = format!("{OURS}{AGAIN}");
    let mut rows = String::new();
    for (title, case, figure) in ROWS {
        let cells = [&[OURS, &again][..], &C_TORS, &[EIGHT_CIRCUITS], &[OTHER]].map(|subjects| {
            cell(figure, |figure| summary(samples, (NAME, case.name()), subjects, figure))
        });
        if cells.iter().any(Option::is_some) {
            let cells = cells.map(Option::unwrap_or_default).join(" | ");
            let _ = writeln!(rows, "| {title} | {cells} |");
        }
    }
    let text = "An onion service as the backend\n\nThe median of the downloads, and the worst of \
        the recoveries and of the CPUs' use.";
    section(text, &format!("| {OURS} | C tor with socat | {EIGHT_CIRCUITS} | {OTHER}"), &rows)
}

/// Returns a figure of one program as the table shows it.
fn cell(figure: &str, of: impl Fn(&str) -> Option<Summary>) -> Option<String> {
    let Summary { median, most, .. } = of(figure)?;
    Some(match figure {
        RECOVERY if of(HAS_RECOVERED)?.least < 1.0 => format!("over {most:.0}"),
        RECOVERY => format!("{most:.1}"),
        BUSY | BUSIEST if most >= FULL_PERCENT => format!("{most:.0}, **which may be the limit**"),
        BUSY | BUSIEST | FAILED_DOWNLOADS => format!("{most:.0}"),
        PAGE | CALM_PAGE => format!("{median:.0}"),
        _ => format!("{median:.2}"),
    })
}

#[cfg(test)]
mod tests {
    use super::{
        BUSY, C_TORS, HAS_RECOVERED, NAME, OURS, RATE, RECOVERY, Sample, bounded, is_left_out,
        report,
    };

    fn sample(case: &str, subject: &str, values: &[(&'static str, f64)]) -> Sample {
        Sample::new((NAME, case), subject, 0, values.iter().copied())
    }

    #[test]
    fn the_worst_recovery_counts_and_the_table_shows_a_full_machine() {
        let samples = [
            sample("downloads", OURS, &[(RATE, 6.0), (BUSY, 97.0)]),
            sample("downloads", C_TORS[0], &[(RATE, 1.0), (BUSY, 30.0)]),
            sample("downloads", C_TORS[1], &[(RATE, 2.0), (BUSY, 40.0)]),
            sample("takeover", OURS, &[(RECOVERY, 9.0), (HAS_RECOVERED, 1.0)]),
            sample("takeover", "RustBalance (A/A)", &[(RECOVERY, 120.0), (HAS_RECOVERED, 0.0)]),
        ];
        let figures = bounded(&samples).map(|(_, figure)| figure);
        assert_eq!(figures, [Some(4.0), None, None, None, None, Some(120.0)]);
        assert!(is_left_out("onion-backend.after-period", &samples));
        assert!(!is_left_out("onion-backend.page", &samples));
        let text = report(&samples);
        assert!(text.contains("| 97, **which may be the limit** | 40 |"), "{text}");
        assert!(text.contains("takeover, s | over 120 |"), "{text}");
    }
}
