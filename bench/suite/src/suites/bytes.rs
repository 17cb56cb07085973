//! `bytes`: CPU for a payload byte, beside C tor on the large directory.

use anyhow::{Result, anyhow, ensure};
use rustbalance_lab::directory::LargeOptions;

use super::wire::BYTE;
use crate::bench::{Bench, Level};
use crate::cost::cost_of;
use crate::inside::Inside;
use crate::sample::{Sample, Values};
use crate::subject::{Kind, Subject};
use crate::threads::all_at_once;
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
pub(crate) fn measure(
    bench: &mut Bench,
    case: (&'static str, &str),
    subjects: &[Subject],
    down: bool,
    rounds: usize,
) -> Result<()> {
    let bytes = bench.level.pick(100_000, 1_000_000, 2_000_000);
    let body = bench.site.web.body(bytes)?;
    let users = subjects.iter().map(|subject| bench.site.warm_up(&subject.onion, STREAMS));
    let users = Vec::from_iter(users);
    bench.measure_together(case, windows(bench.level, rounds), subjects, |site, at| {
        let users = users[at].as_ref().map_err(|error| anyhow!("{error:#}"))?;
        let onion = &subjects[at].onion;
        transfer(&subjects[at], bytes, |user| {
            if down {
                body.fetch(site.client(user), onion, &users[user]).map(drop)
            } else {
                site.upload(user, onion, &users[user], bytes)
            }
        })
    })
}

/// Returns the figures of [`STREAMS`] streams at once, each of which moves so many `bytes`.
fn transfer(
    subject: &Subject,
    bytes: usize,
    stream: impl Fn(usize) -> Result<()> + Sync,
) -> Result<Values> {
    let inside = || subject.processes.first().map(|process| Inside::look(process.pid()));
    let before = inside();
    let ((), cost) = cost_of(&subject.tree, || all_at_once(STREAMS, STREAMS, stream))?;
    ensure!(cost.cpu_seconds > 0.0, "the subject's CPU time cannot be read");
    let total = (bytes * STREAMS) as f64;
    let mut values = Values::from([
        (BYTE, cost.cpu_seconds * 1e9 / total),
        ("mbps", total * 8.0 / cost.seconds / 1e6),
        ("cores", cost.cpu_seconds / cost.seconds),
    ]);
    if let Some((before, after)) = before.zip(inside()) {
        values.extend(after.since(&before));
    }
    Ok(values)
}
