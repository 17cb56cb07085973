//! The report of a run: a first page with the answers, then every figure.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::bench::{C_TOR, C_TORS, Level};
use crate::binaries;
use crate::bounds::Verdict;
use crate::plot::{self, Bar};
use crate::sample::{Sample, Summary, paired_ratio, summary};
use crate::subject::Kind;
use crate::suites::{
    builds, bytes, far, flood, memory, rendezvous, rough, scale, steady, turbo, wire,
};

/// What a report is made of.
#[derive(Clone, Copy, Debug)]
pub struct Run<'a> {
    /// All that was measured.
    pub samples: &'a [Sample],
    /// How thorough it was.
    pub level: Level,
}

/// Write `README.md` and the pictures into the run's directory; gives the text.
///
/// # Errors
/// When a file cannot be written.
pub fn write(dir: &Path, run: Run<'_>, verdicts: &[Verdict], command: &str) -> Result<String> {
    let samples = run.samples;
    let mut text = format!("# {}\n\n`{command}`\n\n", title(dir));
    text.push_str(&machine());
    text.push_str(&binaries::report(dir));
    if run.level == Level::Smoke {
        text.push_str("\n**A smoke run: it shows that the suites work and measures nothing.**\n");
    }
    text.push_str(&first_page(run));
    text.push_str(&better_and_worse(samples));
    if !verdicts.is_empty() {
        text.push_str("\n## Bounds\n\n");
        text.push_str(&bounds(verdicts));
    }
    text.push_str(&builds::report(samples));
    text.push_str(&wire::report(samples));
    text.push_str(&steady::figures::report(dir, samples)?);
    text.push_str(&rough::figures::report(dir, samples)?);
    text.push_str(&far::figures::report(samples));
    text.push_str(&scale::figures::report(samples));
    text.push_str(&turbo::figures::report(dir, samples)?);
    text.push_str("\n## Every figure\n\nMedian (least to most) of the rounds that count.\n");
    text.push_str(&tables(samples));
    text.push_str(&void(samples));
    pictures(dir, run, &mut text)?;
    std::fs::write(dir.join("README.md"), &text)?;
    Ok(text)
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

/// The main figures beside C tor's; empty if the run has none of their suites.
fn first_page(run: Run<'_>) -> String {
    let tables =
        [answers(run, &Kind::DEFAULT), answers(run, &Kind::rustbalance(2)), memory_answer(run)];
    let tables = tables.concat();
    if tables.is_empty() {
        return tables;
    }
    format!(
        "\n## In one page\n{tables}\nFull vanguards are RustBalance's default, and vanguards lite \
         are C tor's. A subject has lite unless its name or its case says otherwise.\n"
    )
}

/// Returns a table after an empty line, or an empty text if there are no rows.
fn table(head: &str, rows: &str) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let rule = "---|".repeat(head.split('|').count());
    format!("\n| {head} |\n|{rule}\n{rows}")
}

/// Is it cheaper, and by what ratio? Has a row for each figure that was measured.
fn answers(run: Run<'_>, kind: &Kind) -> String {
    let samples = run.samples;
    let ours = kind.name();
    let classic = Kind::Classic { daemons: 2 }.name();
    let streams = run.level.pick(2, 4, 4);
    let down = bytes::case_name(true, streams);
    let up = bytes::case_name(false, streams);
    let rows: [(&str, &str, &str, &str); 4] = [
        ("CPU for a byte, down", bytes::NAME, &down, "cpu_ns_per_byte"),
        ("CPU for a byte, up", bytes::NAME, &up, "cpu_ns_per_byte"),
        ("CPU for a new client", rendezvous::NAME, rendezvous::SATURATED, "cpu_ms_per_client"),
        ("time until served, p50", rendezvous::NAME, rendezvous::OPEN_LOOP, "served_ms_p50"),
    ];
    let mut text = String::new();
    for (what, suite, case, figure) in rows {
        let of = |subjects: &[&str]| summary(samples, suite, case, subjects, figure);
        let (own, tor, all) = (of(&[&ours]), of(&C_TORS), of(&[&classic]));
        if own.is_none() {
            continue;
        }
        let ratio = |subjects| paired_ratio(samples, (suite, case), subjects, figure);
        let noise = ratio((C_TORS[1], &[C_TOR])).map_or("-".to_owned(), |one| format!("{one:.2}"));
        let _ = writeln!(
            text,
            "| {what} | {} | {} | {} | {} | {} | {noise} |",
            value(own),
            value(tor),
            value(all),
            cheaper(ratio((&ours, &C_TORS))),
            cheaper(ratio((&ours, &[&classic])))
        );
    }
    let head =
        format!("what | {ours} | C tor | {classic} | to C tor | to all three programs | A/A");
    table(&head, &text)
}

/// The table on memory.
fn memory_answer(run: Run<'_>) -> String {
    let mut text = String::new();
    for count in memory::counts(run.level) {
        let case = memory::case_name(*count);
        let of = |subject: &str| {
            let figure = "memory_mb_after_work";
            summary(run.samples, memory::NAME, &case, &[subject], figure)
        };
        let (own, tor) = (of("RustBalance"), of(C_TOR));
        if own.is_some() {
            let _ = writeln!(
                text,
                "| MB for {case}, beside as many daemons | {} | {} | {} |",
                value(own),
                value(tor),
                cheaper(own.zip(tor).map(|(own, tor)| own.median / tor.median))
            );
        }
    }
    table("what | RustBalance, vanguards full | C tor | to C tor", &text)
}

