//! `rough`: new clients at a fixed rate while relays refuse, crawl, hang and restart, and the
//! uplink drops packets. RustBalance's default and C tor run at the same time, each from its own
//! address, with the same guards and vanguards. It needs root.
//!
//! Nothing voids a run once its clients have begun: a lost client and an action of the weather that
//! fails are figures. Each sample is written when its last client has ended.

pub(crate) mod figures;
mod schedule;
pub(crate) mod subject;
mod watch;
mod weather;

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustbalance_lab::rough::{Rough, RoughOptions};

use self::schedule::Schedule;
use self::subject::Subject;
use self::watch::Watch;
use self::weather::Weather;
use super::steady::Options;
use super::steady::case::Program;
use crate::bench::Level;
use crate::sample::Sample;

/// The suite's name.
pub(crate) const NAME: &str = "rough";

/// New clients a second for each subject: the least that empties the buckets of two guards.
const RATE: u32 = 8;
/// Minutes of the schedule from which a smoke run is made.
const SMOKE_MINUTES: u64 = 5;
/// A second of that schedule in a smoke run.
const SMOKE_SECOND: Duration = Duration::from_millis(10);

/// Runs a schedule, and gives each sample to `record` as soon as it is complete.
///
/// # Errors
/// When the network or a subject does not start, or `record` fails.
pub(crate) fn run(
    level: Level,
    options: &Options,
    binary: &Path,
    record: &mut dyn FnMut(Sample) -> Result<()>,
) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("rough is left out: a network namespace needs root");
        return Ok(());
    }
    let is_smoke = level == Level::Smoke;
    let minutes =
        if is_smoke { SMOKE_MINUTES } else { options.minutes.unwrap_or(schedule::MINUTES) };
    let second = if is_smoke { SMOKE_SECOND } else { Duration::from_secs(1) };
    let schedule = Schedule::seeded(options.seed, 60 * minutes);
    let rough = Rough::start(RoughOptions { delay: !is_smoke, ..RoughOptions::default() })?;
    let peer = (!is_smoke && !options.no_peers).then_some(Program::CTor);
    let start =
        |program| Subject::start(&rough, program, binary, options.logs.as_deref(), is_smoke);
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
            sleep(end.saturating_duration_since(Instant::now()).min(Duration::from_secs(1)));
            let samples = watches.iter_mut().flat_map(|watch| watch.poll(Instant::now()));
            if let Err(error) = samples.collect::<Vec<_>>().into_iter().try_for_each(&mut *record) {
                eprintln!("{NAME}: a sample is not written: {error:#}");
                written = Err(error);
            }
        }
    });
    let failures = weather.failures();
    // Side by side, so that both loads end now.
    let last = std::thread::scope(|scope| {
        let finish = |watch| scope.spawn(move || Watch::finish(watch, failures));
        let finishing: Vec<_> = watches.into_iter().map(finish).collect();
        finishing
            .into_iter()
            .flat_map(|thread| thread.join().expect("no panic"))
            .collect::<Vec<_>>()
    });
    last.into_iter().try_for_each(record)?;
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

    /// Sleeps until a second.
    fn sleep_until(self, second: u64) {
        sleep(self.at(second).saturating_duration_since(Instant::now()));
    }
}
