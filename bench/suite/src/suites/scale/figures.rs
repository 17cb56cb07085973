//! The bounded figures of `scale`, and its table in the report.

use std::fmt::Write as _;

use super::{
    BESIDE_OTHER, CORES_IN_USE, Layout, Load, NAME, beside_c_tor, case_name, subject_name,
};
use crate::bench::{C_TOR, C_TORS};
use crate::sample::{Sample, paired_ratio, summary};
use crate::suites::builds::SUBJECTS;

/// Returns each bound's name and value.
pub fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 9] {
    let in_use = |layout, load| median(samples, layout, load, 16, CORES_IN_USE);
    let rate =
        |subjects| Some(summary(samples, NAME, BESIDE_OTHER, subjects, Load::Bytes.rate())?.median);
    let byte = |load| median(samples, Layout::Default, load, 1, "cpu_ns_per_byte");
    [
        ("scale.single-onion", in_use(Layout::SingleOnion, Load::Bytes)),
        ("scale.stacks", in_use(Layout::Stacks, Load::Bytes)),
        ("scale.four-stacks", in_use(Layout::FourStacks, Load::Bytes)),
        (
            "scale.other",
            rate(&SUBJECTS[..1]).zip(rate(&SUBJECTS[1..])).map(|(own, other)| own / other),
        ),
        ("scale.clients", in_use(Layout::Default, Load::Clients)),
        ("scale.refusals", in_use(Layout::Default, Load::Refusals)),
        ("scale.c-tor-bytes", times_c_tor(samples, Load::Bytes)),
        ("scale.c-tor-clients", times_c_tor(samples, Load::Clients)),
        (
            "scale.slow",
            byte(Load::SlowBytes).zip(byte(Load::Bytes)).map(|(slow, fast)| slow / fast),
        ),
    ]
}

/// Whether `--instances` has left out the number of instances that the bound `name` is about.
pub fn is_left_out(samples: &[Sample], name: &str) -> bool {
    let subject = match name {
        "scale.other" | "scale.c-tor-bytes" | "scale.c-tor-clients" => return false,
        "scale.slow" => subject_name(1),
        _ => subject_name(16),
    };
    !samples.iter().any(|sample| sample.suite == NAME && sample.subject == subject)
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
    let mut text =
        "\n## Instances\n\nIn parentheses: the cores in use, and the CPU time of a byte in \
        ns, of a client in ms, or of a refusal in µs.\n\n\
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
        for &instances in &counts {
            let cell = |load: Load| {
                let figure = |figure| median(samples, layout, load, instances, figure);
                let [rate, cores, cost] = [load.rate(), CORES_IN_USE, load.cost()].map(figure);
                Some(format!("{:.0} ({:.1}; {:.1})", rate?, cores?, cost?))
            };
            let cells = Load::ALL.map(cell);
            if cells.iter().all(Option::is_none) {
                continue;
            }
            let cells = cells.map(Option::unwrap_or_default).join(" | ");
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
    let name = subject_name(instances);
    Some(summary(samples, NAME, &case_name(layout, load), &[&name], figure)?.median)
}

fn lab_rate(samples: &[Sample], load: Load, subjects: &[&str]) -> Option<f64> {
    Some(summary(samples, NAME, &beside_c_tor::case_name(load), subjects, load.rate())?.median)
}

fn times_c_tor(samples: &[Sample], load: Load) -> Option<f64> {
    let subjects = (&*beside_c_tor::OURS.name(), &C_TORS[..]);
    paired_ratio(samples, (NAME, &beside_c_tor::case_name(load)), subjects, load.rate())
}
