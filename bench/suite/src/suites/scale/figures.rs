//! The bounded figures of `scale`, and its table in the report.

use std::fmt::Write as _;

use super::{Layout, Load, NAME, beside_c_tor, case_name, subject_name};
use crate::bench::{AGAIN, C_TOR, C_TORS};
use crate::sample::{Sample, summary};

/// Returns each bound's name and value.
pub fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 7] {
    let byte = |load| median(samples, Layout::Default, load, 1, "cpu_ns_per_byte");
    [
        ("scale.single-onion", speed_up(samples, Layout::SingleOnion, Load::Bytes, 16)),
        ("scale.stacks", speed_up(samples, Layout::Stacks, Load::Bytes, 16)),
        ("scale.clients", speed_up(samples, Layout::Default, Load::Clients, 16)),
        ("scale.refusals", speed_up(samples, Layout::Default, Load::Refusals, 16)),
        ("scale.c-tor-bytes", times_c_tor(samples, Load::Bytes)),
        ("scale.c-tor-clients", times_c_tor(samples, Load::Clients)),
        (
            "scale.slow",
            byte(Load::SlowBytes).zip(byte(Load::Bytes)).map(|(slow, fast)| slow / fast),
        ),
    ]
}

/// Returns the table for the report's first page; empty without a run.
pub fn report(samples: &[Sample]) -> String {
    let of_suite = samples.iter().filter(|one| one.suite == NAME);
    let mut counts = Vec::from_iter(
        of_suite.filter_map(|one| one.subject.split(' ').next()?.parse::<usize>().ok()),
    );
    counts.sort_unstable();
    counts.dedup();
    if counts.is_empty() {
        return String::new();
    }
    let mut text = "\n## Instances\n\nIn parentheses: times one instance.\n\n\
        | mode | instances | downloads, Mbit/s | slow circuits, Mbit/s | new clients a second | \
        refusals a second |\n|---|---|---|---|---|---|\n"
        .to_owned();
    let in_lab = [("C tor", &C_TORS[..]), ("default", &[&beside_c_tor::OURS.name()])];
    for (name, subjects) in in_lab {
        let [bytes, clients] = [Load::Bytes, Load::Clients].map(|load| {
            lab_rate(samples, load, subjects).map_or(String::new(), |rate| format!("{rate:.1}"))
        });
        let instances = if name == C_TOR { "" } else { "1" };
        let _ = writeln!(
            text,
            "| {name}, in the lab, half the quota | {instances} | {bytes} | | {clients} | |"
        );
    }
    for layout in Layout::ALL {
        for &instances in counts.iter().filter(|count| **count > 1 || layout != Layout::Stacks) {
            let cell = |load: Load| {
                let rate = median(samples, layout, load, instances, load.rate());
                match (rate, speed_up(samples, layout, load, instances).filter(|_| instances > 1)) {
                    (Some(rate), Some(times)) => format!("{rate:.0} ({times:.1})"),
                    (Some(rate), None) => format!("{rate:.0}"),
                    (None, _) => String::new(),
                }
            };
            let cells = Load::ALL.map(cell).join(" | ");
            let _ = writeln!(text, "| {} | {instances} | {cells} |", layout.name());
        }
    }
    text
}

fn median(
    samples: &[Sample],
    layout: Layout,
    load: Load,
    instances: usize,
    figure: &str,
) -> Option<f64> {
    let layout = if (layout, instances) == (Layout::Stacks, 1) { Layout::Default } else { layout };
    let name = subject_name(instances);
    let again = format!("{name}{AGAIN}");
    Some(summary(samples, NAME, &case_name(layout, load), &[&name, &again], figure)?.median)
}

/// Returns what so many instances carry, as a multiple of what one does.
fn speed_up(samples: &[Sample], layout: Layout, load: Load, instances: usize) -> Option<f64> {
    let rate = |instances| median(samples, layout, load, instances, load.rate());
    Some(rate(instances)? / rate(1)?)
}

fn lab_rate(samples: &[Sample], load: Load, subjects: &[&str]) -> Option<f64> {
    Some(summary(samples, NAME, &beside_c_tor::case_name(load), subjects, load.rate())?.median)
}

fn times_c_tor(samples: &[Sample], load: Load) -> Option<f64> {
    Some(
        lab_rate(samples, load, &[&beside_c_tor::OURS.name()])? / lab_rate(samples, load, &C_TORS)?,
    )
}
