//! `wire`: single onion mode. What a byte costs in the lab beside C tor in the same mode, and what
//! it costs at a far end that is cheap enough to keep a core busy.

use std::fmt::Write as _;

use anyhow::Result;
use rustbalance_lab::directory::LargeOptions;
use serde_json::json;

use super::bytes;
use crate::bench::Bench;
use crate::far_end::{self, FarEnd, Mode, Setup};
use crate::report::section;
use crate::sample::{Sample, median};
use crate::subject::Kind;

/// The suite's name.
pub(crate) const NAME: &str = "wire";
/// The case with C tor's relays and clients.
pub(crate) const LAB: &str = "single onion mode in the lab, down, 4 streams";
/// The case in which a link has as many circuits as the floor.
pub(crate) const RATE: &str = "far end, 64 downloads at 16 rendezvous points";

/// The subject of [`RATE`] in single onion mode, twice.
pub(crate) const SINGLE_ONIONS: [&str; 2] =
    ["single onion, 1 instance", "single onion, 1 instance (A/A)"];
/// Its subject with the default configuration.
const FULL: &str = "vanguards full, 1 instance";

/// CPU of the subject's process for a byte of payload.
pub(crate) const BYTE: &str = "cpu_ns_per_byte";
/// The same for a new client and its page.
pub(crate) const CLIENT: &str = "cpu_ms_per_client";

/// Steps that it takes.
pub(crate) fn steps(rounds: usize) -> usize {
    rounds + 1
}

pub(crate) fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    far_end::program()?;
    in_the_lab(bench, rounds)?;
    rate(bench, rounds)
}

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 2] {
    [
        ("wire.lab", Kind::SingleOnion.times_c_tor(samples, (NAME, LAB), BYTE)),
        ("wire.floor", median(samples, (NAME, RATE), &SINGLE_ONIONS, "times_floor")),
    ]
}

/// What the cost of a byte means for a core and for 10 Gbit/s; empty without a run.
pub(crate) fn report(samples: &[Sample]) -> String {
    let mut rows = String::new();
    for (mode, subjects) in [("vanguards full", &[FULL][..]), ("single onion", &SINGLE_ONIONS)] {
        let median = |figure| median(samples, (NAME, RATE), subjects, figure);
        let (Some(ns), Some(reached)) = (median(BYTE), median("gbps")) else { continue };
        let (gbps, cores) = (8.0 / ns, 10.0 * ns / 8.0);
        let _ = writeln!(rows, "| {mode} | {ns:.2} | {reached:.2} | *{gbps:.2}* | *{cores:.1}* |");
    }
    section(
        "A core's rate\n\nFigures in italics are a *calculation* from the CPU for a byte, for \
         cores that share nothing and run no backend.",
        "mode | CPU for a byte, ns | Gbit/s reached | *Gbit/s for a core* | *cores for 10 Gbit/s*",
        &rows,
    )
}

/// Beside C tor, with C tor's relays and clients.
fn in_the_lab(bench: &mut Bench, rounds: usize) -> Result<()> {
    let mut kinds = vec![Kind::SingleOnion, Kind::SingleOnionCTor, Kind::SingleOnionCTor];
    kinds.truncate(bench.level.pick(2, 3, 3));
    let subjects = bench.start(&kinds, Some(LargeOptions::PUBLIC))?;
    bytes::measure(bench, (NAME, LAB), &subjects, true, rounds)
}

/// Bytes as fast as the far end takes them.
fn rate(bench: &mut Bench, rounds: usize) -> Result<()> {
    let (users, bytes) = bench.level.pick((8, 250_000), (64, 4_000_000), (64, 12_000_000));
    let mut fars = Vec::new();
    for name in [FULL].into_iter().chain(SINGLE_ONIONS).take(bench.level.pick(2, 3, 3)) {
        let setup = Setup::new(if name == FULL { Mode::Full } else { Mode::SingleOnion }, 100);
        let far = FarEnd::start(&bench.site.lab, name, None, setup)?;
        far.join_and_check_paths(users, users / 4)?;
        fars.push(far);
    }
    bench.interleave((NAME, RATE), rounds, &fars, |_, far| {
        let mut values = far.cost_of_bytes("fetch", json!({ "users": users, "bytes": bytes }))?;
        if far.setup.mode == Mode::SingleOnion {
            values.extend(far.floor()?);
            values.insert("times_floor", values[BYTE] / values["floor_ns_per_byte"]);
        }
        Ok(values)
    })
}
