//! `builds`: CPU for bytes and clients of the default configuration at the far end, beside another
//! build of RustBalance, which runs twice to show the noise.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::users;
use super::wire::{BYTE, CLIENT};
use crate::bench::{Bench, Level, cost_of};
use crate::far_end::{FarEnd, Mode, Setup};
use crate::sample::{Sample, Values, summary};
use crate::site::Site;
use crate::subject::{OTHER, Subject};

/// The suite's name.
pub const NAME: &str = "builds";
/// The measured binary, and the other one twice.
pub const SUBJECTS: [&str; 3] = ["RustBalance", OTHER, "other binary (A/A)"];

/// Downloads at the highest rate.
pub const DOWN: &str = "full vanguards, CGO, 64 downloads";
/// Uploads at the highest rate.
pub const UP: &str = "full vanguards, CGO, 64 uploads";
/// The case that is like the public network.
pub const SLOW: &str = "full vanguards, CGO, 2,000 slow circuits";
/// New clients in a closed loop.
pub const SATURATED: &str = "full vanguards, CGO, new clients at saturation";
/// New clients in an open loop.
const STEADY: &str = "full vanguards, CGO, new clients at a set rate";
/// [`DOWN`] and [`UP`] through relays without CGO.
const TOR1: [&str; 2] = ["full vanguards, tor1, 64 downloads", "full vanguards, tor1, 64 uploads"];

/// The default configuration on one core, with relays that offer CGO.
pub const DEFAULT: Setup = Setup { has_cgo: true, ..Setup::new(Mode::Full, 100) };

/// Bytes a second of a slow circuit: 256 Mbit/s for 2,000.
const SLOW_BYTES_PER_SECOND: usize = 16_000;
/// The round trip of a slow circuit without a queue.
const SLOW_ROUND_TRIP_MS: usize = 300;
/// Holds each congestion window at two SENDMEs. A download of seconds then goes as a long one does
/// after slow start: each SENDME releases 31 cells.
pub const STEADY_WINDOW: &[(&str, i64)] = &[
    ("cc_cwnd_init", 62),
    ("cc_cwnd_min", 62),
    ("cc_vegas_alpha_onion", 0),
    ("cc_vegas_gamma_onion", 0),
];

/// A running service of each binary, each with a far end of its own.
struct Group {
    /// The services.
    subjects: Vec<Subject>,
    /// Their far ends, in the same order.
    fars: Vec<FarEnd>,
    /// The users that have joined each service, and stay.
    users: usize,
}

impl Group {
    /// Starts the services, and has so many users join each.
    fn start(site: &Site, other: Option<&Path>, setup: Setup, users: usize) -> Result<Group> {
        let mut group = Group { subjects: Vec::new(), fars: Vec::new(), users };
        for (name, binary) in binaries(site, other) {
            let (far, subject) = FarEnd::start(site, name, &binary, setup)?;
            setup.check_paths(&far.join(&subject, users, setup.relays)?)?;
            group.subjects.push(subject);
            group.fars.push(far);
        }
        Ok(group)
    }

    /// Measures a case in turns.
    fn interleave(
        &self,
        bench: &mut Bench,
        case: &str,
        rounds: usize,
        measure: impl Fn(&Site, &FarEnd, &Subject) -> Result<Values>,
    ) -> Result<()> {
        bench.interleave(NAME, case, rounds, &self.subjects, |site, subject| {
            let at = self.subjects.iter().position(|member| member.name == subject.name);
            measure(site, &self.fars[at.expect("only the group's subjects take turns")], subject)
        })
    }
}

/// Steps that it takes.
pub fn steps(level: Level, rounds: usize) -> usize {
    3 * rounds + level.pick(2, 4, 4) * fewer(level, rounds)
}

/// Returns the name and the program of each subject.
pub fn binaries(site: &Site, other: Option<&Path>) -> Vec<(&'static str, PathBuf)> {
    let programs = [Some(&*site.rustbalance), other, other].into_iter().flatten();
    SUBJECTS.into_iter().zip(programs.map(Path::to_owned)).collect()
}

/// Measure.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub fn run(bench: &mut Bench, rounds: usize, other: Option<&Path>) -> Result<()> {
    let users = bench.level.pick(4, 64, 64);
    let group = Group::start(&bench.site, other, DEFAULT, users)?;
    bytes(bench, &group, [DOWN, UP], rounds)?;
    clients(bench, &group, rounds)?;
    drop(group);
    let rounds = fewer(bench.level, rounds);
    slow_circuits(bench, other, rounds)?;
    if bench.level != Level::Smoke {
        let group = Group::start(&bench.site, other, Setup { has_cgo: false, ..DEFAULT }, users)?;
        bytes(bench, &group, TOR1, rounds)?;
    }
    Ok(())
}

