//! `suite`: one run of RustBalance beside the programs that it replaces, on a private Tor network.
//!
//! Subjects run at the same time, or take turns in a random order. C tor is there twice, which
//! shows the noise. CPU is that of whole process trees; every body's hash is checked; a round in
//! which a request failed is void for all, and reported as void.

mod affinity;
mod bench;
mod binaries;
mod bounds;
mod browsers;
mod cost;
mod far_end;
mod inside;
mod ours;
mod plane;
mod plot;
mod processes;
mod recipe;
mod report;
mod sample;
mod selection;
mod site;
mod subject;
mod suites;
mod threads;
mod turns;
mod web;
mod windows;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Parser;
use kit::{Lab, LabOptions};

use self::bench::{Bench, HOST, Inputs, Level};
use self::binaries::Binary;
use self::bounds::BoundFinding;
use self::sample::Sample;
use self::selection::{Cases, Suite};
use self::site::Site;
use self::subject::{Kind, OTHER};
use self::suites::{
    builds, bytes, crowd, far, flood, memory, moves, onion_backend, rendezvous, rough, scale,
    steady, turbo, users, wire,
};

/// Compare RustBalance with C tor, and with C tor, OnionBalance and HAProxy together.
///
/// Brings a private Tor network up on this machine, measures the subjects, and writes raw
/// data (JSON lines), a report and pictures to a new directory. Nothing touches the public Tor
/// network. Without SUITE the first ten suites run, which takes about an hour.
#[derive(Parser)]
#[command(
    name = "bench/run",
    after_help = "Examples:\n  \
    bench/run --check            the usual suites; exits with 1 when a bound is missed\n  \
    bench/run --check --long     and the long ones, before a release\n  \
    bench/run bytes rendezvous   two suites"
)]
struct Arguments {
    /// Also run turbo, steady, rough, crowd and onion-backend, which take some hours
    #[arg(long)]
    long: bool,
    /// Fewer and shorter rounds; the bounds are set for a run without this
    #[arg(long)]
    quick: bool,
    /// Everything once and as small as can be: shows that the suites work, measures nothing
    #[arg(long, conflicts_with = "quick")]
    smoke: bool,
    /// Exit with 1 when a bound of bench/bounds.txt is missed by more than the noise
    #[arg(long, conflicts_with = "smoke")]
    check: bool,
    /// The rustbalance binary, built with `cargo build --release`
    #[arg(long, default_value = "target/release/rustbalance")]
    rustbalance: PathBuf,
    /// The commit of that binary, for the report; bench/run names that of a binary that it builds
    #[arg(long)]
    commit: Option<String>,
    /// Another rustbalance binary, for `builds`, `users`, `far`, `turbo`, `crowd`, `memory`,
    /// `bytes`, `rendezvous` and `onion-backend`
    #[arg(long, value_name = "FILE")]
    other: Option<PathBuf>,
    /// The commit of the other binary, for the report
    #[arg(long, value_name = "COMMIT", requires = "other")]
    other_commit: Option<String>,
    /// Compare the epoll driver as well
    #[arg(long)]
    epoll: bool,
    /// Rounds of the suites that measure running subjects
    #[arg(long)]
    rounds: Option<usize>,
    /// The cases of `steady`, with one event: upgrade, restart, crash; with a schedule: one-node,
    /// three-nodes, single-onion, each optionally with +pow and +auth; the manual's configuration
    /// under browsers: production [default: all, plain and with both]. Those of `onion-backend`:
    /// downloads, introduction, period, takeover [default: all]
    #[arg(long, value_delimiter = ',', value_name = "CASE,...")]
    cases: Vec<String>,
    /// Where raw data and report go; must not be there
    #[arg(long, required_unless_present = "report")]
    out: Option<PathBuf>,
    /// Measure nothing: write the report of this run's directory again, from its raw data
    #[arg(long, value_name = "DIR", conflicts_with_all = ["out", "smoke", "check", "suites"])]
    report: Option<PathBuf>,
    /// What to run
    #[arg(value_name = "SUITE")]
    suites: Vec<Suite>,
    #[command(flatten)]
    steady: steady::Options,
    #[command(flatten)]
    scale: scale::Options,
    #[command(flatten)]
    turbo: turbo::Options,
    #[command(flatten)]
    crowd: crowd::Options,
}

