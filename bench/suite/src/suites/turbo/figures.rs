//! The bounded figures of `turbo`, its table and its picture.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;

use super::subjects::Contender;
use super::{NAME, ROWS, Row};
use crate::plot::{self, Bar};
use crate::report::{or_dash, section};
use crate::sample::{Sample, Summary, median, median_of, of_case, paired_ratios, summary};

/// The highest rate that has passed, in Mbit/s in life.
pub(super) const RATE: &str = "mbit";
/// The rate at which the model's first relay is full, in the same unit.
pub(super) const MODEL: &str = "model_mbit";
/// 1 if the machine had no CPU time left for the next rate, and else 0.
pub(super) const IS_MACHINE_FULL: &str = "machine_was_full";

/// The bound on RustBalance's rate through two guards, as a multiple of the other binary's.
pub(crate) const BESIDE_OTHER: &str = "turbo.other";
/// The bound on that rate as a multiple of C tor's.
const TWO_GUARDS: &str = "turbo.two-guards";
/// The same through eight guards.
const EIGHT_GUARDS: &str = "turbo.eight-guards";

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 4] {
    let beside = |row, peer| {
        let ratios =
            [Contender::Ours, Contender::Again].map(|ours| rate_ratios(samples, row, ours, peer));
        median_of(ratios.concat())
    };
    let rate = median(samples, (NAME, &ROWS[0].case()), &[Contender::Ours.name()], RATE);
    [
        ("turbo.median", rate),
        (BESIDE_OTHER, beside(ROWS[0], Contender::Other)),
        (TWO_GUARDS, beside(ROWS[0], Contender::CTor)),
        (EIGHT_GUARDS, beside(ROWS[1], Contender::CTor)),
    ]
}

/// Returns whether a run of this suite has left out a subject that the `bound` is about.
pub(crate) fn is_left_out(bound: &str, samples: &[Sample]) -> bool {
    let (row, contenders) = match bound {
        TWO_GUARDS => (ROWS[0], &[Contender::Ours, Contender::CTor][..]),
        EIGHT_GUARDS => (ROWS[1], &[Contender::Ours, Contender::CTor][..]),
        _ => (ROWS[0], &[Contender::Ours][..]),
    };
    let case = row.case();
    let was_run = |name| of_case(samples, (NAME, &case)).any(|sample| sample.subject == name);
    !contenders.iter().all(|contender| was_run(contender.name()))
}

/// Returns the table for the report's first page, and draws it into `dir`; empty without a run.
pub(crate) fn report(dir: &Path, samples: &[Sample]) -> Result<String> {
    let contenders = [Contender::Ours, Contender::Again, Contender::Other, Contender::CTor];
    let mut rows = String::new();
    let mut bars = Vec::new();
    for row in ROWS {
        for (series, contender) in contenders.into_iter().enumerate() {
            let of = |figure| summary(samples, (NAME, &row.case()), &[contender.name()], figure);
            let Some((measured, model)) = of(RATE).zip(of(MODEL)) else { continue };
            let is_modelled = of(IS_MACHINE_FULL).is_some_and(|is_full| is_full.median > 0.0);
            let Summary { median, least, most, count } = measured;
            let rate = if is_modelled {
                format!("{:.0}, modelled: the machine was full at {median:.0}", model.median)
            } else {
                format!("{median:.0} ({least:.0} to {most:.0})")
            };
            let ratio = median_of(rate_ratios(samples, row, Contender::Ours, contender));
            let ratio = ratio.filter(|_| contender != Contender::Ours);
            let _ = writeln!(
                rows,
                "| {} | {} | {} | {rate} | {:.0} | {} | {count} |",
                row.guards(),
                contender.name(),
                contender.cores(row),
                model.median,
                or_dash(ratio),
            );
            let label = format!("{}{}:", row.guards(), if is_modelled { ", modelled" } else { "" });
            bars.push(Bar { label, series, summary: if is_modelled { model } else { measured } });
        }
    }
    if bars.is_empty() {
        return Ok(String::new());
    }
    let names = contenders.map(|contender| contender.name().to_owned());
    let title = "The rate by the number of guards";
    plot::bars(&dir.join("turbo.svg"), title, "Mbit/s", &names, &bars)?;
    let text = "Turbo\n\nMbit/s, scaled back to the public network: the median of the draws, with \
        the least and the most. The ratio is RustBalance's rate to the subject's, as the median \
        of the draws in which the machine was full for neither.";
    let head = "guards | subject | cores | rate | model | ratio | draws";
    Ok(section(text, head, &rows) + "\n![The rates as bars](turbo.svg)\n")
}

/// Returns the ratio of two subjects' rates in each draw in which the machine was full for neither.
fn rate_ratios(samples: &[Sample], row: Row, of: Contender, to: Contender) -> Vec<f64> {
    let had_room = |sample: &&Sample| sample.values.get(IS_MACHINE_FULL) == Some(&0.0);
    let samples = Vec::from_iter(samples.iter().filter(had_room).cloned());
    paired_ratios(&samples, (NAME, &row.case()), (of.name(), &[to.name()]), RATE)
}
