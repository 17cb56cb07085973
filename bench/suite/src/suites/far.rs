//! `far`: what clients see of a service that is 75 ms from its guards, each way, beside C tor at
//! the same distance. It needs root, for the service's network namespace.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context as _, Result};
use rustbalance_lab::Latency;
use rustbalance_lab::client::fresh_user;

use crate::bench::{Bench, Level};
use crate::sample::{Summary, Values};
use crate::site::{Site, all_at_once};
use crate::subject::{Kind, Subject};

/// The suite's name.
pub const NAME: &str = "far";
/// New clients, one after another.
pub const ALONE: &str = "a new client";
/// New clients that come together.
pub const TOGETHER: &str = "24 new clients at once";
/// One stream on a circuit that is there.
pub const DOWNLOAD: &str = "one download";
/// The figure of new clients: the median time to the first byte.
pub const FIRST_BYTE: &str = "first_byte_ms_p50";
/// The figure of the download.
pub const SPEED: &str = "megabits_per_second";

/// Between a subject and the relays.
const LATENCY: Latency = Latency::ms(75, 0);

/// Steps that it takes.
pub fn steps(rounds: usize) -> usize {
    3 * rounds
}

/// Measure, with an `other` subject besides the usual ones.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub fn run(bench: &mut Bench, rounds: usize, other: Option<&Kind>) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bench.say("far is left out: a network namespace needs root");
        return Ok(());
    }
    let (lab, far) = bench.site.lab.far(LATENCY)?;
    for (_, backend) in bench.site.targets() {
        far.reach(backend.parse()?)?;
    }
    // Subjects start where the site's lab runs its commands.
    let near = std::mem::replace(&mut bench.site.lab, lab);
    let measured = measure(bench, rounds, other);
    bench.site.lab = near;
    measured
}

/// Start the subjects, and measure them in turns.
fn measure(bench: &mut Bench, rounds: usize, other: Option<&Kind>) -> Result<()> {
    let mut kinds = vec![Kind::rustbalance(2)];
    // The small lab of a smoke run has too few relays for full vanguards.
    if bench.level != Level::Smoke {
        kinds.insert(0, Kind::DEFAULT);
        kinds.extend([Kind::CTor, Kind::CTor]);
        kinds.extend([other, other].into_iter().flatten().cloned());
    }
    let subjects = bench.start(&kinds)?;
    let (alone, together) = bench.level.pick((1, 2), (5, 24), (10, 24));
    for (case, clients, at_once) in [(ALONE, alone, 1), (TOGETHER, together, together)] {
        bench.interleave(NAME, case, rounds, &subjects, |site, subject| {
            first_bytes(site, subject, clients, at_once)
        })?;
    }
    let bytes = bench.level.pick(100_000, 8_000_000, 16_000_000);
    let body = bench.site.body(bytes)?;
    bench.interleave(NAME, DOWNLOAD, rounds, &subjects, |site, subject| {
        let users = site.warm_up(&subject.onion, 1)?;
        let begun = Instant::now();
        site.download(0, &subject.onion, &users[0], &body)?;
        Ok(Values::from([(SPEED, 8e-6 * bytes as f64 / begun.elapsed().as_secs_f64())]))
    })
}

/// The times to the first byte of so many new clients.
fn first_bytes(site: &Site, subject: &Subject, clients: usize, at_once: usize) -> Result<Values> {
    // Both clients have the descriptor already: what is measured is the rendezvous.
    site.warm_up(&subject.onion, site.clients.len())?;
    let times = Mutex::new(Vec::new());
    all_at_once(clients, at_once, |at| {
        let time = site.fetch_page(at, &subject.onion, &fresh_user())?;
        times.lock().unwrap_or_else(PoisonError::into_inner).push(1e3 * time.as_secs_f64());
        Ok(())
    })?;
    let times = times.into_inner().unwrap_or_else(PoisonError::into_inner);
    let times = Summary::of(&times).context("there was no client")?;
    Ok(Values::from([(FIRST_BYTE, times.median), ("first_byte_ms_most", times.most)]))
}
