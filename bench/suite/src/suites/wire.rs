//! `wire`: single onion mode. What a byte costs in the lab beside C tor in the same mode, and what
//! bytes, users and links cost at a far end that is cheap enough to keep a core busy.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::bytes;
use crate::bench::{Bench, Level, cost_of};
use crate::far_end::{FarEnd, Mode, Setup};
use crate::sample::{Sample, Values, summary};
use crate::site::{PAGE_BYTES, Site};
use crate::subject::{Kind, Subject};

/// The suite's name.
pub const NAME: &str = "wire";
/// The case with C tor's relays and clients.
pub const LAB: &str = "single onion mode in the lab, down, 4 streams";
/// The case in which a link has as many circuits as the floor.
pub const RATE: &str = "far end, 64 downloads at 16 rendezvous points";
/// The case in which each download has a link.
const SPREAD: &str = "far end, 64 downloads at 64 rendezvous points";
/// The case of memory for a link.
pub const LINKS: &str = "far end, idle links";
/// The case of memory for users.
pub const USERS: &str = "far end, users that fetch pages";
/// New clients beside open circuits.
pub const OPEN_CLIENTS: &str = "far end, new clients beside open circuits";
/// Bytes beside open circuits.
pub const OPEN_BYTES: &str = "far end, 64 downloads beside open circuits";

/// The subjects of [`RATE`]: 16 instances, and one twice.
pub const INSTANCES: [&str; 3] =
    ["single onion, 16 instances", "single onion, 1 instance", "single onion, 1 instance (A/A)"];
/// Its subject with the default configuration.
const FULL: &str = "vanguards full, 1 instance";
/// Its subject with vanguards lite.
const LITE: &str = "vanguards lite, 1 instance";
/// The subjects of [`OPEN_CLIENTS`] and [`OPEN_BYTES`].
pub const OPEN: [&str; 3] = ["32,000 circuits", "3,200 circuits", "3,200 circuits (A/A)"];

/// CPU of the subject's process for a byte of payload.
pub const BYTE: &str = "cpu_ns_per_byte";
/// The same for a new client and its page.
pub const CLIENT: &str = "cpu_ms_per_client";

/// Steps that it takes.
pub fn steps(rounds: usize) -> usize {
    5 * rounds + 1
}

/// Measure.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    bench.site.program("far-end")?;
    in_the_lab(bench, rounds)?;
    rate(bench, rounds)?;
    links_and_users(bench)?;
    beside_open_circuits(bench, rounds)
}

/// What the cost of a byte means for a core and for 10 Gbit/s; empty without a run.
pub fn report(samples: &[Sample]) -> String {
    let mut rows = String::new();
    let modes = [
        ("vanguards full", &[FULL][..]),
        ("vanguards lite", &[LITE]),
        ("single onion", &INSTANCES[1..]),
    ];
    for (case, (mode, subjects)) in modes.iter().flat_map(|mode| [(RATE, mode), (SPREAD, mode)]) {
        let median = |figure| Some(summary(samples, NAME, case, subjects, figure)?.median);
        let (Some(ns), Some(reached)) = (median(BYTE), median("gbps")) else { continue };
        let (gbps, cores) = (8.0 / ns, 10.0 * ns / 8.0);
        let _ = writeln!(
            rows,
            "| {mode} | {case} | {ns:.2} | {reached:.2} | *{gbps:.2}* | *{cores:.1}* |"
        );
    }
    if rows.is_empty() {
        return rows;
    }
    format!(
        "\n## A core's rate\n\nFigures in italics are a *calculation* from the CPU for a byte, for \
         cores that share nothing and run no backend.\n\n| mode | case | CPU for a byte, ns | \
         Gbit/s reached | *Gbit/s for a core* | *cores for 10 Gbit/s* |\n\
         |---|---|---|---|---|---|\n{rows}"
    )
}

/// Beside C tor, with C tor's relays and clients.
fn in_the_lab(bench: &mut Bench, rounds: usize) -> Result<()> {
    let mut kinds = vec![Kind::SingleOnion, Kind::SingleOnionCTor, Kind::SingleOnionCTor];
    kinds.truncate(bench.level.pick(2, 3, 3));
    let subjects = bench.start(&kinds)?;
    let bytes = bench.level.pick(250_000, 3_000_000, 16_000_000);
    bench.interleave(NAME, LAB, rounds, &subjects, |site, subject| {
        bytes::transfer(site, subject, true, &site.warm_up(&subject.onion, 4)?, bytes)
    })
}

/// Downloads at once, and the bytes of each.
fn downloads(level: Level) -> (usize, usize) {
    level.pick((8, 250_000), (64, 4_000_000), (64, 32_000_000))
}

/// Bytes as fast as the far end takes them.
fn rate(bench: &mut Bench, rounds: usize) -> Result<()> {
    let (users, bytes) = downloads(bench.level);
    let names = [FULL, INSTANCES[1], LITE, INSTANCES[2], INSTANCES[0]];
    let (mut fars, mut subjects) = (BTreeMap::new(), Vec::new());
    for name in names.into_iter().take(bench.level.pick(2, 5, 5)) {
        let instances = if name == INSTANCES[0] { 16 } else { 1 };
        let mode = match name {
            FULL => Mode::Full,
            LITE => Mode::Lite,
            _ => Mode::SingleOnion,
        };
        let setup = Setup { instances, ..Setup::new(mode, 100) };
        let (far, subject) = FarEnd::start(&bench.site, name, &bench.site.rustbalance, setup)?;
        far.join(&subject, users, users / 4)?;
        setup.check_paths(&far.join(&subject, users, users)?)?;
        fars.insert(name, far);
        subjects.push(subject);
    }
    for (case, first) in [(RATE, 0), (SPREAD, users)] {
        bench.interleave(NAME, case, rounds, &subjects, |_, subject| {
            let far = &fars[&*subject.name];
            let mut values = transfer(far, subject, first, (users, bytes))?;
            if INSTANCES.contains(&&*subject.name) {
                values.extend(far.floor()?);
                values.insert("times_floor", values[BYTE] / values["floor_ns_per_byte"]);
            }
            Ok(values)
        })?;
    }
    Ok(())
}

