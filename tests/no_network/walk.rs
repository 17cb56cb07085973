//! Drives the real binary through random sequences of what operators do, and checks the five
//! promises after each step:
//!
//! 1. No address is replaced, and no key is lost, unless the operator asks for just that.
//! 2. No protection lapses in silence.
//! 3. Exit status 0 means that the command has done all that it says, for every service.
//! 4. No onion address reaches a log.
//! 5. Advice works as printed.
//!
//! A refusal breaks no promise, so the checks never ask for one: they look at what is served. A
//! step is a line of text, such as `rename main shop`. [`choice`] draws it, [`operator`] performs
//! it, and [`promises`] judges the result. The first finding of each kind is [shrunk](shrink).
//!
//! | variable | effect |
//! |---|---|
//! | `RUSTBALANCE_TEST_MINUTES` | walks new seeds for so long |
//! | `RUSTBALANCE_TEST_SEED`, `RUSTBALANCE_TEST_SEEDS` | the first seed, and the number of seeds |
//! | `RUSTBALANCE_TEST_SCRIPT` | replays a printed script, such as `rename main shop; restart` |

mod advice;
mod choice;
mod configuration;
mod keys;
mod lifecycle;
mod machines;
mod operator;
mod promises;
mod shrink;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use kit::clock;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::operator::{Finding, ODD_PATH, Walk};

/// The number of seeds, from 1 on, that run when no variable is set.
const FIXED_SEEDS: u64 = 6;
/// Most replays that one finding gets to become shorter.
const REPLAYS_MAX: usize = 30;

/// The results of all sequences so far.
#[derive(Default)]
struct Tally {
    sequences: usize,
    /// By the first word of a step.
    steps: BTreeMap<String, StepCount>,
    /// By promise and kind.
    findings: BTreeMap<String, Example>,
}

#[derive(Default)]
struct StepCount {
    drawn: usize,
    effective: usize,
}

/// The shortest script that shows a kind of finding.
struct Example {
    seed: u64,
    script: Vec<String>,
    detail: String,
    sequences: usize,
}

impl Tally {
    /// Counts a finding, and returns whether it is the first of its kind.
    fn add(&mut self, seed: u64, script: &[String], finding: &Finding) -> bool {
        let sequences = self.findings.get(&finding.kind).map_or(0, |known| known.sequences) + 1;
        let new = || {
            let detail = finding.detail.clone();
            Example { seed, script: script[..finding.steps].to_vec(), detail, sequences }
        };
        let example = self.findings.entry(finding.kind.clone()).or_insert_with(new);
        example.sequences = sequences;
        if finding.steps < example.script.len() {
            *example = new();
        }
        sequences == 1
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps: usize = self.steps.values().map(|count| count.drawn).sum();
        let kinds = self.findings.len();
        writeln!(formatter, "{} sequences, {steps} steps, {kinds} findings", self.sequences)?;
        for (verb, StepCount { drawn, effective }) in &self.steps {
            writeln!(formatter, "  {verb:14} took effect {effective} of {drawn} times")?;
        }
        for (kind, Example { seed, script, detail, sequences }) in &self.findings {
            writeln!(formatter, "\n{kind} (in {sequences} sequences, such as seed {seed})")?;
            writeln!(formatter, "RUSTBALANCE_TEST_SCRIPT='{}'\n{detail}", script.join("; "))?;
        }
        Ok(())
    }
}

fn lock(tally: &Mutex<Tally>) -> MutexGuard<'_, Tally> {
    tally.lock().expect("no thread panics while it counts")
}

fn variable(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().expect("the variable is a number"))
}

fn parse(script: &str) -> Vec<String> {
    script.split(';').map(|step| step.trim().to_owned()).collect()
}

/// Performs a script on a new machine, and returns the findings.
fn replay(script: &[String]) -> Vec<Finding> {
    let mut walk = Walk::new(script.first().is_some_and(|step| step == ODD_PATH));
    for step in script {
        if !walk.has_ended {
            walk.step(step);
        }
    }
    walk.findings
}

