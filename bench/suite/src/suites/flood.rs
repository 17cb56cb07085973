//! `flood`: one data core with the defaults and proof of work, under tens of thousands of
//! introductions a second from the far end. Bounded in count and time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use serde_json::{Value, json};

use crate::bench::{Bench, Level, cost_of};
use crate::far_end::{FarEnd, Setup};
use crate::sample::{Sample, Values, summary};
use crate::site::Site;
use crate::subject::Subject;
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

/// A running service with its far end.
struct Flooded<'a> {
    site: &'a Site,
    far: &'a FarEnd,
    subject: &'a Subject,
    level: Level,
}

/// Steps that it takes.
pub(crate) fn steps(rounds: usize) -> usize {
    4 * rounds
}

/// Measure.
///
/// # Errors
/// When the subject does not start, or results cannot be written.
pub(crate) fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    let level = bench.level;
    let (far, subject) = FarEnd::start(&bench.site, SUBJECT, &bench.site.rustbalance, SETUP)?;
    far.join(&subject, 1, SETUP.relays)?;
    // The effort rises, and the points are renewed.
    let (per_second, seconds) = level.pick((100, 1), (5000, 15), (5000, 15));
    far.flood(&subject, json!({ "per_second": per_second, "seconds": seconds }))?;
    let subjects = [subject];
    let measure = |bench: &mut Bench, case, measure: &dyn Fn(&Flooded<'_>) -> Result<Values>| {
        bench.interleave(NAME, case, rounds, &subjects, |site, subject| {
            measure(&Flooded { site, far: &far, subject, level })
        })
    };
    measure(bench, UNPAID, &|flooded| flooded.refusals("unpaid", 12_000))?;
    measure(bench, FORGED, &|flooded| flooded.refusals("forged", 6_000))?;
    let cost = median(&bench.samples, UNPAID, REFUSAL_US).context("no refusal was measured")?;
    let capacity = level.pick(25.0, 1e6 / cost, 1e6 / cost);
    measure(bench, PAYING, &|flooded| flooded.paying((0.8 * capacity) as u32))?;
    let twice = (2.0 * capacity) as u32;
    let bytes = level.pick(100_000, 200_000_000, 600_000_000);
    measure(bench, FAST, &|flooded| flooded.download(twice, &json!({ "bytes": bytes })))
}

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 4] {
    let most = |case, figure| Some(summary(samples, NAME, case, &[SUBJECT], figure)?.most);
    [
        ("flood.unpaid", median(samples, UNPAID, AGREEMENTS)),
        ("flood.forged", median(samples, FORGED, AGREEMENTS)),
        ("flood.paying", most(PAYING, UNSERVED)),
        ("flood.download", median(samples, FAST, SLOWDOWN)),
    ]
}

fn median(samples: &[Sample], case: &str, figure: &str) -> Option<f64> {
    Some(summary(samples, NAME, case, &[SUBJECT], figure)?.median)
}

fn number(answer: &Value, name: &str) -> Result<f64> {
    answer[name].as_f64().with_context(|| format!("the answer has no {name}"))
}

impl Flooded<'_> {
    /// The CPU of the whole process for each introduction of a flood that it keeps up with.
    fn refusals(&self, kind: &str, per_second: u32) -> Result<Values> {
        let (per_second, seconds) = self.level.pick((50, 1), (per_second, 5), (per_second, 5));
        let plan = json!({ "kind": kind, "per_second": per_second, "seconds": seconds });
        let agreement_before = self.far.agreement_us()?;
        let dropped_before = self.dropped_unread()?;
        let (answer, cost) = cost_of(&self.subject.tree, || self.far.flood(self.subject, plan))?;
        let dropped = self.dropped_unread()? - dropped_before;
        let refusal_us = cost.cpu_seconds * 1e6 / (number(&answer, "offered")? - dropped);
        let agreement_us = f64::midpoint(agreement_before, self.far.agreement_us()?);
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
    fn paying(&self, per_second: u32) -> Result<Values> {
        let (paying, seconds) = self.level.pick((2, 1), (40, 5), (40, 5));
        let plan =
            json!({ "per_second": per_second, "seconds": seconds, "paying_per_second": paying });
        let answer = self.far.flood(self.subject, plan)?;
        self.far.leave(self.site, self.subject, 1)?;
        let paying = number(&answer, "paying")?;
        let served = number(&answer, "users")? - 1.0;
        let mut values = Values::from([(UNSERVED, 100.0 * (paying - served) / paying)]);
        // There are no times if no client was served, which is a result and no void round.
        let names = ["paying", "effort", "offered_per_second", "served_ms_p50", "served_ms_p99"];
        values.extend(names.into_iter().filter_map(|name| Some((name, answer[name].as_f64()?))));
        Ok(values)
    }

    /// The time of a download under a flood, by its time without one; memory and status meanwhile.
    fn download(&self, per_second: u32, download: &Value) -> Result<Values> {
        let fetch = |per_second: u32| {
            let plan = json!({ "per_second": per_second, "seconds": 60, "download": download });
            self.far.flood(self.subject, plan)
        };
        let calm_ms = number(&fetch(0)?, "served_ms_p50")?;
        let memory_before = self.subject.tree.memory_bytes();
        let is_over = AtomicBool::new(false);
        let (site, subject) = (self.site, self.subject);
        let watch = || -> Result<(Duration, u64)> {
            let mut most = (Duration::ZERO, memory_before);
            while !is_over.load(Ordering::Relaxed) {
                std::thread::sleep(Duration::from_secs(1));
                let begun = Instant::now();
                subject.status(site, 0)?;
                most = (most.0.max(begun.elapsed()), most.1.max(subject.tree.memory_bytes()));
            }
            Ok(most)
        };
        let (answer, watched) = std::thread::scope(|scope| {
            let watching = scope.spawn(watch);
            let answer = fetch(per_second);
            is_over.store(true, Ordering::Relaxed);
            (answer, watching.join())
        });
        let answer = answer?;
        let (status_time, memory) = watched.map_err(|_| anyhow!("the watcher panicked"))??;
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
    fn dropped_unread(&self) -> Result<f64> {
        let status = self.subject.status(self.site, 0)?;
        number(&status["services"][0]["instances"][0], "queue_full_total")
    }
}
