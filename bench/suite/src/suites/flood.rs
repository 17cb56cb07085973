//! `flood`: one data core with the defaults and proof of work, under tens of thousands of
//! introductions a second from the far end. Bounded in count and time.

use std::time::Duration;

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::bench::{Bench, Level};
use crate::cost::cost_of;
use crate::far_end::{FarEnd, Setup, figures_of, number};
use crate::ours;
use crate::sample::{Sample, Values, summary};
use crate::suites::builds;

/// The suite's name.
pub(crate) const NAME: &str = "flood";

const SUBJECT: &str = "RustBalance";
const SETUP: Setup = Setup { has_pow: true, ..builds::DEFAULT };

const UNPAID: &str = "far end, unpaid";
const FORGED: &str = "far end, forged";
const PAYING: &str = "far end, paying clients at 80 % of the capacity";
const FAST: &str = "far end, an unlimited download at twice the capacity";

const REFUSAL_US: &str = "cpu_us_per_refusal";
const AGREEMENTS: &str = "agreements_per_refusal";
const UNSERVED: &str = "paying_unserved_percent";
const SLOWDOWN: &str = "download_time_ratio";
const GROWTH: &str = "memory_growth_mb";
const STATUS: &str = "status_seconds_most";

/// Steps that it takes.
pub(crate) fn steps(rounds: usize) -> usize {
    4 * rounds
}

pub(crate) fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    let level = bench.level;
    let far = [FarEnd::start(&bench.site.lab, SUBJECT, None, SETUP)?];
    far[0].join(1, SETUP.relays)?;
    // The effort rises, and the points are renewed.
    let (per_second, seconds) = level.pick((100, 1), (5000, 15), (5000, 15));
    far[0].send("flood", json!({ "per_second": per_second, "seconds": seconds }))?;
    for (case, kind, rate) in [(UNPAID, "unpaid", 12_000), (FORGED, "forged", 6_000)] {
        bench.interleave((NAME, case), rounds, &far, |_, far| refusals(far, level, kind, rate))?;
    }
    let cost = median(&bench.samples, UNPAID, REFUSAL_US).context("no refusal was measured")?;
    let capacity = level.pick(25.0, 1e6 / cost, 1e6 / cost);
    let [below, twice] = [0.8, 2.0].map(|times| (times * capacity) as u32);
    bench.interleave((NAME, PAYING), rounds, &far, |_, far| paying(far, level, below))?;
    let bytes = level.pick(100_000, 200_000_000, 600_000_000);
    bench.interleave((NAME, FAST), rounds, &far, |_, far| download(far, twice, bytes))
}

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 4] {
    [
        ("flood.unpaid", median(samples, UNPAID, AGREEMENTS)),
        ("flood.forged", median(samples, FORGED, AGREEMENTS)),
        (
            "flood.paying",
            summary(samples, (NAME, PAYING), &[SUBJECT], UNSERVED).map(|all| all.most),
        ),
        ("flood.download", median(samples, FAST, SLOWDOWN)),
    ]
}

fn median(samples: &[Sample], case: &str, figure: &str) -> Option<f64> {
    crate::sample::median(samples, (NAME, case), &[SUBJECT], figure)
}

/// The CPU of the whole process for each introduction of a flood that it keeps up with.
fn refusals(far: &FarEnd, level: Level, kind: &str, per_second: u32) -> Result<Values> {
    let (per_second, seconds) = level.pick((50, 1), (per_second, 5), (per_second, 5));
    let plan = json!({ "kind": kind, "per_second": per_second, "seconds": seconds });
    let agreement_before = far.agreement_us()?;
    let dropped_before = dropped_unread(far)?;
    let (answer, cost) = cost_of(&far.subject.tree, || far.send("flood", plan))?;
    let dropped = dropped_unread(far)? - dropped_before;
    let refusal_us = cost.cpu_seconds * 1e6 / (number(&answer, "offered")? - dropped);
    let agreement_us = f64::midpoint(agreement_before, far.agreement_us()?);
    Ok(Values::from([
        (REFUSAL_US, refusal_us),
        (AGREEMENTS, refusal_us / agreement_us),
        ("agreement_us", agreement_us),
        ("refusals_per_core_second", 1e6 / refusal_us),
        ("offered_per_second", number(&answer, "offered_per_second")?),
        ("dropped_unread", dropped),
    ]))
}

/// Paying clients, each of which tries once, beside an unpaid flood.
fn paying(far: &FarEnd, level: Level, per_second: u32) -> Result<Values> {
    let (paying, seconds) = level.pick((2, 1), (40, 5), (40, 5));
    let plan = json!({ "per_second": per_second, "seconds": seconds, "paying_per_second": paying });
    let answer = far.send("flood", plan)?;
    far.leave(1)?;
    let (paying, served) = (number(&answer, "paying")?, number(&answer, "users")? - 1.0);
    // There are no times if no client was served, which is a result and no void round.
    let names = ["paying", "effort", "offered_per_second", "served_ms_p50", "served_ms_p99"];
    let mut values = figures_of(&answer, &names);
    values.insert(UNSERVED, 100.0 * (paying - served) / paying);
    Ok(values)
}

/// The time of a download under a flood, by its time without one; memory and status meanwhile.
fn download(far: &FarEnd, per_second: u32, bytes: usize) -> Result<Values> {
    let fetch = |rate: u32| {
        let plan = json!({ "per_second": rate, "seconds": 60, "download": { "bytes": bytes } });
        far.send("flood", plan)
    };
    let calm_ms = number(&fetch(0)?, "served_ms_p50")?;
    let memory_before = far.subject.tree.memory_bytes();
    let (mut status_time, mut memory) = (Duration::ZERO, memory_before);
    let answer = std::thread::scope(|scope| {
        let fetching = scope.spawn(|| fetch(per_second));
        while !fetching.is_finished() {
            let begun = kit::pause(Duration::from_secs(1));
            ours::status(far.service())?;
            status_time = status_time.max(begun.elapsed());
            memory = memory.max(far.subject.tree.memory_bytes());
        }
        fetching.join().expect("no command panics")
    })?;
    let kilobits = number(&answer, "bytes")? * 8e-3;
    let flooded_ms = number(&answer, "served_ms_p50")?;
    Ok(Values::from([
        (SLOWDOWN, flooded_ms / calm_ms),
        (GROWTH, (memory - memory_before) as f64 / 1e6),
        (STATUS, status_time.as_secs_f64()),
        ("calm_mbps", kilobits / calm_ms),
        ("flooded_mbps", kilobits / flooded_ms),
        ("offered_per_second", number(&answer, "offered_per_second")?),
    ]))
}

/// Returns the introductions that the service has dropped before their decryption.
fn dropped_unread(far: &FarEnd) -> Result<f64> {
    let status = ours::status(far.service())?;
    number(&status["services"][0]["instances"][0], "queue_full_total")
}
