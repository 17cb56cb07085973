//! What Prometheus' own checker and the reference parser of OpenMetrics say of a scrape.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use rustbalance_status::FullStatus;

use super::{AWKWARD, full, scrape, status};

/// Run a program with this input. `None`, and counted as skipped, where it is missing.
pub(super) fn run(program: &str, arguments: &[&str], input: &str) -> Option<Output> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            rustbalance_types::testing::skipped(format!("{program}: {error}"));
            return None;
        }
    };
    let mut to = child.stdin.take().expect("it is a pipe");
    to.write_all(input.as_bytes()).expect("it reads to the end");
    drop(to);
    Some(child.wait_with_output().expect("it ends"))
}

/// Everything that a program has printed.
pub(super) fn said(output: &Output) -> String {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    format!("{}{}{}", output.status, text(&output.stdout), text(&output.stderr))
}

/// A status with everything in it, and with a name that has to be escaped.
fn awkward() -> FullStatus {
    let mut document = full();
    document["services"][0]["backends"][0]["address"] = serde_json::json!(AWKWARD);
    status(document)
}

#[test]
fn promtool_has_nothing_to_say_against_a_scrape() {
    let scraped = scrape(awkward(), false);
    let Some(checked) = run("promtool", &["check", "metrics"], &scraped) else { return };
    assert!(checked.status.success(), "{}", said(&checked));
    assert!(checked.stdout.is_empty() && checked.stderr.is_empty(), "{}", said(&checked));
    // It does find mistakes.
    let wrong = run("promtool", &["check", "metrics"], "a_ms 1\n").expect("it is there");
    assert!(!wrong.status.success(), "{}", said(&wrong));
}

/// Prints each series that the reference parser of OpenMetrics reads.
const PARSE: &str = "
import sys
from prometheus_client.openmetrics.parser import text_string_to_metric_families as families
for family in families(sys.stdin.read()):
    for sample in family.samples:
        assert family.documentation and family.type != 'unknown', family
        print(sample.name, *sorted(sample.labels.items()), float(sample.value))
";

#[test]
fn the_reference_parser_reads_open_metrics_as_it_was_written() {
    // Debian's own Python: its package of the parser is for that alone.
    let python = "/usr/bin/python3";
    let Some(found) = run(python, &["-c", "import prometheus_client"], "") else { return };
    if !found.status.success() {
        return rustbalance_types::testing::skipped("python3 has no prometheus_client");
    }
    let scraped = scrape(awkward(), true);
    let parsed = run(python, &["-c", PARSE], &scraped).expect("it was there");
    assert!(parsed.status.success(), "{}\n{scraped}", said(&parsed));
    let parsed = String::from_utf8(parsed.stdout).expect("it prints text");
    assert_eq!(parsed.lines().count(), super::series(&scraped).len());
    // Python writes it as Rust does, but for the quotes.
    let awkward = format!("{AWKWARD:?}").replace("\\\"", "\"");
    assert!(parsed.contains(awkward.trim_matches('"')), "{parsed}");
}
