//! `wire`: what a byte costs in single onion mode, in the lab beside C tor in the same mode.

use anyhow::Result;

use super::bytes;
use crate::bench::Bench;
use crate::subject::Kind;

/// The suite's name.
pub const NAME: &str = "wire";
/// The case with C tor's relays and clients.
pub const LAB: &str = "single onion mode in the lab, down, 4 streams";

/// Steps that it takes.
pub fn steps(rounds: usize) -> usize {
    rounds
}

/// Measure.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    let mut kinds = vec![Kind::SingleOnion, Kind::SingleOnionCTor, Kind::SingleOnionCTor];
    kinds.truncate(bench.level.pick(2, 3, 3));
    let subjects = bench.start(&kinds)?;
    let (bytes, idle) = (bench.level.pick(250_000, 3_000_000, 16_000_000), bench.idle);
    bench.interleave(NAME, LAB, rounds, &subjects, |site, subject| {
        bytes::measure(site, subject, true, 4, bytes, idle)
    })
}
