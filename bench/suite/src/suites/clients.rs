//! `clients`: many clients that hold their circuits open at once: memory for each, and whether all
//! are still served.

use std::io::Write as _;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;
use rustbalance_lab::client::fresh_user;

use crate::bench::{Bench, Level, cost_of};
use crate::sample::Values;
use crate::site::{SINK, Site, all_at_once};
use crate::subject::{Kind, Subject};

/// The suite's name.
pub const NAME: &str = "clients";

/// How many clients hold a circuit.
pub fn held(level: Level) -> usize {
    level.pick(4, 500, 2000)
}

/// What the case is called.
pub fn case_name(level: Level) -> String {
    format!("{} circuits held open on one core", held(level))
}

/// Rounds: each starts every process again and takes minutes, and what is measured is memory, which
/// differs little from run to run.
const ROUNDS: usize = 1;

/// Steps that it takes.
pub fn steps() -> usize {
    2 * ROUNDS
}

/// Measure.
///
/// # Errors
/// When results cannot be written.
pub fn run(bench: &mut Bench) -> Result<()> {
    for round in 0..ROUNDS {
        for kind in [Kind::rustbalance(1), Kind::CTor] {
            let measured = one(bench, &kind);
            bench.record_result(NAME, &case_name(bench.level), &kind.name(), round, measured)?;
            bench.step(&format!("{NAME}, {}", kind.name()));
        }
    }
    Ok(())
}

/// Open the circuits, see what they take, ask once more through each of them, and see what they
/// take with a stream.
fn one(bench: &Bench, kind: &Kind) -> Result<Values> {
    let (site, clients) = (&bench.site, held(bench.level));
    let subject = kind.start(site)?;
    site.wait_until_served(&subject.onion)?;
    let before = subject.tree.memory_bytes() as f64;
    let users: Vec<String> = (0..clients).map(|_| fresh_user()).collect();
    let started = Instant::now();
    all_at_once(clients, 16, |at| site.fetch_page(at, &subject.onion, &users[at]).map(|_| ()))
        .context("while the circuits were opened")?;
    let seconds = started.elapsed().as_secs_f64();
    let after = subject.tree.memory_bytes() as f64;
    // A C tor client keeps a circuit for ten minutes after its last stream began.
    let (first_bytes, cost) = cost_of(&subject.tree, || again(site, &subject, &users))?;
    let ms = |quantile: f64| first_bytes.value_at_quantile(quantile) as f64 / 1e3;
    let open = with_streams(site, &subject, &users)? as f64;
    Ok(Values::from([
        ("memory_kb_per_circuit", (after - before) / 1e3 / clients as f64),
        ("memory_kb_per_open_circuit", (open - before) / 1e3 / clients as f64),
        ("memory_mb_before", before / 1e6),
        ("memory_mb_after", after / 1e6),
        ("circuits_per_second", clients as f64 / seconds),
        ("first_byte_ms_p50", ms(0.5)),
        ("first_byte_ms_p99", ms(0.99)),
        ("cpu_ms_per_request", cost.cpu_seconds * 1e3 / clients as f64),
    ]))
}

/// The subject's memory while each circuit has a stream to the backend, with half a request.
fn with_streams(site: &Site, subject: &Subject, users: &[String]) -> Result<u64> {
    let streams = Mutex::new(Vec::new());
    all_at_once(users.len(), 16, |at| {
        let mut stream = site.client(at).stream(&subject.onion, SINK, &users[at])?;
        stream.write_all(&[0; 4])?;
        streams.lock().unwrap_or_else(PoisonError::into_inner).push(stream);
        Ok(())
    })?;
    Ok(subject.tree.memory_bytes())
}

/// One more request through each circuit that is held; microseconds until the first byte.
fn again(site: &Site, subject: &Subject, users: &[String]) -> Result<Histogram<u64>> {
    let waits = Mutex::new(Histogram::<u64>::new_with_bounds(1, 120_000_000, 3)?);
    all_at_once(users.len(), 16, |at| {
        let waited = site.fetch_page(at, &subject.onion, &users[at])?;
        let mut waits = waits.lock().unwrap_or_else(PoisonError::into_inner);
        waits.saturating_record(u64::try_from(waited.as_micros()).unwrap_or(u64::MAX));
        Ok(())
    })?;
    Ok(waits.into_inner().unwrap_or_else(PoisonError::into_inner))
}
