//! The report of a run: a first page with the answers, then every figure.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::bench::{AGAIN, C_TOR, C_TORS, HOST, Level, STEAL};
use crate::binaries;
use crate::bounds::{BoundFinding, Verdict};
use crate::plot::{self, Bar};
use crate::sample::{Sample, Summary, paired_ratio, summary};
use crate::subject::Kind;
use crate::suites::{
    builds, bytes, crowd, far, memory, onion_backend, rendezvous, rough, scale, steady, turbo, wire,
};

/// What a report is made of.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run<'a> {
    /// All that was measured.
    pub samples: &'a [Sample],
    /// How thorough it was.
    pub level: Level,
}

/// Write `README.md` and the pictures into the run's directory; gives the text.
///
/// # Errors
/// When a file cannot be written.
pub(crate) fn write(
    dir: &Path,
    run: Run<'_>,
    verdicts: &[Verdict],
    command: &str,
) -> Result<String> {
    let samples = run.samples;
    let mut text = format!("# {}\n\n`{command}`\n\n", title(dir));
    text.push_str(&machine());
    text.push_str(&steal(samples));
    text.push_str(&binaries::report(dir));
    if run.level == Level::Smoke {
        text.push_str("\n**A smoke run: it shows that the suites work and measures nothing.**\n");
    }
    text.push_str(&first_page(run));
    if !verdicts.is_empty() {
        text.push_str("\n## Bounds\n");
        text.push_str(&bounds(verdicts));
    }
    text.push_str(&builds::report(samples));
    text.push_str(&wire::report(samples));
    text.push_str(&steady::figures::report(dir, samples)?);
    text.push_str(&rough::figures::report(dir, samples)?);
    text.push_str(&far::figures::report(samples));
    text.push_str(&scale::figures::report(samples));
    text.push_str(&turbo::figures::report(dir, samples)?);
    text.push_str(&crowd::figures::report(dir, samples)?);
    text.push_str(&onion_backend::figures::report(samples));
    text.push_str("\n## Every figure\n\nMedian (least to most) of the rounds that count.\n");
    text.push_str(&tables(samples));
    text.push_str(&void(samples));
    pictures(dir, run, &mut text)?;
    std::fs::write(dir.join("README.md"), &text)?;
    Ok(text)
}

/// Returns the command that the report in `dir` names, if there is one.
pub(crate) fn command_of(dir: &Path) -> Option<String> {
    let text = std::fs::read_to_string(dir.join("README.md")).ok()?;
    Some(text.split('`').nth(1)?.to_owned())
}

/// The run's name.
fn title(dir: &Path) -> String {
    dir.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned())
}

/// The machine and the programs.
fn machine() -> String {
    let first_line = |program: &str, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output().ok();
        let text = output.map(|output| {
            let both = [output.stdout, output.stderr].concat();
            String::from_utf8_lossy(&both).lines().next().unwrap_or_default().to_owned()
        });
        text.unwrap_or_else(|| format!("{program}: not there"))
    };
    let cpu = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpu.lines().find_map(|line| line.strip_prefix("model name"));
    let model = model.map_or("unknown CPU", |line| line.trim_start_matches([' ', '\t', ':']));
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!(
        "{cores} x {model}, Linux {}; {}; {}; {}; {}. Everything runs on this one machine: relays, \
         clients and subjects share its cores.\n",
        kernel.trim(),
        first_line("tor", &["--version"]),
        first_line("haproxy", &["-v"]),
        first_line("nginx", &["-v"]),
        first_line("onionbalance", &["--version"]),
    )
}

/// Names the suite from which the host has withheld most; empty if that was not recorded.
fn steal(samples: &[Sample]) -> String {
    let suites = samples.iter().filter(|sample| sample.suite == HOST.0);
    let suites = suites.filter_map(|sample| Some((sample.values.get(STEAL)?, &sample.subject)));
    suites.max_by(|a, b| a.0.total_cmp(b.0)).map_or_else(String::new, |(percent, suite)| {
        format!("The host's steal time was at most {percent:.1} % of all CPUs, in `{suite}`.\n")
    })
}

/// Returns a table after an empty line, or an empty text if there are no rows.
fn table(head: &str, rows: &str) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let rule = "---|".repeat(head.split('|').count());
    format!("\n| {head} |\n|{rule}\n{rows}")
}

/// The main figures beside C tor's; empty if the run has none of their suites.
fn first_page(run: Run<'_>) -> String {
    let samples = run.samples;
    let ours = Kind::DEFAULT.name();
    let again = format!("{ours}{AGAIN}");
    let classic = Kind::Classic { daemons: 2 }.name();
    let directories =
        [&rendezvous::CASES.map(|(case, _)| case)[..], &[rendezvous::IN_TURNS]].concat();
    let figures = [
        ("CPU for a byte, ns", bytes::NAME, &[bytes::DOWN, bytes::UP][..], wire::BYTE),
        ("CPU for a new client, ms", rendezvous::NAME, &directories, wire::CLIENT),
        ("memory, MB", memory::NAME, &directories, memory::RESIDENT),
        ("anonymous memory, MB", memory::NAME, &directories, memory::ANONYMOUS),
    ];
    let mut rows = String::new();
    for (what, suite, cases, figure) in figures {
        for &case in cases {
            let Some(ratio) = Kind::DEFAULT.times_c_tor(samples, (suite, case), figure) else {
                continue;
            };
            let medians = [&[&*ours, &again][..], &C_TORS, &[&classic]]
                .map(|subjects| value(summary(samples, suite, case, subjects, figure)));
            let noise = paired_ratio(samples, (suite, case), (C_TORS[1], &[C_TOR]), figure);
            let noise = noise.map_or("-".to_owned(), |noise| format!("{noise:.2}"));
            let medians = medians.join(" | ");
            let _ = writeln!(rows, "| {what} | {case} | {medians} | {ratio:.2} | {noise} |");
        }
    }
    table(&format!("what | case | {ours} | C tor | {classic} | times C tor's | A/A"), &rows)
}

