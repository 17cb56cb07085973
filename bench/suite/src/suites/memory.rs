//! `memory`: the memory of an instance, beside that of as many C tor daemons; and the cost of
//! services that are added at run time.

use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::wait_until;

use crate::bench::{Bench, C_TOR, Level, cost_of};
use crate::cost::Tree;
use crate::sample::Values;
use crate::site::{Site, all_at_once};
use crate::subject::{Kind, Subject};

/// The suite's name.
pub const NAME: &str = "memory";

/// The case of services that are added to a process of 15 instances.
pub const ADDED: &str = "added services";
/// The memory that each of them takes.
pub const ADDED_MEMORY: &str = "memory_mb_per_service";
/// The CPU that the process takes with all of them and without clients, in percent of a core.
pub const ADDED_CPU: &str = "idle_cpu_percent";

/// The length of the measurement of [`ADDED_CPU`].
const REST_SECONDS: u64 = 60;

/// How many instances, or daemons.
pub fn counts(level: Level) -> &'static [usize] {
    level.pick(&[1], &[1, 2], &[1, 2, 4, 8, 16])
}

/// Rounds: each starts every process again and takes minutes, and what is measured is memory, which
/// differs little from run to run.
const ROUNDS: usize = 1;

/// What a case is called.
pub fn case_name(count: usize) -> String {
    format!("{count} instance{}", if count == 1 { "" } else { "s" })
}

/// Steps that it takes.
pub fn steps(level: Level) -> usize {
    counts(level).len() * ROUNDS + 1
}

/// Measure.
///
/// # Errors
/// When a subject does not start or results cannot be written.
pub fn run(bench: &mut Bench) -> Result<()> {
    for round in 0..ROUNDS {
        for count in counts(bench.level) {
            let case = case_name(*count);
            for daemons in [false, true] {
                let measured = one(bench, *count, daemons);
                let subject = if daemons { C_TOR } else { "RustBalance" };
                bench.record_result(NAME, &case, subject, round, measured)?;
            }
            bench.step(&format!("{NAME}, {case}"));
        }
    }
    let measured = added_services(bench);
    bench.record_result(NAME, ADDED, "RustBalance", 0, measured)?;
    bench.step(&format!("{NAME}, {ADDED}"));
    Ok(())
}

/// Add 256 services, wait until all are published, and measure the process at rest.
fn added_services(bench: &Bench) -> Result<Values> {
    let site = &bench.site;
    let count = bench.level.pick(2, 256, 256);
    let subject = Kind::rustbalance(bench.level.pick(1, 15, 15)).start(site)?;
    site.wait_until_served(&subject.onion)?;
    let before = subject.tree.memory_bytes() as f64;
    let config = subject.config(0).context("RustBalance has a configuration")?;
    let service = |arguments: &[&str]| {
        let mut command = Command::new(&site.rustbalance);
        let output = command.arg("service").args(arguments).arg("--config").arg(config).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    };
    let begun = Instant::now();
    for _ in 0..count {
        service(&["add", "--port", "80=127.0.0.1:9"])?;
    }
    wait_until("all services are published", 600, || {
        std::thread::sleep(Duration::from_millis(500));
        service(&["list"]).ok().filter(|list| list.matches("reachable").count() == count)
    })?;
    let published = begun.elapsed().as_secs_f64();
    // The last uploads follow the first ones by a round.
    if bench.level != Level::Smoke {
        std::thread::sleep(Duration::from_secs(60));
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let wait = seconds_until_rest(now.as_secs(), site.lab.period().as_secs() / 2);
        std::thread::sleep(Duration::from_secs(wait));
    }
    let ((), at_rest) = cost_of(&subject.tree, || {
        let rest = Duration::from_secs(REST_SECONDS);
        std::thread::sleep(bench.level.pick(Duration::from_millis(200), rest, rest));
        Ok(())
    })?;
    let after = subject.tree.memory_bytes() as f64;
    Ok(Values::from([
        (ADDED_MEMORY, (after - before) / 1e6 / count as f64),
        (ADDED_CPU, at_rest.cpu_seconds * 100.0 / at_rest.seconds),
        ("seconds_until_published", published),
    ]))
}

/// Returns the wait until a measurement at rest may begin.
///
/// All services upload descriptors after each multiple of `half_period` seconds: four minutes in
/// the lab, twelve hours on the public network. The first half of that interval is left to the
/// uploads, and the measurement has to end within the second half.
fn seconds_until_rest(unix_seconds: u64, half_period: u64) -> u64 {
    let second = unix_seconds % half_period;
    let earliest = half_period / 2;
    if second >= earliest && second + REST_SECONDS < half_period {
        return 0;
    }
    (half_period + earliest - second) % half_period
}

/// Start so many, have them do the same work, and see what they take.
fn one(bench: &Bench, count: usize, daemons: bool) -> Result<Values> {
    let (site, started) = (&bench.site, Instant::now());
    // The small lab of a smoke run has too few relays for the default, full vanguards.
    let vanguards = bench.level.pick("lite", "full", "full");
    let ours = Kind::RustBalance { instances: count, stacks: 1, vanguards, io: "auto" };
    let kind = if daemons { Kind::CTor } else { ours };
    let processes = if daemons { count } else { 1 };
    let subjects = (0..processes).map(|_| kind.start(site)).collect::<Result<Vec<_>>>()?;
    for subject in &subjects {
        site.wait_until_served(&subject.onion)?;
    }
    let served = started.elapsed().as_secs_f64();
    let roots = subjects.iter().flat_map(|subject| subject.tree.roots.clone()).collect();
    let tree = Tree { roots };
    let idle = tree.memory_bytes() as f64;
    // The cost without requests, publishing included.
    let span = Duration::from_millis(bench.level.pick(200, 4000, 10_000));
    let ((), at_rest) = cost_of(&tree, || {
        std::thread::sleep(span);
        Ok(())
    })?;
    work(site, &subjects, count, bench.level)?;
    let worked = tree.memory_bytes() as f64;
    Ok(Values::from([
        ("memory_mb_idle", idle / 1e6),
        ("memory_mb_after_work", worked / 1e6),
        ("anonymous_mb_after_work", tree.anonymous_bytes() as f64 / 1e6),
        ("seconds_until_served", served),
        ("idle_cpu_ms_per_second", at_rest.cpu_seconds * 1e3 / at_rest.seconds),
    ]))
}

/// For each instance: new clients, and a body of some megabytes for some of them.
fn work(site: &Site, subjects: &[Subject], count: usize, level: Level) -> Result<()> {
    let clients = level.pick(2, 20, 20) * count;
    let body = site.body(level.pick(10_000, 1_000_000, 1_000_000))?;
    all_at_once(clients, 4, |at| {
        let onion = &subjects[at % subjects.len()].onion;
        match at % 4 {
            0 => site.download(at, onion, &fresh_user(), &body),
            _ => site.fetch_page(at, onion, &fresh_user()).map(|_| ()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{REST_SECONDS, seconds_until_rest};

    #[test]
    fn a_measurement_at_rest_lies_in_the_second_half_between_two_uploads() {
        for half_period in [240, 3600] {
            for now in 0..2 * half_period {
                let wait = seconds_until_rest(now, half_period);
                let begin = (now + wait) % half_period;
                assert!(begin >= half_period / 2 && begin + REST_SECONDS < half_period, "{now}");
                assert!(wait < half_period / 2 + REST_SECONDS + 1, "{now}");
            }
        }
    }
}