/// Figures that are compared, whether less of them is better, and what they are called.
const COMPARED: [(&str, bool, &str); 14] = [
    ("cpu_ns_per_byte", true, "CPU for a byte"),
    ("mbps", false, "throughput while the machine is shared"),
    ("syscalls_per_megabyte", true, "system calls for a megabyte"),
    ("cpu_ms_per_client", true, "CPU for a new client"),
    ("clients_per_second", false, "new clients a second"),
    ("served_ms_p50", true, "time until served, median"),
    ("served_ms_p99", true, "time until served, 99th percentile"),
    ("memory_kb_per_circuit", true, "memory for a circuit"),
    ("memory_kb_per_open_circuit", true, "memory for a circuit with a stream"),
    ("cpu_ms_per_request", true, "CPU for a request on a held circuit"),
    ("memory_mb_after_work", true, "memory after work"),
    ("seconds_to_served", true, "start to first served request"),
    ("seconds_without_service", true, "longest time without service"),
    (flood::small::COST, true, "CPU for an unpaid introduction"),
];
/// A difference up to this counts as none.
const SAME: f64 = 0.05;

/// What is better and what is worse than C tor, each case by itself.
fn better_and_worse(samples: &[Sample]) -> String {
    let ours = [
        Kind::DEFAULT.name(),
        Kind::rustbalance(2).name(),
        "RustBalance".to_owned(),
        Kind::rustbalance(1).name(),
    ];
    let (mut better, mut worse, mut same) = (String::new(), String::new(), String::new());
    let mut seen = BTreeSet::new();
    for sample in samples {
        for (figure, less, name) in COMPARED {
            let (suite, case) = (sample.suite, &sample.case);
            let of = |subjects: &[&str]| summary(samples, suite, case, subjects, figure);
            let own = ours.iter().find_map(|subject| Some((subject, of(&[subject])?)));
            let (Some((subject, own)), Some(tor)) = (own, of(&C_TORS)) else { continue };
            if !seen.insert((suite, case.clone(), figure)) {
                continue;
            }
            let paired = paired_ratio(samples, (suite, case), (subject, &C_TORS), figure);
            let ratio = paired.unwrap_or(own.median / tor.median);
            let gain = if less { 1.0 - ratio } else { ratio - 1.0 };
            let place = match gain {
                gain if gain > SAME => &mut better,
                gain if gain < -SAME => &mut worse,
                _ => &mut same,
            };
            let _ = writeln!(
                place,
                "* {suite}, {case} ({subject}): {name} {:.2} against {:.2}, {ratio:.2} x",
                own.median, tor.median
            );
        }
    }
    let part = |title: &str, list: String| {
        if list.is_empty() { String::new() } else { format!("\n## {title}\n\n{list}") }
    };
    part("Worse than C tor", worse)
        + &part("Better than C tor", better)
        + &part("The same, within 5 %", same)
}

/// A median, or a dash.
fn value(summary: Option<Summary>) -> String {
    summary.map_or("-".to_owned(), |summary| format!("{:.2}", summary.median))
}

/// A ratio, with a word that says what it means.
fn cheaper(ratio: Option<f64>) -> String {
    let Some(ratio) = ratio else { return "-".to_owned() };
    format!("{ratio:.2} {}", if ratio < 1.0 { "cheaper" } else { "**dearer**" })
}

/// The bounds.
fn bounds(verdicts: &[Verdict]) -> String {
    let mut text =
        "| name | measured | bound | holds | A/A | goal |\n|---|---|---|---|---|---|\n".to_owned();
    for verdict in verdicts {
        let Verdict { name, measured, bound, goal, noise, lacks_other } = verdict;
        let goal = goal.map_or("-".to_owned(), |goal| format!("{goal:.2}"));
        if *lacks_other {
            let _ = writeln!(
                text,
                "| `{name}` | not measured | {bound} | needs `--other` | - | {goal} |"
            );
            continue;
        }
        let holds = if !verdict.holds() {
            "**NO**"
        } else if bound.miss(*measured) <= 0.0 {
            "yes"
        } else {
            "within the noise"
        };
        let _ = writeln!(
            text,
            "| `{name}` | {measured:.2} | {bound} | {holds} | {noise:.2} | {goal} |"
        );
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
    let streams = run.level.pick(2, 4, 4);
    let down = bytes::case_name(true, streams);
    let cases: [(&str, &str, &str, &str, &str); 3] = [
        ("bytes", bytes::NAME, &down, "cpu_ns_per_byte", "CPU-ns for a payload byte"),
        (
            "rendezvous",
            rendezvous::NAME,
            rendezvous::SATURATED,
            "cpu_ms_per_client",
            "CPU-ms for a new client",
        ),
        (
            "served",
            rendezvous::NAME,
            rendezvous::OPEN_LOOP,
            "served_ms_p50",
            "ms until a new client is served, median",
        ),
    ];
    for (name, suite, case, figure, unit) in cases {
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
        let path = dir.join(format!("{name}.svg"));
        plot::bars(&path, &format!("{suite}: {case}"), unit, &names, &bars)?;
        let _ = write!(text, "\n![{unit}]({name}.svg)\n");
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