/// A median, or a dash.
fn value(summary: Option<Summary>) -> String {
    summary.map_or("-".to_owned(), |summary| format!("{:.2}", summary.median))
}

/// The table of bounds, and the names of those that do not hold.
fn bounds(verdicts: &[Verdict]) -> String {
    let mut rows = String::new();
    for Verdict { name, measured, bound, goal, noise, finding } in verdicts {
        let goal = goal.map_or("-".to_owned(), |goal| format!("{goal:.2}"));
        let finding = finding.text();
        let _ = writeln!(
            rows,
            "| `{name}` | {measured:.2} | {bound} | {finding} | {noise:.2} | {goal} |"
        );
    }
    let mut text = table("name | measured | bound | verdict | noise | goal", &rows);
    for (title, finding) in
        [("Inconclusive", BoundFinding::Inconclusive), ("Missed", BoundFinding::Missed)]
    {
        let those = verdicts.iter().filter(|verdict| verdict.finding == finding);
        let names = Vec::from_iter(those.map(|verdict| format!("`{}`", verdict.name))).join(", ");
        let _ = writeln!(text, "\n{title}: {}.", if names.is_empty() { "none" } else { &names });
    }
    text
}

/// Every figure of every case.
fn tables(samples: &[Sample]) -> String {
    let mut text = String::new();
    let mut seen = BTreeSet::new();
    for sample in samples {
        if !seen.insert((sample.suite, sample.case.clone())) {
            continue;
        }
        let same =
            || samples.iter().filter(|one| one.suite == sample.suite && one.case == sample.case);
        let figures: BTreeSet<&str> = same().flat_map(|one| one.values.keys().copied()).collect();
        let mut subjects: Vec<&str> = Vec::new();
        for one in same() {
            if !subjects.contains(&one.subject.as_str()) {
                subjects.push(&one.subject);
            }
        }
        let _ = write!(text, "\n### {}: {}\n\n| subject |", sample.suite, sample.case);
        for figure in &figures {
            let _ = write!(text, " {} |", figure.replace('_', " "));
        }
        let _ = writeln!(text, " rounds |\n|---|{}---|", "---|".repeat(figures.len()));
        for subject in subjects {
            let _ = write!(text, "| {subject} |");
            let mut rounds = 0;
            for figure in &figures {
                let found = summary(samples, sample.suite, &sample.case, &[subject], figure);
                rounds = rounds.max(found.map_or(0, |found| found.count));
                let _ = write!(text, " {} |", spread(found));
            }
            let _ = writeln!(text, " {rounds} |");
        }
    }
    text
}

/// Median with its spread.
fn spread(summary: Option<Summary>) -> String {
    match summary {
        None => "-".to_owned(),
        Some(one) if one.count == 1 => format!("{:.2}", one.median),
        Some(one) => format!("{:.2} ({:.2} to {:.2})", one.median, one.least, one.most),
    }
}

/// Rounds that do not count.
fn void(samples: &[Sample]) -> String {
    let reasons: BTreeSet<_> = samples
        .iter()
        .filter_map(|one| Some((one.suite, &one.case, one.round, one.void.as_ref()?)))
        .collect();
    let mut text = "\n## Void rounds\n\n".to_owned();
    if reasons.is_empty() {
        text.push_str("None.\n");
    }
    for (suite, case, round, why) in reasons {
        let why = why.lines().next().unwrap_or_default();
        let _ = writeln!(text, "* {suite}, {case}, round {}: {why}", round + 1);
    }
    text
}

/// The pictures, and their names at the end of the text.
fn pictures(dir: &Path, run: Run<'_>, text: &mut String) -> Result<()> {
    let samples = run.samples;
    let cases = [
        (bytes::NAME, bytes::DOWN, wire::BYTE, "CPU-ns for a payload byte"),
        (rendezvous::NAME, rendezvous::LARGE, wire::CLIENT, "CPU-ms for a new client"),
    ];
    for (suite, case, figure, unit) in cases {
        let mut names: Vec<String> = Vec::new();
        for one in samples.iter().filter(|one| one.suite == suite && one.case == case) {
            if !names.contains(&one.subject) {
                names.push(one.subject.clone());
            }
        }
        names.sort();
        let bars: Vec<Bar> = names
            .iter()
            .enumerate()
            .filter_map(|(series, subject)| {
                let summary = summary(samples, suite, case, &[subject], figure)?;
                Some(Bar { label: String::new(), series, summary })
            })
            .collect();
        if bars.is_empty() {
            continue;
        }
        let path = dir.join(format!("{suite}.svg"));
        plot::bars(&path, &format!("{suite}: {case}"), unit, &names, &bars)?;
        let _ = write!(text, "\n![{unit}]({suite}.svg)\n");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Level, Run, first_page, table};

    #[test]
    fn a_table_without_figures_is_left_out() {
        assert_eq!(first_page(Run { samples: &[], level: Level::Smoke }), "");
        assert_eq!(table("a | b", "| 1 | 2 |\n"), "\n| a | b |\n|---|---|\n| 1 | 2 |\n");
    }
}
