//! `nodes`: what it costs to be a node of a cluster, beside a process that is alone.
//!
//! Three nodes, and two equal processes without a cluster, whose difference is the noise.

use std::time::Duration;

use anyhow::Result;
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::measure::thread_cpu_seconds;

use crate::bench::{Bench, cost_of};
use crate::cost::Tree;
use crate::sample::Values;
use crate::site::{Site, all_at_once};
use crate::subject::{Kind, Subject};

/// The suite's name.
pub const NAME: &str = "nodes";
/// There are no requests.
pub const REST: &str = "at rest";
/// Bytes to clients of one process.
pub const BYTES: &str = "down, 4 streams";
/// The same, on whichever nodes the clients reach. Each node then wakes up for fewer cells.
const SPREAD_BYTES: &str = "down, 4 streams over all processes";
/// New clients.
pub const CLIENTS: &str = "new clients";
/// What the subjects are called: the cluster first.
pub const SUBJECTS: [&str; 3] = ["a node of three", "alone", "alone (A/A)"];

/// The downloads at a time.
const STREAMS: usize = 4;

/// Steps that it takes.
pub fn steps(rounds: usize) -> usize {
    4 * rounds
}

/// Measure.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    compare(bench, rounds, (NAME, SUBJECTS), [Kind::Nodes(3), Kind::rustbalance(1)])
}

/// What one kind costs at rest, for bytes and for clients, beside two subjects of another kind.
///
/// # Errors
/// As [`run`].
pub fn compare(
    bench: &mut Bench,
    rounds: usize,
    (suite, names): (&'static str, [&str; 3]),
    [one, other]: [Kind; 2],
) -> Result<()> {
    let mut subjects = bench.start(&[one, other.clone(), other])?;
    for (subject, name) in subjects.iter_mut().zip(names) {
        subject.name = name.to_owned();
    }
    let span = Duration::from_secs(bench.level.pick(1, 20, 60));
    bench.interleave(suite, REST, rounds, &subjects, |_, subject| {
        let ((), cost) = cost_of(&subject.tree, || {
            std::thread::sleep(span);
            Ok(())
        })?;
        let roots = &subject.tree.roots;
        let memory = |root: &u32| Tree { roots: vec![*root] }.memory_bytes();
        let (bytes, processes) = (roots.iter().map(memory).sum::<u64>() as f64, roots.len() as f64);
        Ok(Values::from([
            ("cpu_percent_per_process", 100.0 * cost.cpu_seconds / cost.seconds / processes),
            ("memory_mb_per_process", bytes / 1e6 / processes),
        ]))
    })?;
    let megabytes = bench.level.pick(1, 12, 16);
    for case in [BYTES, SPREAD_BYTES] {
        bench.interleave(suite, case, rounds, &subjects, |site, subject| {
            let users = users(site, subject, case == BYTES)?;
            let bytes = megabytes * 1_000_000 / STREAMS;
            let body = site.body(bytes)?;
            let seconds = data_cores(subject, || {
                all_at_once(STREAMS, STREAMS, |at| {
                    site.download(users[at].0, &subject.onion, &users[at].1, &body)
                })
            })?;
            let nanoseconds = seconds * 1e9 / (bytes * STREAMS) as f64;
            Ok(Values::from([("data_core_ns_per_byte", nanoseconds)]))
        })?;
    }
    let clients = bench.level.pick(4, 40, 80);
    bench.interleave(suite, CLIENTS, rounds, &subjects, |site, subject| {
        let seconds = data_cores(subject, || {
            all_at_once(clients, 4, |at| {
                site.fetch_page(at, &subject.onion, &fresh_user()).map(|_| ())
            })
        })?;
        Ok(Values::from([("data_core_ms_per_client", seconds * 1e3 / clients as f64)]))
    })
}

/// Returns [`STREAMS`] users with open circuits, each with the number of its client. With
/// `shares_process` one process serves them all.
fn users(site: &Site, subject: &Subject, shares_process: bool) -> Result<Vec<(usize, String)>> {
    let processes = if shares_process { subject.tree.roots.len() } else { 1 };
    let served = |process| -> Result<_> {
        Ok(subject.status(site, process)?["services"][0]["instances"][0]["rendezvous_total"]
            .as_u64())
    };
    let counts = || (1..processes).map(served).collect::<Result<Vec<_>>>();
    let mut by_process = vec![Vec::new(); processes];
    for client in 0.. {
        let before = counts()?;
        let user = fresh_user();
        site.fetch_page(client, &subject.onion, &user)?;
        let changed = counts()?.iter().zip(before).position(|(now, before)| *now != before);
        let users = &mut by_process[changed.map_or(0, |index| index + 1)];
        users.push((client, user));
        if users.len() == STREAMS {
            return Ok(std::mem::take(users));
        }
    }
    unreachable!("one process has enough users before long")
}

/// CPU seconds that the data cores of all processes take while something happens.
fn data_cores(subject: &Subject, what: impl FnOnce() -> Result<()>) -> Result<f64> {
    let look = || -> f64 {
        let threads = subject.tree.roots.iter().flat_map(|root| thread_cpu_seconds(*root));
        threads.filter(|(name, _)| name.starts_with("data-")).map(|(_, seconds)| seconds).sum()
    };
    let before = look();
    what()?;
    Ok(look() - before)
}
