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
use crate::sample::{Sample, Summary, median, of_case, paired_ratio, summary};
use crate::subject::Kind;
use crate::suites::{
    builds, bytes, crowd, far, memory, onion_backend, rendezvous, rough, scale, steady, turbo, wire,
};

/// Write `README.md` and the pictures into the run's directory; gives the text.
pub(crate) fn write(
    dir: &Path,
    samples: &[Sample],
    level: Level,
    verdicts: &[Verdict],
    command: &str,
) -> Result<String> {
    let mut text = format!("# {}\n\n`{command}`\n\n", title(dir));
    text.push_str(&machine());
    text.push_str(&steal(samples));
    text.push_str(&binaries::report(dir));
    if level == Level::Smoke {
        text.push_str("\n**A smoke run: it shows that the suites work and measures nothing.**\n");
    }
    text.push_str(&first_page(samples));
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
    pictures(dir, samples, &mut text)?;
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

/// Returns a heading with the `text` that follows it, and a table; nothing if that has no rows.
pub(crate) fn section(text: &str, head: &str, rows: &str) -> String {
    if rows.is_empty() { String::new() } else { format!("\n## {text}\n{}", table(head, rows)) }
}

/// Returns a figure with two decimals, or a dash.
pub(crate) fn or_dash(figure: Option<f64>) -> String {
    figure.map_or("-".to_owned(), |figure| format!("{figure:.2}"))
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
fn first_page(samples: &[Sample]) -> String {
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
                .map(|subjects| or_dash(median(samples, (suite, case), subjects, figure)));
            let noise = paired_ratio(samples, (suite, case), (C_TORS[1], &[C_TOR]), figure);
            let (medians, noise) = (medians.join(" | "), or_dash(noise));
            let _ = writeln!(rows, "| {what} | {case} | {medians} | {ratio:.2} | {noise} |");
        }
    }
    table(&format!("what | case | {ours} | C tor | {classic} | times C tor's | A/A"), &rows)
}

/// The table of bounds, and the names of those that do not hold.
fn bounds(verdicts: &[Verdict]) -> String {
    let mut rows = String::new();
    for Verdict { name, measured, bound, goal, noise, finding } in verdicts {
        let (goal, finding) = (or_dash(*goal), finding.text());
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
    for case in distinct(samples.iter().map(|one| (one.suite, &*one.case))) {
        let figures = BTreeSet::from_iter(of_case(samples, case).flat_map(|one| one.values.keys()));
        let mut rows = String::new();
        for subject in distinct(of_case(samples, case).map(|one| &*one.subject)) {
            let found = figures.iter().map(|figure| summary(samples, case, &[subject], figure));
            let rounds = found.clone().flatten().map(|one| one.count).max().unwrap_or_default();
            let cells = String::from_iter(found.map(|one| spread(one) + " | "));
            let _ = writeln!(rows, "| {subject} | {cells}{rounds} |");
        }
        let names = String::from_iter(figures.iter().map(|name| name.replace('_', " ") + " | "));
        let table = table(&format!("subject | {names}rounds"), &rows);
        let _ = write!(text, "\n### {}: {}\n{table}", case.0, case.1);
    }
    text
}

/// Returns each item once, in the order of their first appearance.
fn distinct<T: Copy + Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| seen.insert(*item)).collect()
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
fn pictures(dir: &Path, samples: &[Sample], text: &mut String) -> Result<()> {
    let cases = [
        (bytes::NAME, bytes::DOWN, wire::BYTE, "CPU-ns for a payload byte"),
        (rendezvous::NAME, rendezvous::LARGE, wire::CLIENT, "CPU-ms for a new client"),
    ];
    for (suite, case, figure, unit) in cases {
        let names = of_case(samples, (suite, case)).map(|one| one.subject.clone());
        let names = Vec::from_iter(BTreeSet::from_iter(names));
        let bars = Vec::from_iter(names.iter().enumerate().filter_map(|(series, subject)| {
            let summary = summary(samples, (suite, case), &[subject], figure)?;
            Some(Bar { label: String::new(), series, summary })
        }));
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
    use super::{first_page, table};

    #[test]
    fn a_table_without_figures_is_left_out() {
        assert_eq!(first_page(&[]), "");
        assert_eq!(table("a | b", "| 1 | 2 |\n"), "\n| a | b |\n|---|---|\n| 1 | 2 |\n");
    }
}
