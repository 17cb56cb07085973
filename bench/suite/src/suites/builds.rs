//! `builds`: CPU for bytes and clients at the far end, beside another build of RustBalance, which
//! runs twice to show the noise. They run at the same time.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::users;
use super::wire::{BYTE, CLIENT};
use crate::bench::{Bench, Level};
use crate::far_end::{FarEnd, Mode, Setup, figures_of};
use crate::report::{or_dash, section};
use crate::sample::{Sample, Values, median, paired_ratio};
use crate::subject::OTHER;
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
const STEADY_WINDOW: &[(&str, i64)] = &[
    ("cc_cwnd_init", 62),
    ("cc_cwnd_min", 62),
    ("cc_vegas_alpha_onion", 0),
    ("cc_vegas_gamma_onion", 0),
];

/// A running service of each binary, each with a far end of its own.
struct Group {
    fars: Vec<FarEnd>,
    /// The users that have joined each service, and stay.
    users: usize,
    /// The number of this start of the subjects, from 0.
    start: usize,
}

impl Group {
    /// Starts the services, and has so many users join each.
    fn start(
        bench: &Bench,
        other: Option<&Path>,
        setup: Setup,
        (users, start): (usize, usize),
    ) -> Result<Group> {
        // Each binary is the first in turn, so that the order favours none.
        let mut binaries = binaries(other);
        let first = start % binaries.len();
        binaries.rotate_left(first);
        let mut fars = Vec::new();
        for (name, binary) in binaries {
            let far = FarEnd::start(&bench.site.lab, name, binary, setup)?;
            far.join_and_check_paths(users, setup.relays)?;
            fars.push(far);
        }
        Ok(Group { fars, users, start })
    }

    /// Measures a case, with all services at the same time.
    fn measure(
        &self,
        bench: &mut Bench,
        case: &str,
        unit: impl Fn(&FarEnd) -> Result<Values> + Sync,
    ) -> Result<()> {
        let (count, seconds) =
            bench.level.pick((1, 0.01), (WINDOWS, WINDOW_SECONDS), (3 * WINDOWS, WINDOW_SECONDS));
        let windows = Windows { rounds: self.start * count..(self.start + 1) * count, seconds };
        bench.measure_together((NAME, case), windows, &self.fars, |_, at| unit(&self.fars[at]))
    }
}

/// Steps that it takes.
pub(crate) fn steps(level: Level, starts: usize) -> usize {
    level.pick(5, 9, 9) * starts
}

/// Returns the name of each subject, and its program if that is not the measured one.
pub(crate) fn binaries(other: Option<&Path>) -> Vec<(&'static str, Option<&Path>)> {
    SUBJECTS.into_iter().zip([None, other, other]).take(other.map_or(1, |_| 3)).collect()
}

/// Measures so many `starts` of the subjects: one start of a process can be off by 2 %.
pub(crate) fn run(bench: &mut Bench, starts: usize, other: Option<&Path>) -> Result<()> {
    let users = bench.level.pick(4, 64, 64);
    for start in 0..starts {
        let group = Group::start(bench, other, DEFAULT, (users, start))?;
        bytes(bench, &group, [DOWN, UP])?;
        clients(bench, &group)?;
        drop(group);
        slow_circuits(bench, other, start)?;
        if bench.level != Level::Smoke {
            for (setup, cases) in [
                (Setup { has_cgo: false, ..DEFAULT }, TOR1),
                (Setup { mode: Mode::SingleOnion, ..DEFAULT }, SINGLE_ONION),
            ] {
                let group = Group::start(bench, other, setup, (users, start))?;
                bytes(bench, &group, cases)?;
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
        let of = |names| median(samples, (suite, case), names, figure);
        let ratio = |subjects| paired_ratio(samples, (suite, case), subjects, figure);
        let Some(own) = of(&SUBJECTS[..1]) else { continue };
        let others = &SUBJECTS[1..];
        let [other, ratio, noise] =
            [of(others), ratio((SUBJECTS[0], others)), ratio((others[1], &others[..1]))]
                .map(or_dash);
        let figure = figure.replace('_', " ");
        let _ = writeln!(rows, "| {case} | {figure} | {own:.2} | {other} | {ratio} | {noise} |");
    }
    let head = format!("case | figure | RustBalance | {OTHER} | ratio | A/A");
    section("At the far end", &head, &rows)
}

/// Downloads and uploads, as fast as service and far end can.
fn bytes(bench: &mut Bench, group: &Group, cases: [&str; 2]) -> Result<()> {
    let fields =
        json!({ "users": group.users, "bytes": bench.level.pick(40_000, 500_000, 500_000) });
    cases.into_iter().zip(["fetch", "upload"]).try_for_each(|(case, command)| {
        group.measure(bench, case, |far| far.cost_of_bytes(command, fields.clone()))
    })
}

/// New clients, in a closed loop and in an open one.
fn clients(bench: &mut Bench, group: &Group) -> Result<()> {
    let relays = DEFAULT.relays;
    let users = bench.level.pick(4, 500, 500);
    group.measure(bench, SATURATED, |far| {
        cost_of_clients(far, users, group.users, || far.join(users, relays))
    })?;
    let (users, per_second) = bench.level.pick((4, 20), (100, 60), (100, 60));
    let offer = json!({ "users": users, "relays": relays, "per_second": per_second });
    group.measure(bench, STEADY, |far| {
        cost_of_clients(far, users, group.users, || {
            let answer = far.send("offer", offer.clone())?;
            ensure!(answer["users"] == group.users + users, "a client was not served: {answer}");
            Ok(answer)
        })
    })
}

/// Returns the figures of a `command` that brings so many new users. Then all but `keep` leave.
fn cost_of_clients(
    far: &FarEnd,
    users: usize,
    keep: usize,
    command: impl FnOnce() -> Result<Value>,
) -> Result<Values> {
    let (measured, left) = (far.costs_of(command), far.leave(keep));
    let (answer, cost, far_cost) = measured?;
    let names = ["clients_per_second", "offered_per_second", "served_ms_p50", "served_ms_p99"];
    let mut values = figures_of(&answer, &names);
    values.extend([
        (CLIENT, cost.cpu_seconds * 1e3 / users as f64),
        ("far_end_ms_per_client", far_cost.cpu_seconds * 1e3 / users as f64),
        ("cores", cost.cpu_seconds / cost.seconds),
    ]);
    left.map(|()| values)
}

/// Downloads on many slow circuits. They begin within two seconds, the time of one window.
fn slow_circuits(bench: &mut Bench, other: Option<&Path>, start: usize) -> Result<()> {
    let (users, bytes) = bench.level.pick((4, 16_000), (2000, 100_000), (2000, 320_000));
    let setup = Setup { parameters: STEADY_WINDOW, ..DEFAULT };
    let group = Group::start(bench, other, setup, (users, start))?;
    let fields = json!({
        "users": users, "bytes": bytes, "per_second": 1000,
        "path": { "round_trip_ms": SLOW_ROUND_TRIP_MS, "bytes_per_second": SLOW_BYTES_PER_SECOND },
    });
    group.measure(bench, SLOW, |far| far.cost_of_bytes("fetch_slowly", fields.clone()))
}
