//! `builds`: CPU for bytes and clients at the far end, beside another build of RustBalance, which
//! runs twice to show the noise. They run at the same time.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::users;
use super::wire::{BYTE, CLIENT};
use crate::bench::{Bench, Level, cost_of};
use crate::far_end::{FarEnd, Mode, Setup};
use crate::sample::{Sample, Values, paired_ratio, summary};
use crate::site::Site;
use crate::subject::{OTHER, Subject};
use crate::windows::Windows;

/// The suite's name.
pub(crate) const NAME: &str = "builds";
/// The measured binary, and the other one twice.
pub(crate) const SUBJECTS: [&str; 3] = ["RustBalance", OTHER, "other binary (A/A)"];

/// Downloads at the highest rate.
pub(crate) const DOWN: &str = "full vanguards, CGO, 64 downloads";
/// Uploads at the highest rate.
pub(crate) const UP: &str = "full vanguards, CGO, 64 uploads";
/// The case that is like the public network.
pub(crate) const SLOW: &str = "full vanguards, CGO, 2,000 slow circuits";
/// New clients in a closed loop.
pub(crate) const SATURATED: &str = "full vanguards, CGO, new clients at saturation";
/// New clients in an open loop.
const STEADY: &str = "full vanguards, CGO, new clients at a set rate";
/// [`DOWN`] and [`UP`] through relays without CGO.
pub(crate) const TOR1: [&str; 2] =
    ["full vanguards, tor1, 64 downloads", "full vanguards, tor1, 64 uploads"];
/// The same in single onion mode.
const SINGLE_ONION: [&str; 2] =
    ["single onion, CGO, 64 downloads", "single onion, CGO, 64 uploads"];

/// The default configuration on one core, with relays that offer CGO.
pub(crate) const DEFAULT: Setup = Setup { has_cgo: true, ..Setup::new(Mode::Full, 100) };

/// The windows that one start of the subjects is measured for, in each case.
const WINDOWS: usize = 3;
/// The length of such a window.
const WINDOW_SECONDS: f64 = 3.0;

/// Bytes a second of a slow circuit: 256 Mbit/s for 2,000.
const SLOW_BYTES_PER_SECOND: usize = 16_000;
/// The round trip of a slow circuit without a queue.
const SLOW_ROUND_TRIP_MS: usize = 300;
/// Holds each congestion window at two SENDMEs. A download of seconds then goes as a long one does
/// after slow start: each SENDME releases 31 cells.
pub(crate) const STEADY_WINDOW: &[(&str, i64)] = &[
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
    /// The number of this start of the subjects, from 0.
    start: usize,
}

impl Group {
    /// Starts the services, and has so many users join each.
    fn start(
        site: &Site,
        other: Option<&Path>,
        setup: Setup,
        (users, start): (usize, usize),
    ) -> Result<Group> {
        let mut group = Group { subjects: Vec::new(), fars: Vec::new(), users, start };
        // Each binary is the first in turn, so that the order favours none.
        let mut binaries = binaries(site, other);
        let first = start % binaries.len();
        binaries.rotate_left(first);
        for (name, binary) in binaries {
            let (far, subject) = FarEnd::start(site, name, &binary, setup)?;
            setup.check_paths(&far.join(&subject, users, setup.relays)?)?;
            group.subjects.push(subject);
            group.fars.push(far);
        }
        Ok(group)
    }

    /// Measures a case, with all services at the same time.
    fn measure(
        &self,
        bench: &mut Bench,
        case: &str,
        unit: impl Fn(&Site, &FarEnd, &Subject) -> Result<Values> + Sync,
    ) -> Result<()> {
        let (count, seconds) =
            bench.level.pick((1, 0.01), (WINDOWS, WINDOW_SECONDS), (3 * WINDOWS, WINDOW_SECONDS));
        let windows = Windows { rounds: self.start * count..(self.start + 1) * count, seconds };
        bench.measure_together((NAME, case), windows, &self.subjects, |site, at| {
            unit(site, &self.fars[at], &self.subjects[at])
        })
    }
}

/// Steps that it takes.
pub(crate) fn steps(level: Level, starts: usize) -> usize {
    level.pick(5, 9, 9) * starts
}

/// Returns the ratio of RustBalance's figure to the other binary's.
pub(crate) fn ratio(samples: &[Sample], case: (&str, &str), figure: &str) -> Option<f64> {
    paired_ratio(samples, case, (SUBJECTS[0], &SUBJECTS[1..]), figure)
}

/// Returns the name and the program of each subject.
pub(crate) fn binaries(site: &Site, other: Option<&Path>) -> Vec<(&'static str, PathBuf)> {
    let programs = [Some(&*site.rustbalance), other, other].into_iter().flatten();
    SUBJECTS.into_iter().zip(programs.map(Path::to_owned)).collect()
}

