//! `rough`: new clients at a fixed rate while relays refuse, crawl, hang and restart, and the
//! uplink drops packets. RustBalance's default and C tor run at the same time, each from its own
//! address, with the same guards and vanguards. It needs root.
//!
//! Nothing voids a run once its clients have begun: a lost client and an action of the weather that
//! fails are figures. Each sample is written when its last client has ended.

pub(crate) mod figures;
mod schedule;
mod subject;
mod watch;
mod weather;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustbalance_lab::rough::{Rough, RoughOptions};

use self::schedule::Schedule;
use self::subject::Subject;
use self::watch::Watch;
use self::weather::Weather;
use super::steady::Options;
use super::steady::case::Program;
use crate::bench::{Bench, Level};
use crate::threads::{side_by_side, sleep_until};

/// The suite's name.
pub(crate) const NAME: &str = "rough";

/// New clients a second for each subject: the least that empties the buckets of two guards.
const RATE: u32 = 8;
/// Minutes of the schedule from which a smoke run is made.
const SMOKE_MINUTES: u64 = 5;
/// A second of that schedule in a smoke run.
const SMOKE_SECOND: Duration = Duration::from_millis(10);

/// Runs a schedule, and records each sample as soon as it is complete.
pub(crate) fn run(bench: &mut Bench, options: &Options) -> Result<()> {
    let is_smoke = bench.level == Level::Smoke;
    let minutes =
        if is_smoke { SMOKE_MINUTES } else { options.minutes.unwrap_or(schedule::MINUTES) };
    let second = if is_smoke { SMOKE_SECOND } else { Duration::from_secs(1) };
    let schedule = Schedule::seeded(options.seed, 60 * minutes);
    let rough = Rough::start(RoughOptions { delay: !is_smoke, ..RoughOptions::default() })?;
    let peer = (!is_smoke && !options.no_peers).then_some(Program::CTor);
    let start = |program| Subject::start(&rough, program, options.logs.as_deref(), is_smoke);
    let subjects = [Program::RustBalance].into_iter().chain(peer).map(start);
    let subjects = subjects.collect::<Result<Vec<_>>>()?;
    subjects.iter().try_for_each(Subject::wait_until_served)?;

    let rate = options.rate.unwrap_or(RATE);
    eprintln!("{NAME}: {minutes} minutes, seed {}, {rate} clients a second", options.seed);
    let clock = Clock { begun: Instant::now(), second };
    let end = clock.at(schedule.seconds);
    let weather = Weather::begin(&rough, &subjects, &schedule, clock)?;
    let watch = |subject| Watch::begin(&rough, subject, &schedule, clock, rate);
    let mut watches: Vec<Watch<'_>> = subjects.iter().map(watch).collect();
    let mut written = Ok(());
    std::thread::scope(|scope| {
        scope.spawn(|| weather.take_steps());
        scope.spawn(|| weather.change_relays());
        for subject in &subjects {
            scope.spawn(move || subject.poll_readiness(end));
        }
        while Instant::now() < end {
            sleep_until(end.min(Instant::now() + Duration::from_secs(1)));
            let samples =
                Vec::from_iter(watches.iter_mut().flat_map(|one| one.poll(Instant::now())));
            if let Err(error) = samples.into_iter().try_for_each(|sample| bench.record(sample)) {
                eprintln!("{NAME}: a sample is not written: {error:#}");
                written = Err(error);
            }
        }
    });
    let failures = weather.failures();
    // Side by side, so that both loads end now.
    let last = side_by_side(watches, |watch| watch.finish(failures));
    last.into_iter().flatten().try_for_each(|sample| bench.record(sample))?;
    ensure!(!is_smoke || failures == 0, "{failures} actions of the weather have failed");
    written
}

/// Turns the seconds of a schedule into instants.
#[derive(Clone, Copy)]
struct Clock {
    /// The schedule's beginning.
    begun: Instant,
    /// The length of its seconds.
    second: Duration,
}

impl Clock {
    /// Returns the instant of a second.
    fn at(self, second: u64) -> Instant {
        self.begun + self.second.mul_f64(second as f64)
    }
}