impl Arguments {
    fn level(&self) -> Level {
        match (self.smoke, self.quick) {
            (true, _) => Level::Smoke,
            (false, true) => Level::Quick,
            (false, false) => Level::Full,
        }
    }

    /// Returns the rounds of a suite. Each round of `moves` starts three clusters.
    fn rounds_of(&self, suite: Suite) -> usize {
        self.rounds.unwrap_or(self.level().pick(1, 3, if suite == Suite::Moves { 3 } else { 5 }))
    }

    /// Returns the steps that a suite takes.
    fn steps_of(&self, suite: Suite, cases: &Cases) -> usize {
        let level = self.level();
        let rounds = self.rounds_of(suite);
        match suite {
            Suite::Bytes => bytes::STEPS,
            Suite::Rendezvous => rendezvous::steps(level),
            Suite::Memory => memory::steps(level),
            Suite::Flood => flood::steps(rounds),
            Suite::Scale => scale::steps(level, &self.scale, self.rounds),
            Suite::Plane => suites::plane::steps(level),
            Suite::Moves => moves::steps(level, rounds),
            Suite::Wire => wire::steps(rounds),
            Suite::Builds => builds::steps(level, rounds),
            Suite::Users => users::STEPS,
            Suite::Steady => steady::steps(level, &self.steady, &cases.steady),
            // The others tell of their own progress.
            _ => 0,
        }
    }
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("bench/run: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Measure, report, and say whether the run has passed.
fn run(arguments: &Arguments) -> Result<bool> {
    let level = arguments.level();
    if let Some(dir) = &arguments.report {
        let samples = sample::read(&dir.join("raw.jsonl"))?;
        return report(dir, &samples, level);
    }
    let Some(out) = &arguments.out else { anyhow::bail!("name a directory with --out") };
    let suites = Suite::chosen(&arguments.suites, arguments.long);
    let cases = Cases::named(&arguments.cases)?;
    let absolute = |file: &PathBuf| {
        std::fs::canonicalize(file).with_context(|| format!("there is no {}", file.display()))
    };
    for name in ["RUSTBALANCE_TEST_CIRCUITS", "RUSTBALANCE_TEST_IO"] {
        anyhow::ensure!(std::env::var_os(name).is_none(), "{name} would change every subject");
    }
    kit::use_binary(&absolute(&arguments.rustbalance)?);
    let other = arguments.other.as_ref().map(absolute).transpose()?;
    std::fs::create_dir(out).with_context(|| format!("cannot make {}", out.display()))?;
    let commit = arguments.commit.as_deref();
    let own = Binary { name: "RustBalance", path: &arguments.rustbalance, commit };
    let commit = arguments.other_commit.as_deref();
    let second = other.as_deref().map(|path| Binary { name: OTHER, path, commit });
    binaries::write(out, [own].into_iter().chain(second))?;
    let site = Site::start(Lab::shared_or(LabOptions::hourly())?, level, "")?;
    let steps = suites.iter().map(|suite| arguments.steps_of(*suite, &cases)).sum();
    let mut bench = Bench::new(site, level, &out.join("raw.jsonl"), steps)?;
    let mut has_failed = false;
    for suite in suites {
        let measure =
            |bench: &mut Bench| run_suite(bench, suite, arguments, &cases, other.as_deref());
        // The other suites still run, so that their hour is not lost.
        if let Err(error) = bench.run_suite(&suite.name(), measure) {
            eprintln!("bench/run: the suite `{}` has failed: {error:#}", suite.name());
            has_failed = true;
        }
    }
    // A smoke run shows that everything works: there a void round is a failure. Only the control of
    // the client processes is exempt, since a time decides it.
    let mut void = bench.samples.iter().filter(|sample| sample.void.is_some());
    has_failed |= level == Level::Smoke && void.any(|sample| !sample.had_stuck_clients());
    let is_none_missed = report(out, &bench.samples, level)?;
    Ok(!has_failed && (is_none_missed || !arguments.check))
}

fn run_suite(
    bench: &mut Bench,
    suite: Suite,
    arguments: &Arguments,
    cases: &Cases,
    other: Option<&Path>,
) -> Result<()> {
    let level = bench.level;
    let rounds = arguments.rounds_of(suite);
    let kinds = kinds(level, arguments.epoll, other);
    let logs = arguments.steady.logs.as_deref();
    let inputs = Inputs { level, rounds: arguments.rounds, other, logs };
    if suite.needs_namespaces() && !nix::unistd::geteuid().is_root() {
        bench.say(&format!("{} is left out: a network namespace needs root", suite.name()));
        return Ok(());
    }
    match suite {
        Suite::Far => far::run(bench, inputs),
        Suite::Rough => rough::run(bench, &arguments.steady),
        Suite::Turbo => turbo::run(bench, &arguments.turbo, inputs, arguments.steady.seed),
        Suite::Crowd => crowd::run(bench, &arguments.crowd, inputs),
        Suite::Bytes => bytes::run(bench, &kinds, rounds),
        Suite::Rendezvous => rendezvous::run(bench, &kinds, rounds),
        Suite::Wire => wire::run(bench, rounds),
        Suite::Memory => memory::run(bench, &kinds),
        Suite::Users => users::run(bench, other),
        Suite::Scale => scale::run(bench, &arguments.scale, arguments.rounds),
        Suite::Flood => flood::run(bench, rounds),
        Suite::Plane => suites::plane::run(bench),
        Suite::Moves => moves::run(bench, rounds),
        Suite::Steady => steady::run(bench, &arguments.steady, &cases.steady, arguments.rounds),
        Suite::OnionBackend => onion_backend::run(bench, &cases.onion_backend, inputs),
        Suite::Builds => builds::run(bench, rounds, other),
    }
}

/// The subjects that are compared on the large directory.
fn kinds(level: Level, epoll: bool, other: Option<&Path>) -> Vec<Kind> {
    if level == Level::Smoke {
        return vec![Kind::DEFAULT];
    }
    // The one that needs longest until it serves starts first.
    let mut kinds = vec![Kind::Classic { daemons: 2 }, Kind::rustbalance(2)];
    kinds.extend(Kind::DEFAULTS);
    kinds.extend(epoll.then_some(Kind::RustBalance {
        instances: 2,
        vanguards: "lite",
        io: "epoll",
    }));
    kinds.extend(other.map(|binary| Kind::OtherBinary(binary.to_owned())));
    kinds
}

/// Write the report of a run, and show its first page. Returns whether no bound is missed.
fn report(dir: &Path, samples: &[Sample], level: Level) -> Result<bool> {
    // A suite that has measured nothing is known by the sample of its steal time.
    let names =
        samples.iter().map(|one| if one.suite == HOST.0 { &one.subject } else { one.suite });
    let verdicts = match level {
        Level::Smoke => Vec::new(),
        _ => bounds::check(samples, &Vec::from_iter(names), &bounds::read(bounds::FILE.as_ref())?)?,
    };
    let arguments = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
    let command = report::command_of(dir).unwrap_or_else(|| format!("bench/run {arguments}"));
    let text = report::write(dir, samples, level, &verdicts, command.trim())?;
    let page = text.split("\n## Every figure").next().unwrap_or_default();
    println!("{page}\nreport: {}", dir.join("README.md").display());
    Ok(verdicts.iter().all(|verdict| verdict.finding != BoundFinding::Missed))
}
