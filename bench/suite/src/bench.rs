//! One run: it writes samples as they come, and measures subjects in turns. A round with a failure
//! is void.

use std::fs::File;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rustbalance_lab::directory::{LargeDirectory, LargeOptions};

use crate::cost::{machine_stolen, percent_of_machine};
use crate::sample::{Sample, Values};
use crate::site::Site;
use crate::subject::{Kind, Subject, name_controls};
use crate::turns;

/// How thorough a run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    /// Everything once and small: shows that the suites work, measures nothing.
    Smoke,
    /// Fewer and shorter rounds.
    Quick,
    /// The measurements for which the bounds are set.
    Full,
}

impl Level {
    /// The value of this level.
    pub(crate) fn pick<T>(self, smoke: T, quick: T, full: T) -> T {
        match self {
            Level::Smoke => smoke,
            Level::Quick => quick,
            Level::Full => full,
        }
    }
}

/// The end of the name of the second of two equal subjects.
pub(crate) const AGAIN: &str = " (A/A)";
/// The name of the first C tor.
pub(crate) const C_TOR: &str = "C tor";
/// The name of the second, which shows the noise.
pub(crate) const C_TOR_AGAIN: &str = "C tor (A/A)";
/// Both.
pub(crate) const C_TORS: [&str; 2] = [C_TOR, C_TOR_AGAIN];
/// The suite and the case of the samples that have each suite's length and steal time.
pub(crate) const HOST: (&str, &str) = ("machine", "during each suite");
/// The part of all CPUs' time that the host has given to others.
pub(crate) const STEAL: &str = "steal_percent";
/// How often a void round is tried again, except in a smoke run.
const VOID_ROUNDS_MAX: usize = 2;

/// The arguments that several suites share.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub level: Level,
    /// The value of `--rounds`.
    pub rounds: Option<usize>,
    /// The binary of `--other`.
    pub other: Option<&'a Path>,
    /// The directory of `--logs`.
    pub logs: Option<&'a Path>,
}

/// A run.
pub(crate) struct Bench {
    pub site: Site,
    pub level: Level,
    /// All that was measured.
    pub samples: Vec<Sample>,
    /// Gets each sample as it comes, as a line of JSON.
    raw: File,
    started: Instant,
    steps_done: usize,
    steps: usize,
}

impl Bench {
    /// Begins a run of so many steps, which writes its raw data to a new file.
    pub(crate) fn new(site: Site, level: Level, raw: &Path, steps: usize) -> Result<Bench> {
        let raw =
            File::create_new(raw).with_context(|| format!("cannot make {}", raw.display()))?;
        let started = Instant::now();
        Ok(Bench { site, level, samples: Vec::new(), raw, started, steps_done: 0, steps })
    }

    /// Runs a suite, and records its length and the CPU time that the host has withheld meanwhile.
    pub(crate) fn run_suite(
        &mut self,
        name: &str,
        run: impl FnOnce(&mut Bench) -> Result<()>,
    ) -> Result<()> {
        let (stolen, started) = (machine_stolen(), Instant::now());
        // The kit panics where a program cannot start, and that must not cost the other suites.
        let result = catch_unwind(AssertUnwindSafe(|| run(self)));
        let result = result.unwrap_or_else(|_| Err(anyhow::anyhow!("the suite has panicked")));
        let seconds = started.elapsed().as_secs_f64();
        let steal = percent_of_machine(machine_stolen().saturating_sub(stolen), seconds);
        self.record(Sample::new(HOST, name, 0, [(STEAL, steal), ("minutes", seconds / 60.0)]))?;
        result
    }

    /// Counts a step as done, and tells how far the run is.
    pub(crate) fn step(&mut self, what: &str) {
        self.steps_done += 1;
        let elapsed = self.started.elapsed();
        let steps_left = self.steps.saturating_sub(self.steps_done);
        let left = elapsed.mul_f64(steps_left as f64 / self.steps_done as f64);
        self.say(&format!("{what}; {}, about {} left", minutes(elapsed), minutes(left)));
    }

