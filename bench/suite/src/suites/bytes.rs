//! `bytes`: CPU for a payload byte, beside C tor on the large directory.

use anyhow::{Result, anyhow, ensure};
use rustbalance_lab::directory::LargeOptions;

use super::wire::BYTE;
use crate::bench::{Bench, Level, cost_of};
use crate::sample::{Sample, Values};
use crate::site::{Site, all_at_once};
use crate::subject::{Kind, Subject};
use crate::windows::Windows;

/// The suite's name.
pub(crate) const NAME: &str = "bytes";
/// The case of downloads.
pub(crate) const DOWN: &str = "down, 4 streams";
/// The case of uploads.
pub(crate) const UP: &str = "up, 4 streams";
/// Steps that it takes.
pub(crate) const STEPS: usize = 2;

const STREAMS: usize = 4;

/// Returns so many windows for a load in the lab, whose units of work take some seconds.
pub(crate) fn windows(level: Level, rounds: usize) -> Windows {
    Windows { rounds: 0..rounds, seconds: level.pick(0.01, 6.0, 10.0) }
}

/// Measure.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub(crate) fn run(bench: &mut Bench, kinds: &[Kind], rounds: usize) -> Result<()> {
    let subjects = bench.start(kinds, Some(LargeOptions::PUBLIC))?;
    measure(bench, (NAME, DOWN), &subjects, true, rounds)?;
    measure(bench, (NAME, UP), &subjects, false, rounds)
}

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 2] {
    [("bytes.default", DOWN), ("bytes.up", UP)]
        .map(|(name, case)| (name, Kind::DEFAULT.times_c_tor(samples, (NAME, case), BYTE)))
}

/// Measures downloads or uploads of all subjects at the same time.
///
/// # Errors
/// When results cannot be written.
pub(crate) fn measure(
    bench: &mut Bench,
    case: (&'static str, &str),
    subjects: &[Subject],
    down: bool,
    rounds: usize,
) -> Result<()> {
    let bytes = bench.level.pick(100_000, 1_000_000, 2_000_000);
    // Make the file now, so that the subjects' threads do not all make it.
    bench.site.body(bytes)?;
    let users = subjects.iter().map(|subject| bench.site.warm_up(&subject.onion, STREAMS));
    let users = Vec::from_iter(users);
    bench.measure_together(case, windows(bench.level, rounds), subjects, |site, at| {
        let users = users[at].as_ref().map_err(|error| anyhow!("{error:#}"))?;
        transfer(site, &subjects[at], down, users, bytes)
    })
}

/// Moves so many `bytes` over the open circuit of each of the `users` at once, and returns the
/// figures.
///
/// # Errors
/// When a body does not arrive intact.
fn transfer(
    site: &Site,
    subject: &Subject,
    down: bool,
    users: &[String],
    bytes: usize,
) -> Result<Values> {
    let body = site.body(bytes)?;
    let before = subject.inside();
    let ((), cost) = cost_of(&subject.tree, || {
        all_at_once(users.len(), users.len(), |at| {
            if down {
                site.download(at, &subject.onion, &users[at], &body)
            } else {
                site.upload(at, &subject.onion, &users[at], bytes)
            }
        })
    })?;
    ensure!(cost.cpu_seconds > 0.0, "the subject's CPU time cannot be read");
    let total = (bytes * users.len()) as f64;
    let mut values = Values::from([
        (BYTE, cost.cpu_seconds * 1e9 / total),
        ("mbps", total * 8.0 / cost.seconds / 1e6),
        ("cores", cost.cpu_seconds / cost.seconds),
    ]);
    if let Some((before, after)) = before.zip(subject.inside()) {
        values.extend(after.since(&before));
    }
    Ok(values)
}
