//! `tuning`: a machine as the kernel's own defaults have it, beside one that `rustbalance tune` has
//! tuned, each a network namespace with a path of 100 ms.
//!
//! Only what a namespace has of its own can be compared so: interrupts and CPUs cannot.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::bench::{Bench, Level, cost_of};
use crate::plane::load::{self, Backend};
use crate::plane::space::{FAR, NEAR, Space};
use crate::plane::subject::{Kind, Subject};
use crate::sample::Values;

/// The suite's name.
pub const NAME: &str = "tuning";

/// The namespaces that are compared.
const SUBJECTS: [&str; 3] = ["tuned", "as the kernel has it", "as the kernel has it (A/A)"];

/// What the kernel has by itself (tcp(7), ip-sysctl), whatever this machine's distribution says.
const DEFAULTS: [(&str, &str); 4] = [
    ("ipv4/tcp_rmem", "4096 131072 6291456"),
    ("ipv4/tcp_wmem", "4096 16384 4194304"),
    ("ipv4/tcp_slow_start_after_idle", "1"),
    ("core/somaxconn", "4096"),
];

/// A case: its name, and what is measured.
type Case = (&'static str, fn(Level, &Subject) -> Result<Values>);

/// All cases.
const CASES: [Case; 4] = [
    ("one stream over 100 ms", stream),
    ("200 kB after a pause, over 100 ms", pause),
    ("4 streams on loopback", bulk),
    ("new connections on loopback", connections),
];

/// Rounds.
fn rounds(level: Level) -> usize {
    level.pick(1, 3, 5)
}

/// Steps that it takes.
pub fn steps(level: Level) -> usize {
    CASES.len() * rounds(level)
}

/// Measure; where no network namespace can be made, say so.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub fn run(bench: &mut Bench) -> Result<()> {
    let home = Space::here()?;
    let first = match Space::new() {
        Ok(first) => first,
        Err(error) => {
            bench.say(&format!("{NAME} is left out: {error:#}"));
            // Without the right to leave it, we are still there.
            let _ = home.enter();
            return Ok(());
        }
    };
    let measured = run_away(bench, first);
    home.enter()?;
    measured
}

/// See [`run`]; the calling thread is in `first`, and in another namespace afterwards.
fn run_away(bench: &mut Bench, first: Space) -> Result<()> {
    let mut places = Vec::new();
    let spaces = std::iter::once(Ok(first)).chain(std::iter::repeat_with(Space::new));
    for (name, space) in SUBJECTS.into_iter().zip(spaces) {
        let space = space?;
        for (key, value) in DEFAULTS {
            std::fs::write(format!("/proc/sys/net/{key}"), value).context(key)?;
        }
        if name == SUBJECTS[0] {
            tune(bench)?;
        }
        let (answering, silent) = (Backend::start()?, Backend::start_silent()?);
        let backends: [&[&Backend]; 2] = [&[&answering], &[&silent]];
        places.push((name, space, Subject::start_at(NEAR, Kind::OURS, &bench.site, backends)?));
    }
    for (case, measure) in CASES {
        for round in 0..rounds(bench.level) {
            for turn in 0..places.len() {
                let (name, space, subject) = &places[(turn + round) % places.len()];
                space.enter()?;
                bench.record_result(NAME, case, name, round, measure(bench.level, subject))?;
            }
            bench.step(&format!("{NAME}, {case}, round {}", round + 1));
        }
    }
    Ok(())
}

/// Tune the namespace that the calling thread is in.
fn tune(bench: &Bench) -> Result<()> {
    let mut command = std::process::Command::new(&bench.site.rustbalance);
    command.args(["tune", "apply"]).env("STATE_DIRECTORY", bench.site.lab.dir().join("originals"));
    let output = command.output().context("cannot run rustbalance tune")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// How fast one stream is: a link to a guard carries all clients.
fn stream(level: Level, subject: &Subject) -> Result<Values> {
    let bytes = level.pick(1_000_000, 100_000_000, 200_000_000);
    let to = (FAR, subject.to.port()).into();
    let ((), cost) = cost_of(&subject.tree, || load::bulk(to, 1, bytes))?;
    Ok(Values::from([("mbps", bytes as f64 * 8.0 / 1e6 / cost.seconds)]))
}

/// How long it takes until a stream that has rested is as fast as before.
fn pause(level: Level, subject: &Subject) -> Result<Values> {
    let rest = Duration::from_millis(level.pick(100, 3000, 3000));
    let time = load::after_pause((FAR, subject.to.port()).into(), rest, 200_000)?;
    Ok(Values::from([("ms", time.as_secs_f64() * 1e3)]))
}

/// CPU for a gigabyte, which must not grow.
fn bulk(level: Level, subject: &Subject) -> Result<Values> {
    let (streams, each) = (4, level.pick(1_000_000, 128_000_000, 256_000_000));
    let ((), cost) = cost_of(&subject.tree, || load::bulk(subject.to, streams, each))?;
    let gigabytes = (streams * each) as f64 / 1e9;
    Ok(Values::from([("cpu_ms_per_gigabyte", cost.cpu_seconds * 1e3 / gigabytes)]))
}

/// CPU for a connection.
fn connections(level: Level, subject: &Subject) -> Result<Values> {
    let count = level.pick(80, 8_000, 20_000);
    let ((), cost) = cost_of(&subject.tree, || load::connections(subject.to, count))?;
    Ok(Values::from([("cpu_us_per_connection", cost.cpu_seconds * 1e6 / count as f64)]))
}