    pub(crate) fn say(&self, what: &str) {
        eprintln!("[{}/{}] {what}", self.steps_done, self.steps);
    }

    /// Starts subjects and waits until all of them serve. They get the lab's directory, enlarged as
    /// `directory` says.
    pub(crate) fn start(
        &self,
        kinds: &[Kind],
        directory: Option<LargeOptions>,
    ) -> Result<Vec<Subject>> {
        let site = &self.site;
        let enlarge = |options: LargeOptions| {
            // A debug build is too slow for the whole directory.
            let relays = self.level.pick(100, options.relays, options.relays);
            LargeDirectory::new(&site.lab, LargeOptions { relays, ..options })
        };
        let large = directory.map(enlarge).transpose()?;
        let mut subjects = Vec::new();
        for kind in kinds {
            eprintln!("starting {}", kind.name());
            subjects.push(kind.start(site, large.as_ref())?);
        }
        for subject in &subjects {
            site.wait_until_served(&subject.onion).with_context(|| subject.name.clone())?;
        }
        name_controls(&mut subjects);
        Ok(subjects)
    }

    /// Measures each subject in each round, in turns. A round in which one of them fails is void
    /// for all, and is tried again.
    pub(crate) fn interleave<S: AsRef<Subject>>(
        &mut self,
        case: (&'static str, &str),
        rounds: usize,
        subjects: &[S],
        measure: impl Fn(&Site, &S) -> Result<Values>,
    ) -> Result<()> {
        let (mut good, mut round) = (0, 0);
        let seed = rand::random();
        let rounds_max = rounds + self.level.pick(0, VOID_ROUNDS_MAX, VOID_ROUNDS_MAX);
        while good < rounds && round < rounds_max {
            let mut results = Vec::new();
            for turn in turns::order(subjects.len(), round, seed) {
                let subject: &Subject = subjects[turn].as_ref();
                let measured = measure(&self.site, &subjects[turn]);
                results.push((&*subject.name, subject.verify_directory().and(measured)));
                if results.iter().any(|(_, result)| result.is_err()) {
                    break;
                }
            }
            good += usize::from(results.iter().all(|(_, result)| result.is_ok()));
            self.record_round(case, round, results)?;
            round += 1;
            self.step(&format!("{}, {}, round {round} of {rounds}", case.0, case.1));
        }
        Ok(())
    }

    /// Keeps the figures of each subject in a round. If one has failed, the round is void for all.
    pub(crate) fn record_round<'a>(
        &mut self,
        case: (&'static str, &str),
        round: usize,
        results: impl IntoIterator<Item = (&'a str, Result<Values>)>,
    ) -> Result<()> {
        let results = Vec::from_iter(results);
        let void = results
            .iter()
            .find_map(|(subject, result)| Some(format!("{subject}: {:#}", result.as_ref().err()?)));
        // The reason stands in one line of the report.
        let void = void.map(|why| why.replace('\n', " "));
        if let Some(why) = &void {
            self.say(&format!("round {} of {} is void: {why}", round + 1, case.1));
        }
        results.into_iter().try_for_each(|(subject, result)| {
            let sample = Sample::new(case, subject, round, result.unwrap_or_default());
            self.record(Sample { void: void.clone(), ..sample })
        })
    }

    /// Keeps a sample. It is void if a client process was stuck.
    pub(crate) fn record(&mut self, mut sample: Sample) -> Result<()> {
        if sample.had_stuck_clients() {
            sample.void = Some(format!("a client process of {} was stuck", sample.subject));
        }
        writeln!(self.raw, "{}", serde_json::to_string(&sample)?)?;
        self.samples.push(sample);
        Ok(())
    }
}

/// A time for people.
fn minutes(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{} min {:02} s", seconds / 60, seconds % 60)
}
