//! One run: it writes samples as they come, and measures subjects in turns. A round with a failure
//! is void.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result};
use rustbalance_lab::directory::{LargeDirectory, LargeOptions};

use crate::cost::{Tree, machine_busy, machine_stolen};
use crate::sample::{Sample, Values};
use crate::site::Site;
use crate::subject::{Kind, Subject};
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

/// A run.
pub(crate) struct Bench {
    /// The network, the clients and the servers around the subjects.
    pub site: Site,
    /// How thorough.
    pub level: Level,
    /// All that was measured.
    pub samples: Vec<Sample>,
    /// Where it is written as it comes.
    raw: File,
    /// When it began.
    started: Instant,
    /// Steps that are done.
    steps_done: usize,
    /// Steps in all.
    steps: usize,
}

impl Bench {
    /// A run that writes its raw data to a new file, JSON lines.
    ///
    /// # Errors
    /// When the file cannot be made.
    pub(crate) fn new(site: Site, level: Level, raw: &Path, steps: usize) -> Result<Bench> {
        let file = File::create_new(raw);
        let raw = file.with_context(|| format!("cannot make {}", raw.display()))?;
        let started = Instant::now();
        let samples = Vec::new();
        Ok(Bench { site, level, samples, raw, started, steps_done: 0, steps })
    }

    /// Runs a suite, and records its length and the CPU time that the host has withheld meanwhile.
    ///
    /// # Errors
    /// When the suite fails, or the raw data cannot be written.
    pub(crate) fn run_suite(
        &mut self,
        name: &str,
        run: impl FnOnce(&mut Bench) -> Result<()>,
    ) -> Result<()> {
        let stolen = machine_stolen();
        let started = Instant::now();
        let result = run(self);
        let seconds = started.elapsed().as_secs_f64();
        let cpus = std::thread::available_parallelism()?.get() as f64;
        let steal = 100.0 * machine_stolen().saturating_sub(stolen).as_secs_f64() / seconds / cpus;
        let values = Values::from([(STEAL, steal), ("minutes", seconds / 60.0)]);
        self.record_result(HOST.0, HOST.1, name, 0, Ok(values))?;
        result
    }

    /// One step is done: tell how far it is.
    pub(crate) fn step(&mut self, what: &str) {
        self.steps_done += 1;
        let elapsed = self.started.elapsed();
        let left = elapsed.mul_f64(
            self.steps.saturating_sub(self.steps_done) as f64 / self.steps_done.max(1) as f64,
        );
        let text = format!("{what}; {}, about {} left", minutes(elapsed), minutes(left));
        self.say(&text);
    }

    /// Tell something.
    pub(crate) fn say(&self, what: &str) {
        eprintln!("[{}/{}] {what}", self.steps_done, self.steps);
    }

    /// Start subjects and wait until all of them serve. They get the lab's directory, enlarged as
    /// `directory` says.
    ///
    /// # Errors
    /// When one does not.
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
        let starting = kinds.iter().map(|kind| {
            eprintln!("starting {}", kind.name());
            kind.start(site, large.as_ref())
        });
        let mut subjects = starting.collect::<Result<Vec<_>>>()?;
        for subject in &subjects {
            site.wait_until_served(&subject.onion).with_context(|| subject.name.clone())?;
        }
        // The second of two equal subjects is the control.
        for at in 1..subjects.len() {
            if subjects[..at].iter().any(|earlier| earlier.name == subjects[at].name) {
                subjects[at].name.push_str(AGAIN);
            }
        }
        Ok(subjects)
    }

    /// Measure each subject in each round, in turns. A round in which one of them fails is void for
    /// all, is reported as void, and is tried again.
    ///
    /// # Errors
    /// When the raw data cannot be written.
    pub(crate) fn interleave(
        &mut self,
        suite: &'static str,
        case: &str,
        rounds: usize,
        subjects: &[Subject],
        measure: impl Fn(&Site, &Subject) -> Result<Values>,
    ) -> Result<()> {
        let (mut good, mut round) = (0, 0);
        let seed = rand::random();
        let rounds_max = rounds + self.level.pick(0, VOID_ROUNDS_MAX, VOID_ROUNDS_MAX);
        while good < rounds && round < rounds_max {
            let mut results = Vec::new();
            let mut void = None;
            for turn in turns::order(subjects.len(), round, seed) {
                let subject = &subjects[turn];
                let measured = measure(&self.site, subject);
                match subject.verify_directory().and(measured) {
                    Ok(values) => results.push((subject.name.clone(), values)),
                    Err(error) => {
                        results.push((subject.name.clone(), Values::new()));
                        void = Some(self.say_void(case, round, &subject.name, &error));
                        // The figures of this round will not count.
                        break;
                    }
                }
            }
            good += usize::from(void.is_none());
            for (subject, values) in results {
                let void = void.clone();
                self.record(Sample { suite, case: case.to_owned(), subject, round, values, void })?;
            }
            self.step(&format!("{suite}, {case}, round {} of {rounds}", round + 1));
            round += 1;
        }
        Ok(())
    }

    /// Keep what one subject did in a round that it has to itself: its values, or a void sample
    /// with the reason of its failure.
    ///
    /// # Errors
    /// When the sample cannot be written.
    pub(crate) fn record_result(
        &mut self,
        suite: &'static str,
        case: &str,
        subject: &str,
        round: usize,
        measured: Result<Values>,
    ) -> Result<()> {
        let (values, void) = match measured {
            Ok(values) => (values, None),
            Err(error) => (Values::new(), Some(self.say_void(case, round, subject, &error))),
        };
        let (case, subject) = (case.to_owned(), subject.to_owned());
        self.record(Sample { suite, case, subject, round, values, void })
    }

    /// Tell that a subject's failure makes a round void; returns the reason for its samples.
    pub(crate) fn say_void(
        &self,
        case: &str,
        round: usize,
        subject: &str,
        error: &Error,
    ) -> String {
        let why = format!("{subject}: {error:#}");
        self.say(&format!("round {} of {case} is void: {why}", round + 1));
        why
    }

    /// Keep a sample. It is void if a client process was stuck.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(crate) fn record(&mut self, mut sample: Sample) -> Result<()> {
        if sample.had_stuck_clients() {
            sample.void = Some(format!("a client process of {} was stuck", sample.subject));
        }
        sample.write(&mut self.raw)?;
        self.samples.push(sample);
        Ok(())
    }
}

/// What something cost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    /// CPU of the subject's processes, in seconds.
    pub cpu_seconds: f64,
    /// CPU of the whole machine, in seconds: relays and clients as well, and what it takes at rest.
    pub machine_seconds: f64,
    /// How long it took, in seconds.
    pub seconds: f64,
}

/// Do something and see what it cost a subject.
///
/// # Errors
/// When it fails.
pub(crate) fn cost_of<T>(tree: &Tree, what: impl FnOnce() -> Result<T>) -> Result<(T, Cost)> {
    let (cpu, machine, started) = (tree.cpu(), machine_busy(), Instant::now());
    let result = what()?;
    let seconds = started.elapsed().as_secs_f64();
    let cpu_seconds = tree.cpu().saturating_sub(cpu).as_secs_f64();
    let machine_seconds = machine_busy().saturating_sub(machine).as_secs_f64();
    Ok((result, Cost { cpu_seconds, machine_seconds, seconds }))
}

/// A time for people.
fn minutes(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{} min {:02} s", seconds / 60, seconds % 60)
}
