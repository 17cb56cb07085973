//! The bounded figures of `scale`, and its table in the report.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::{CORES_IN_USE, Layout, Load, NAME, case_name, subject_name};
use crate::report::section;
use crate::sample::{self, Sample};

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 3] {
    let in_use = |layout, load| median(samples, layout, load, 16, CORES_IN_USE);
    [
        ("scale.single-onion", in_use(Layout::SingleOnion, Load::Bytes)),
        ("scale.four-stacks", in_use(Layout::FourStacks, Load::Bytes)),
        ("scale.clients", in_use(Layout::Default, Load::Clients)),
    ]
}

/// Whether `--instances` has named other numbers than 16, which the bounds are about.
pub(crate) fn is_left_out(samples: &[Sample]) -> bool {
    let mut of_suite = samples.iter().filter(|sample| sample.suite == NAME).peekable();
    of_suite.peek().is_some() && of_suite.all(|sample| sample.subject != subject_name(16))
}

/// Returns the table for the report's first page; empty without a run.
pub(crate) fn report(samples: &[Sample]) -> String {
    let of_suite = samples.iter().filter(|one| one.suite == NAME);
    let counts = of_suite.filter_map(|one| one.subject.split(' ').next()?.parse().ok());
    let counts: BTreeSet<usize> = counts.collect();
    let mut rows = String::new();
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
            let _ = writeln!(rows, "| {} | {instances} | {cells} |", layout.name());
        }
    }
    section(
        "Instances\n\nIn parentheses: the cores in use, and the CPU time of a client in ms or of a \
         byte in ns.",
        "mode | instances | new clients a second | downloads, Mbit/s",
        &rows,
    )
}

fn median(
    samples: &[Sample],
    layout: Layout,
    load: Load,
    instances: usize,
    figure: &str,
) -> Option<f64> {
    sample::median(samples, (NAME, &case_name(layout, load)), &[&subject_name(instances)], figure)
}