/// Returns the table of this suite and of `users` for the report's first page; empty without a run.
pub fn report(samples: &[Sample]) -> String {
    let bytes = [DOWN, UP, SLOW, TOR1[0], TOR1[1]].map(|case| (NAME, case, BYTE));
    let others = [
        (NAME, SATURATED, CLIENT),
        (NAME, SATURATED, "clients_per_second"),
        (NAME, STEADY, CLIENT),
        (NAME, STEADY, "offered_per_second"),
        (users::NAME, users::DEFAULT, users::MEMORY),
        (users::NAME, users::SINGLE_ONION, users::MEMORY),
    ];
    let mut rows = String::new();
    for (suite, case, figure) in bytes.into_iter().chain(others) {
        let median = |names, figure| Some(summary(samples, suite, case, names, figure)?.median);
        let Some(own) = median(&SUBJECTS[..1], figure) else { continue };
        let other = median(&SUBJECTS[1..], figure);
        let [other, ratio, cores] =
            [other, other.map(|other| own / other), median(&SUBJECTS[..1], "cores")]
                .map(|value| value.map_or("-".to_owned(), |value| format!("{value:.2}")));
        let figure = figure.replace('_', " ");
        let _ = writeln!(rows, "| {case} | {figure} | {own:.2} | {other} | {ratio} | {cores} |");
    }
    if rows.is_empty() {
        return rows;
    }
    format!(
        "\n## At the far end\n\n| case | figure | RustBalance | {OTHER} | ratio | RustBalance's \
         busy cores |\n|---|---|---|---|---|---|\n{rows}"
    )
}

/// Returns the rounds of the cases that take long or have no bound.
fn fewer(level: Level, rounds: usize) -> usize {
    if level == Level::Full { rounds } else { rounds.div_ceil(2) }
}

/// Downloads and uploads, as fast as service and far end can.
fn bytes(bench: &mut Bench, group: &Group, cases: [&str; 2], rounds: usize) -> Result<()> {
    let bytes = bench.level.pick(40_000, 2_000_000, 8_000_000);
    for (case, command) in cases.into_iter().zip(["fetch", "upload"]) {
        let command = json!({ command: { "first": 0, "users": group.users, "bytes": bytes } });
        group.interleave(bench, case, rounds, |_, far, subject| {
            far.cost_of_bytes(subject, &command, group.users * bytes)
        })?;
    }
    Ok(())
}

/// New clients, in a closed loop and in an open one.
fn clients(bench: &mut Bench, group: &Group, rounds: usize) -> Result<()> {
    let relays = DEFAULT.relays;
    let users = bench.level.pick(4, 1000, 2000);
    group.interleave(bench, SATURATED, rounds, |site, far, subject| {
        let values = cost_of_clients(far, subject, users, || far.join(subject, users, relays));
        let left = far.leave(site, subject, group.users);
        values.and_then(|values| left.map(|()| values))
    })?;
    let (users, per_second) = bench.level.pick((4, 20), (300, 200), (1000, 200));
    group.interleave(bench, STEADY, fewer(bench.level, rounds), |site, far, subject| {
        let values = cost_of_clients(far, subject, users, || {
            let answer = far.offer(subject, users, relays, per_second)?;
            ensure!(answer["users"] == group.users + users, "a client was not served: {answer}");
            Ok(answer)
        });
        let left = far.leave(site, subject, group.users);
        values.and_then(|values| left.map(|()| values))
    })
}

/// Returns the figures of a `command` that brings so many new users.
fn cost_of_clients(
    far: &FarEnd,
    subject: &Subject,
    users: usize,
    command: impl FnOnce() -> Result<Value>,
) -> Result<Values> {
    let ((answer, cost), far_cost) = cost_of(&far.tree, || cost_of(&subject.tree, command))?;
    let mut values = Values::from([
        (CLIENT, cost.cpu_seconds * 1e3 / users as f64),
        ("far_end_ms_per_client", far_cost.cpu_seconds * 1e3 / users as f64),
        ("cores", cost.cpu_seconds / cost.seconds),
    ]);
    let names = ["clients_per_second", "offered_per_second", "served_ms_p50", "served_ms_p99"];
    values.extend(names.into_iter().filter_map(|name| Some((name, answer[name].as_f64()?))));
    Ok(values)
}

/// Downloads on many slow circuits. They begin within two seconds, the time of one window.
fn slow_circuits(bench: &mut Bench, other: Option<&Path>, rounds: usize) -> Result<()> {
    let (users, bytes) = bench.level.pick((4, 16_000), (2000, 100_000), (2000, 320_000));
    let setup = Setup { parameters: STEADY_WINDOW, ..DEFAULT };
    let group = Group::start(&bench.site, other, setup, users)?;
    let command = fetch_slowly(users, bytes, 1000);
    group.interleave(bench, SLOW, rounds, |_, far, subject| {
        far.cost_of_bytes(subject, &command, users * bytes)
    })
}

/// Returns the far end's command for downloads on slow circuits, of which so many begin a second.
pub fn fetch_slowly(users: usize, bytes: usize, per_second: usize) -> Value {
    json!({ "fetch_slowly": {
        "first": 0, "users": users, "bytes": bytes, "per_second": per_second,
        "path": { "round_trip_ms": SLOW_ROUND_TRIP_MS, "bytes_per_second": SLOW_BYTES_PER_SECOND },
    } })
}
