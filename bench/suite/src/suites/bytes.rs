//! `bytes`: CPU for a payload byte, and system calls for a megabyte.

use anyhow::{Result, anyhow, ensure};

use crate::bench::{Bench, Level, cost_of};
use crate::sample::Values;
use crate::site::{Site, all_at_once};
use crate::subject::Subject;
use crate::syscalls;
use crate::windows::Windows;

/// The suite's name.
pub const NAME: &str = "bytes";

/// Directions and numbers of streams.
fn cases(level: Level) -> Vec<(bool, usize)> {
    let streams: &[usize] = level.pick(&[2], &[1, 4, 16], &[1, 4, 16, 64]);
    let mut cases: Vec<_> = streams.iter().map(|count| (true, *count)).collect();
    let up: &[usize] = level.pick(&[2], &[4], &[1, 4, 16, 64]);
    cases.extend(up.iter().map(|count| (false, *count)));
    cases
}

/// What a case is called.
pub fn case_name(down: bool, streams: usize) -> String {
    let plural = if streams == 1 { "" } else { "s" };
    format!("{}, {streams} stream{plural}", if down { "down" } else { "up" })
}

/// What the case is called in which system calls are counted.
pub fn calls_case_name(streams: usize) -> String {
    format!("system calls, down, {streams} streams")
}

/// Steps that it takes.
pub fn steps(level: Level) -> usize {
    cases(level).len() + 1
}

/// Returns so many windows for a load in the lab, whose units of work take some seconds.
pub fn windows(level: Level, rounds: usize) -> Windows {
    Windows { rounds: 0..rounds, seconds: level.pick(0.01, 6.0, 20.0) }
}

/// Measure.
///
/// # Errors
/// When results cannot be written.
pub fn run(bench: &mut Bench, subjects: &[Subject], rounds: usize) -> Result<()> {
    let megabytes = bench.level.pick(1, 4, 16);
    for (down, streams) in cases(bench.level) {
        let bytes = megabytes * 1_000_000 / streams;
        // Make the file now, so that the subjects' threads do not all make it.
        bench.site.body(bytes)?;
        let users = subjects.iter().map(|subject| bench.site.warm_up(&subject.onion, streams));
        let users = Vec::from_iter(users);
        let case = (NAME, &*case_name(down, streams));
        bench.measure_together(case, windows(bench.level, rounds), subjects, |site, at| {
            let users = users[at].as_ref().map_err(|error| anyhow!("{error:#}"))?;
            transfer(site, &subjects[at], down, users, bytes)
        })?;
    }
    // Tracing slows everything, so this is a pass of its own whose times count nowhere.
    let (streams, megabytes) = bench.level.pick((2, 1), (16, 8), (16, 32));
    let bytes = megabytes * 1_000_000 / streams;
    let case = calls_case_name(streams);
    bench.interleave(NAME, &case, 1, subjects, |site, subject| {
        let users = site.warm_up(&subject.onion, streams)?;
        let body = site.body(bytes)?;
        let calls = syscalls::count(&subject.tree, || {
            all_at_once(streams, streams, |at| site.download(at, &subject.onion, &users[at], &body))
        })?;
        let total = (bytes * streams) as f64 / 1e6;
        Ok(Values::from([("syscalls_per_megabyte", calls as f64 / total)]))
    })
}

/// Moves so many `bytes` over the open circuit of each of the `users` at once, and returns the
/// figures.
///
/// # Errors
/// When a body does not arrive intact.
pub fn transfer(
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
        ("cpu_ns_per_byte", cost.cpu_seconds * 1e9 / total),
        ("mbps", total * 8.0 / cost.seconds / 1e6),
        ("cores", cost.cpu_seconds / cost.seconds),
    ]);
    if let Some((before, after)) = before.zip(subject.inside()) {
        values.extend(after.since(&before));
    }
    Ok(values)
}