/// Walks the sequence of one seed, and returns its script and its findings.
fn draw(seed: u64, tally: &Mutex<Tally>) -> (Vec<String>, Vec<Finding>) {
    let mut rng = StdRng::seed_from_u64(seed);
    let groups = choice::groups(&mut rng);
    let has_odd_path = rng.random_bool(0.3);
    let mut walk = Walk::new(has_odd_path);
    let mut script = Vec::new();
    if has_odd_path {
        walk.step(ODD_PATH);
        script.push(ODD_PATH.to_owned());
    }
    let length: usize = rng.random_range(10..=25);
    while script.len() < length && !walk.has_ended {
        let step = choice::next(&walk, &groups, &mut rng);
        let is_effective = walk.step(&step);
        let verb = step.split(' ').next().unwrap_or_default().to_owned();
        let mut tally = lock(tally);
        let count = tally.steps.entry(verb).or_default();
        count.drawn += 1;
        count.effective += usize::from(is_effective);
        script.push(step);
    }
    lock(tally).sequences += 1;
    (script, walk.findings)
}

/// Walks one seed, and shrinks the findings that are new.
fn search(seed: u64, tally: &Mutex<Tally>) {
    let (script, findings) = draw(seed, tally);
    for finding in findings {
        let is_first = lock(tally).add(seed, &script, &finding);
        if !is_first {
            continue;
        }
        let script = &script[..finding.steps];
        println!("seed {seed}: {}: {}\n{}", finding.kind, script.join("; "), finding.detail);
        let mut detail = finding.detail;
        let short = shrink::shrink(script, REPLAYS_MAX, |shorter| {
            let again = replay(shorter).into_iter().find(|again| again.kind == finding.kind)?;
            detail = again.detail;
            Some(again.steps)
        });
        let mut tally = lock(tally);
        let example = tally.findings.get_mut(&finding.kind).expect("the finding was added");
        if short.len() < example.script.len() {
            *example = Example { seed, script: short, detail, sequences: example.sequences };
        }
    }
}

#[test]
fn random_steps_keep_the_five_promises() {
    if let Ok(script) = std::env::var("RUSTBALANCE_TEST_SCRIPT") {
        let findings = replay(&parse(&script));
        assert!(findings.is_empty(), "{findings:#?}");
        return;
    }
    let given = variable("RUSTBALANCE_TEST_SEED");
    let minutes = variable("RUSTBALANCE_TEST_MINUTES");
    let end = minutes.map(|minutes| clock::now() + Duration::from_secs(60 * minutes));
    let first = given.unwrap_or_else(|| if end.is_some() { clock::unix_ms() } else { 1 });
    let count = variable("RUSTBALANCE_TEST_SEEDS").or(given.map(|_| 1)).unwrap_or(FIXED_SEEDS);
    println!("seeds from {first} on");

    let taken = AtomicU64::new(0);
    let take = || {
        let index = taken.fetch_add(1, Ordering::Relaxed);
        end.map_or(index < count, |end| clock::now() < end).then_some(first + index)
    };
    let tally = Mutex::new(Tally::default());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(seed) = take() {
                    search(seed, &tally);
                }
            });
        }
    });
    let tally = lock(&tally);
    println!("{}", *tally);
    assert!(tally.findings.is_empty(), "{:#?}", tally.findings.keys());
}

/// A walk whose steps are all refused, or whose model sees no service, would find nothing.
#[test]
fn the_steps_take_effect_and_a_lost_key_is_noticed() {
    let script = "private main clients; copy main shop; restart; client-add alice main; \
        maintenance shop; rename shop blog; reload; follow; backup; lose; restore; restart; \
        public main; journal-reload; follow";
    let mut walk = Walk::new(true);
    let refused = Vec::from_iter(parse(script).into_iter().filter(|step| !walk.step(step)));
    assert!(walk.findings.is_empty(), "{:#?}", walk.findings);
    assert_eq!(refused, ["reload", "journal-reload"]);
    assert_eq!(walk.model.addresses.len(), 2);

    walk.place.remove("state/shop.key");
    walk.step("check");
    assert_eq!(walk.findings[0].kind, "promise 1: a key file is gone");
}