/// Measures so many `starts` of the subjects: one start of a process can be off by 2 %.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub(crate) fn run(bench: &mut Bench, starts: usize, other: Option<&Path>) -> Result<()> {
    let users = bench.level.pick(4, 64, 64);
    for start in 0..starts {
        let group = Group::start(&bench.site, other, DEFAULT, (users, start))?;
        bytes(bench, &group, [DOWN, UP])?;
        clients(bench, &group)?;
        drop(group);
        slow_circuits(bench, other, start)?;
        if bench.level != Level::Smoke {
            for (setup, cases) in [
                (Setup { has_cgo: false, ..DEFAULT }, TOR1),
                (Setup { mode: Mode::SingleOnion, ..DEFAULT }, SINGLE_ONION),
            ] {
                bytes(bench, &Group::start(&bench.site, other, setup, (users, start))?, cases)?;
            }
        }
    }
    Ok(())
}

/// Returns the table of this suite and of `users` for the report's first page; empty without a run.
pub(crate) fn report(samples: &[Sample]) -> String {
    let bytes = [DOWN, UP, SLOW, TOR1[0], TOR1[1], SINGLE_ONION[0], SINGLE_ONION[1]]
        .map(|case| (NAME, case, BYTE));
    let others = [
        (NAME, SATURATED, CLIENT),
        (NAME, STEADY, CLIENT),
        (NAME, STEADY, "offered_per_second"),
        (users::NAME, users::DEFAULT, users::MEMORY),
        (users::NAME, users::SINGLE_ONION, users::MEMORY),
    ];
    let mut rows = String::new();
    for (suite, case, figure) in bytes.into_iter().chain(others) {
        let median = |names, figure| Some(summary(samples, suite, case, names, figure)?.median);
        let Some(own) = median(&SUBJECTS[..1], figure) else { continue };
        let noise = paired_ratio(samples, (suite, case), (SUBJECTS[2], &[OTHER]), figure);
        let [other, ratio, noise] =
            [median(&SUBJECTS[1..], figure), ratio(samples, (suite, case), figure), noise]
                .map(|value| value.map_or("-".to_owned(), |value| format!("{value:.2}")));
        let figure = figure.replace('_', " ");
        let _ = writeln!(rows, "| {case} | {figure} | {own:.2} | {other} | {ratio} | {noise} |");
    }
    if rows.is_empty() {
        return rows;
    }
    format!(
        "\n## At the far end\n\n| case | figure | RustBalance | {OTHER} | ratio | A/A |\n\
         |---|---|---|---|---|---|\n{rows}"
    )
}

/// Downloads and uploads, as fast as service and far end can.
fn bytes(bench: &mut Bench, group: &Group, cases: [&str; 2]) -> Result<()> {
    let bytes = bench.level.pick(40_000, 500_000, 500_000);
    for (case, command) in cases.into_iter().zip(["fetch", "upload"]) {
        let command = json!({ command: { "first": 0, "users": group.users, "bytes": bytes } });
        group.measure(bench, case, |_, far, subject| {
            far.cost_of_bytes(subject, &command, group.users * bytes)
        })?;
    }
    Ok(())
}

/// New clients, in a closed loop and in an open one.
fn clients(bench: &mut Bench, group: &Group) -> Result<()> {
    let relays = DEFAULT.relays;
    let users = bench.level.pick(4, 500, 500);
    group.measure(bench, SATURATED, |site, far, subject| {
        let values = cost_of_clients(far, subject, users, || far.join(subject, users, relays));
        let left = far.leave(site, subject, group.users);
        values.and_then(|values| left.map(|()| values))
    })?;
    let (users, per_second) = bench.level.pick((4, 20), (100, 60), (100, 60));
    group.measure(bench, STEADY, |site, far, subject| {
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
fn slow_circuits(bench: &mut Bench, other: Option<&Path>, start: usize) -> Result<()> {
    let (users, bytes) = bench.level.pick((4, 16_000), (2000, 100_000), (2000, 320_000));
    let setup = Setup { parameters: STEADY_WINDOW, ..DEFAULT };
    let group = Group::start(&bench.site, other, setup, (users, start))?;
    let command = fetch_slowly(users, bytes, 1000);
    group
        .measure(bench, SLOW, |_, far, subject| far.cost_of_bytes(subject, &command, users * bytes))
}

/// Returns the far end's command for downloads on slow circuits, of which so many begin a second.
pub(crate) fn fetch_slowly(users: usize, bytes: usize, per_second: usize) -> Value {
    json!({ "fetch_slowly": {
        "first": 0, "users": users, "bytes": bytes, "per_second": per_second,
        "path": { "round_trip_ms": SLOW_ROUND_TRIP_MS, "bytes_per_second": SLOW_BYTES_PER_SECOND },
    } })
}