/// The figures of downloads by the users from `first` on.
fn transfer(
    far: &FarEnd,
    subject: &Subject,
    first: usize,
    (users, bytes): (usize, usize),
) -> Result<Values> {
    let command = json!({ "fetch": { "first": first, "users": users, "bytes": bytes } });
    far.cost_of_bytes(subject, &command, users * bytes)
}

/// Memory of one process: with an idle link to each relay, then with users on these links.
fn links_and_users(bench: &mut Bench) -> Result<()> {
    let (relays, users) = bench.level.pick((50, 100), (5000, 32_000), (5000, 32_000));
    let setup = Setup::new(Mode::SingleOnion, relays);
    let (far, subject) = FarEnd::start(&bench.site, INSTANCES[1], &bench.site.rustbalance, setup)?;
    let rest = Duration::from_secs(bench.level.pick(0, 12, 20));
    let links = idle_links(&bench.site, &far, &subject, relays, rest);
    bench.record_result(NAME, LINKS, &subject.name, 0, links)?;
    let users = many_users(&far, &subject, users, Some(relays));
    bench.record_result(NAME, USERS, &subject.name, 0, users)?;
    bench.step(&format!("{NAME}, links and users"));
    Ok(())
}

/// The growth of the process for each link that has served one client, after a `rest`.
fn idle_links(
    site: &Site,
    far: &FarEnd,
    subject: &Subject,
    relays: usize,
    rest: Duration,
) -> Result<Values> {
    let look = || -> Result<(f64, f64)> {
        let bytes = subject.tree.memory_bytes() as f64;
        let links = subject.status(site, 0)?["direct_links"].as_f64();
        Ok((bytes, links.context("the status has no direct_links")?))
    };
    let before = look()?;
    far.join(subject, relays, relays)?;
    far.leave(site, subject, 0)?;
    // The process frees the buffers of idle links within seconds.
    std::thread::sleep(rest);
    let (bytes, links) = look()?;
    ensure!(links > 0.8 * relays as f64, "only {links} of {relays} links are open");
    let kb = (bytes - before.0) / (links - before.1) / 1e3;
    Ok(Values::from([("memory_kb_per_link", kb), ("links", links), ("memory_mb", bytes / 1e6)]))
}

/// Users join and stay, and then each fetches one more page. They meet the subject at so many
/// `relays` in turn, or else at relays that they choose by weight.
///
/// # Errors
/// When any user fails.
pub fn many_users(
    far: &FarEnd,
    subject: &Subject,
    users: usize,
    relays: Option<usize>,
) -> Result<Values> {
    let join =
        serde_json::json!({ "join": { "onion": subject.onion, "users": users, "relays": relays } });
    let (_, joining) = cost_of(&subject.tree, || far.ask(&join))?;
    let joined_bytes = subject.tree.memory_bytes();
    let (answer, pages) = cost_of(&subject.tree, || far.fetch(0, users, PAGE_BYTES))?;
    let count = |name: &'static str| (name, answer[name].as_f64().unwrap_or(f64::NAN));
    Ok(Values::from([
        count("users"),
        count("users_of_one_hop"),
        count("links"),
        ("memory_mb", subject.tree.memory_bytes().max(joined_bytes) as f64 / 1e6),
        (CLIENT, joining.cpu_seconds * 1e3 / users as f64),
        ("cpu_ms_per_page", pages.cpu_seconds * 1e3 / users as f64),
    ]))
}

/// New clients and bytes beside many and few open circuits. There are so few relays that each link
/// has circuits in both.
fn beside_open_circuits(bench: &mut Bench, rounds: usize) -> Result<()> {
    let (relays, few, new) = bench.level.pick((30, 30, 10), (1000, 3200, 500), (1000, 3200, 1000));
    let open = |name: &str| if name == OPEN[0] { 10 * few } else { few };
    let (mut fars, mut subjects) = (BTreeMap::new(), Vec::new());
    for name in [OPEN[1], OPEN[2], OPEN[0]].into_iter().take(bench.level.pick(1, 3, 3)) {
        let setup = Setup::new(Mode::SingleOnion, relays);
        let (far, subject) = FarEnd::start(&bench.site, name, &bench.site.rustbalance, setup)?;
        far.join(&subject, open(name), relays).context(name)?;
        fars.insert(name, far);
        subjects.push(subject);
    }
    bench.interleave(NAME, OPEN_CLIENTS, rounds, &subjects, |site, subject| {
        let far = &fars[&*subject.name];
        let (_, cost) = cost_of(&subject.tree, || far.join(subject, new, relays))?;
        far.leave(site, subject, open(&subject.name))?;
        Ok(Values::from([(CLIENT, cost.cpu_seconds * 1e3 / new as f64)]))
    })?;
    let size = downloads(bench.level);
    bench.interleave(NAME, OPEN_BYTES, rounds, &subjects, |_, subject| {
        transfer(&fars[&*subject.name], subject, 0, size)
    })
}
