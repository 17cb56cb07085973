//! `plane`: the cost of bytes and connections between a listener and a backend, beside HAProxy and
//! nginx. No Tor is on this way: the programs have one CPU, load and backend have the other.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::bench::{Bench, Level};
use crate::cost::cost_of;
use crate::plane::load::{self, Backend};
use crate::plane::subject::{Kind, Proxy};
use crate::processes::raise_file_limit;
use crate::sample::{Sample, Values, median, paired_ratio};
use crate::subject::name_controls;
use crate::windows::Windows;

/// The suite's name.
pub(crate) const NAME: &str = "plane";
/// Much over few streams.
pub(crate) const BULK: &str = "4 streams";
/// One byte over each of many connections.
pub(crate) const CONNECTIONS: &str = "new connections";
/// One of two backends is killed in the midst of new connections and open streams.
pub(crate) const KILLED: &str = "a backend killed among 500 new connections a second";
/// Ours.
pub(crate) const OURS: &str = "RustBalance, uring";
/// Both ways to run HAProxy, the first of them by its two names. Bounds compare with the better
/// one.
pub(crate) const HAPROXIES: [&[&str]; 2] =
    [&["HAProxy, splice", "HAProxy, splice (A/A)"], &["HAProxy, copies"]];

/// The programs that are compared.
fn kinds(level: Level) -> Vec<Kind> {
    match level {
        Level::Smoke => vec![Kind::RustBalance("auto")],
        _ => vec![
            Kind::Haproxy { splice: true },
            Kind::RustBalance("uring"),
            Kind::Haproxy { splice: false },
            Kind::RustBalance("epoll"),
            Kind::Nginx,
            Kind::Haproxy { splice: true },
        ],
    }
}

fn rounds(level: Level) -> usize {
    level.pick(1, 3, 5)
}

/// Steps that it takes.
pub(crate) fn steps(level: Level) -> usize {
    2 * rounds(level) + 1
}

pub(crate) fn run(bench: &mut Bench) -> Result<()> {
    raise_file_limit();
    let backend = Backend::start(false)?;
    let start = |kind| Proxy::start(kind, &bench.site.lab, &[&backend]);
    let mut subjects = kinds(bench.level).into_iter().map(start).collect::<Result<Vec<_>>>()?;
    name_controls(subjects.iter_mut().map(|proxy| &mut proxy.subject));
    // The cost of a start is not measured.
    kit::pause(Duration::from_secs(bench.level.pick(1, 8, 8)));
    in_turns(bench, &subjects, BULK, bulk)?;
    connections(bench, &subjects)?;
    in_turns(bench, &subjects, KILLED, killed)
}

/// Measures a case for one subject after the other.
fn in_turns(
    bench: &mut Bench,
    subjects: &[Proxy],
    case: &str,
    measure: fn(&Bench, &Proxy) -> Result<Values>,
) -> Result<()> {
    for round in 0..rounds(bench.level) {
        let order = subjects.iter().cycle().skip(round).take(subjects.len());
        let results = Vec::from_iter(order.map(|one| (&*one.subject.name, measure(bench, one))));
        bench.record_round((NAME, case), round, results)?;
        bench.step(&format!("{NAME}, {case}, round {}", round + 1));
    }
    Ok(())
}

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 3] {
    let times_haproxy = |case, figure| {
        let ratio = |names| paired_ratio(samples, (NAME, case), (OURS, names), figure);
        HAPROXIES.into_iter().filter_map(ratio).reduce(f64::max)
    };
    [
        ("plane.bytes", times_haproxy(BULK, "cpu_ms_per_gigabyte")),
        ("plane.connections", times_haproxy(CONNECTIONS, "cpu_us_per_connection")),
        ("plane.killed", median(samples, (NAME, KILLED), &[OURS], "new_connections_lost")),
    ]
}

/// CPU for a gigabyte.
fn bulk(bench: &Bench, proxy: &Proxy) -> Result<Values> {
    let (streams, each) = (4, bench.level.pick(1_000_000, 128_000_000, 256_000_000));
    let ((), cost) = cost_of(&proxy.subject.tree, || load::bulk(proxy.to, streams, each))?;
    let gigabytes = (streams * each) as f64 / 1e9;
    Ok(Values::from([
        ("cpu_ms_per_gigabyte", cost.cpu_seconds * 1e3 / gigabytes),
        ("gbps", gigabytes * 8.0 / cost.seconds),
    ]))
}

/// CPU for a connection, with all subjects at the same time.
fn connections(bench: &mut Bench, subjects: &[Proxy]) -> Result<()> {
    let count = bench.level.pick(80, 400, 400);
    let seconds = bench.level.pick(0.01, 3.0, 6.0);
    let windows = Windows { rounds: 0..rounds(bench.level), seconds };
    bench.measure_together((NAME, CONNECTIONS), windows, subjects, |_, at| {
        let Proxy { subject, to, .. } = &subjects[at];
        let ((), cost) = cost_of(&subject.tree, || load::connections(*to, count))?;
        Ok(Values::from([
            ("cpu_us_per_connection", cost.cpu_seconds * 1e6 / count as f64),
            ("connections_per_cpu_second", count as f64 / cost.cpu_seconds),
        ]))
    })
}

/// What is lost of new connections, and which open streams end, when one of two backends is killed.
fn killed(bench: &Bench, proxy: &Proxy) -> Result<Values> {
    // A new one, which knows of no failure.
    let (victim, other) = (Backend::start(true)?, Backend::start(true)?);
    let proxy = Proxy::start(proxy.kind, &bench.site.lab, &[&victim, &other])?;
    kit::pause(Duration::from_secs(bench.level.pick(1, 2, 2)));
    let span = Duration::from_millis(bench.level.pick(400, 2000, 2000));
    let (values, late) = load::killed(proxy.to, &victim, 500.0, span)?;
    drop(proxy);
    other.kill();
    let is_rate_held = late < span / 4 + Duration::from_secs(1);
    ensure!(is_rate_held || bench.level == Level::Smoke, "the rate was not held: {late:?} late");
    Ok(values)
}
