//! `suite`: one run of RustBalance beside the programs that it replaces, on a private Tor network.
//!
//! Subjects run at the same time, or take turns in a random order. C tor is there twice, which
//! shows the noise. CPU is that of whole process trees; every body's hash is checked; a round in
//! which a request failed is void for all, and reported as void.

mod affinity;
mod bench;
mod binaries;
mod bounds;
mod cost;
mod far_end;
mod inside;
mod plane;
mod plot;
mod report;
mod sample;
mod site;
mod subject;
mod suites;
mod syscalls;
mod turns;
mod windows;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Parser, ValueEnum};
use rustbalance_lab::{Lab, Size};

use self::bench::{Bench, Level};
use self::binaries::Binary;
use self::sample::Sample;
use self::site::Site;
use self::subject::{Kind, OTHER, Subject};
use self::suites::{
    self as suite, builds, bytes, clients, dashboards, far, flood, hydra, memory, moves, nodes,
    rendezvous, rough, scale, start, steady, tuning, turbo, users, wire,
};

/// Compare RustBalance with C tor, and with C tor, OnionBalance and HAProxy together.
///
/// Brings a private Tor network up on this machine, measures the subjects, and writes raw
/// data (JSON lines), a report and pictures to a new directory. Nothing touches the public Tor
/// network. Without SUITE all suites run; with --quick all but the last fourteen.
#[derive(Parser)]
#[command(
    name = "bench/run",
    after_help = "Examples:\n  \
    bench/run --quick            everything in a quarter of an hour\n  \
    bench/run bytes rendezvous   two suites, thoroughly\n  \
    bench/run --check            and exit with 1 when a bound does not hold"
)]
struct Arguments {
    /// Everything smaller: a quarter of an hour in all
    #[arg(long)]
    quick: bool,
    /// Everything once and as small as can be: shows that the suites work, measures nothing
    #[arg(long, conflicts_with = "quick")]
    smoke: bool,
    /// Exit with 1 when a bound of bench/bounds.txt does not hold
    #[arg(long, conflicts_with = "smoke")]
    check: bool,
    /// The rustbalance binary, built with `cargo build --release`
    #[arg(long, default_value = "target/release/rustbalance")]
    rustbalance: PathBuf,
    /// The commit of that binary, for the report; bench/run names that of a binary that it builds
    #[arg(long)]
    commit: Option<String>,
    /// Another rustbalance binary, for `builds`, `users`, `far`, `scale`, `turbo`, `flood`, `bytes`
    /// and `rendezvous`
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
}

/// A suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Suite {
    /// CPU for a payload byte, system calls for a megabyte
    Bytes,
    /// CPU for a new client, new clients a second, time until served
    Rendezvous,
    /// Memory for each of many clients on one core
    Clients,
    /// Memory of many instances beside as many daemons
    Memory,
    /// More introductions than can be served: CPU for a refusal, and the clients beside a flood
    Flood,
    /// Start to first served request, and a restart under clients
    Start,
    /// 1, 4 and 16 instances at the far end, each with a CPU quota, and C tor; as root
    Scale,
    /// A visitor's seconds, with a delay on every hop; as root
    Far,
    /// From listeners to backends without Tor, beside HAProxy and nginx
    Plane,
    /// What ten open dashboards and a scraper take from the clients
    Dashboards,
    /// What it costs to be a node of a cluster
    Nodes,
    /// What it costs to look for floods of introduction points
    Hydra,
    /// Time until clients find other introduction points
    Moves,
    /// The kernel's defaults beside what `rustbalance tune` sets, over a path of 100 ms; as root
    Tuning,
    /// Single onion mode: CPU for a byte, and many users
    Wire,
    /// CPU for bytes and clients with full vanguards at the far end, beside --other
    Builds,
    /// Memory for 32,000 users at the far end, beside --other
    Users,
    /// Clients at a fixed rate through upgrades, restarts, crashes and stalls; as root
    Steady,
    /// Clients at a fixed rate while relays refuse, crawl and hang, and packets vanish; as root
    Rough,
    /// The bandwidth of 1, 4 and 16 cores behind relays like the public network's; as root
    Turbo,
}

impl Suite {
    /// Its name in results.
    fn name(self) -> &'static str {
        match self {
            Suite::Bytes => bytes::NAME,
            Suite::Rendezvous => rendezvous::NAME,
            Suite::Clients => clients::NAME,
            Suite::Memory => memory::NAME,
            Suite::Flood => flood::NAME,
            Suite::Start => start::NAME,
            Suite::Scale => scale::NAME,
            Suite::Far => far::NAME,
            Suite::Plane => suite::plane::NAME,
            Suite::Dashboards => dashboards::NAME,
            Suite::Nodes => nodes::NAME,
            Suite::Hydra => hydra::NAME,
            Suite::Moves => moves::NAME,
            Suite::Tuning => tuning::NAME,
            Suite::Wire => wire::NAME,
            Suite::Builds => builds::NAME,
            Suite::Users => users::NAME,
            Suite::Steady => steady::NAME,
            Suite::Rough => rough::NAME,
            Suite::Turbo => turbo::NAME,
        }
    }

    /// Steps that it takes; `rounds` are those of the suites that measure running subjects.
    fn steps(self, level: Level, rounds: usize, arguments: &Arguments) -> usize {
        match self {
            Suite::Bytes => bytes::steps(level),
            Suite::Rendezvous => rendezvous::steps(rounds),
            Suite::Clients => clients::steps(),
            Suite::Memory => memory::steps(level),
            Suite::Flood => flood::far::steps(rounds) + 1,
            Suite::Start => start::steps(level),
            Suite::Scale => scale::steps(level, &arguments.scale, arguments.rounds),
            Suite::Plane => suite::plane::steps(level),
            Suite::Dashboards => dashboards::steps(rounds),
            Suite::Nodes | Suite::Hydra => nodes::steps(rounds),
            Suite::Moves => moves::steps(level, rounds),
            Suite::Tuning => tuning::steps(level),
            Suite::Wire => wire::steps(rounds),
            Suite::Builds => builds::steps(level, rounds),
            Suite::Users => users::steps(level),
            Suite::Steady => steady::steps(level, &arguments.steady),
            Suite::Far | Suite::Rough | Suite::Turbo => 1,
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

/// The subjects that are compared while all run at once.
fn kinds(level: Level, epoll: bool) -> Vec<Kind> {
    if level == Level::Smoke {
        return vec![Kind::rustbalance(1)];
    }
    let mut kinds = vec![
        Kind::DEFAULT,
        Kind::CTor,
        Kind::CTor,
        Kind::rustbalance(2),
        bounds::two_stacks(),
        Kind::rustbalance(1),
        Kind::Classic { daemons: 2 },
    ];
    if epoll {
        kinds.push(Kind::RustBalance { instances: 2, stacks: 1, vanguards: "lite", io: "epoll" });
    }
    kinds
}

/// The suites of a run, in their order.
fn chosen_suites(arguments: &Arguments, level: Level) -> Vec<Suite> {
    let all = Suite::value_variants();
    if !arguments.suites.is_empty() {
        all.iter().copied().filter(|suite| arguments.suites.contains(suite)).collect()
    } else if level == Level::Quick {
        // Each of these takes minutes of a quarter of an hour, and few changes concern it.
        let left_out = [
            Suite::Scale,
            Suite::Far,
            Suite::Plane,
            Suite::Dashboards,
            Suite::Nodes,
            Suite::Hydra,
            Suite::Moves,
            Suite::Tuning,
            Suite::Wire,
            Suite::Builds,
            Suite::Users,
            Suite::Steady,
            Suite::Rough,
            Suite::Turbo,
        ];
        all.iter().copied().filter(|suite| !left_out.contains(suite)).collect()
    } else {
        all.to_vec()
    }
}

/// Measure, report, and say whether the bounds hold.
fn run(arguments: &Arguments) -> Result<bool> {
    let level = match (arguments.smoke, arguments.quick) {
        (true, _) => Level::Smoke,
        (false, true) => Level::Quick,
        (false, false) => Level::Full,
    };
    if let Some(dir) = &arguments.report {
        let samples = sample::read(&dir.join("raw.jsonl"))?;
        return report(dir, report::Run { samples: &samples, level });
    }
    let Some(out) = &arguments.out else { anyhow::bail!("name a directory with --out") };
    let suites = chosen_suites(arguments, level);
    let absolute = |file: &PathBuf| {
        std::fs::canonicalize(file).with_context(|| format!("there is no {}", file.display()))
    };
    let other = arguments.other.as_ref().map(absolute).transpose()?;
    std::fs::create_dir(out).with_context(|| format!("cannot make {}", out.display()))?;
    let commit = arguments.commit.as_deref();
    let own = Binary { name: "RustBalance", path: &arguments.rustbalance, commit };
    let commit = arguments.other_commit.as_deref();
    let second = other.as_deref().map(|path| Binary { name: OTHER, path, commit });
    binaries::write(out, [own].into_iter().chain(second))?;
    if let [suite @ (Suite::Far | Suite::Rough | Suite::Turbo)] = suites[..] {
        let binaries = (&*absolute(&arguments.rustbalance)?, other.as_deref());
        let samples = run_alone(suite, out, level, arguments, binaries)?;
        return Ok(report(out, report::Run { samples: &samples, level })? || !arguments.check);
    }
    // Vanguards full need more relays than the small lab has; the far end brings its own.
    let has_own_relays = suites.iter().all(|suite| matches!(suite, Suite::Builds | Suite::Users));
    let size = if level == Level::Smoke || has_own_relays { Size::Small } else { Size::Full };
    // `steady` needs a lab with the DoS defence, and no other suite runs in one.
    let is_steady_alone = suites == [Suite::Steady] && level != Level::Smoke;
    let lab = if is_steady_alone { steady::lab()? } else { Lab::shared(size)? };
    let site = Site::start(lab, &arguments.rustbalance)?;
    let rounds = arguments.rounds.unwrap_or(level.pick(1, 5, 5));
    let steps = suites.iter().map(|suite| suite.steps(level, rounds, arguments)).sum();
    let mut bench = Bench::new(site, level, &out.join("raw.jsonl"), steps)?;
    bench.measure_idle()?;
    run_suites(&mut bench, &suites, rounds, arguments, other.as_deref())?;
    // A smoke run shows that everything works: there a void round is a failure.
    let failed = level == Level::Smoke && bench.samples.iter().any(|one| one.void.is_some());
    let holds = report(out, report::Run { samples: &bench.samples, level })?;
    Ok(!failed && (holds || !arguments.check))
}

/// Run `far`, `rough` or `turbo`, each of which has its own network, and give each sample to
/// `record`.
fn run_on_own_network(
    suite: Suite,
    level: Level,
    arguments: &Arguments,
    binaries: (&Path, Option<&Path>),
    record: &mut dyn FnMut(Sample) -> Result<()>,
) -> Result<()> {
    match suite {
        Suite::Far => far::run(level, arguments.rounds, binaries, record),
        Suite::Turbo => {
            let draws = (arguments.rounds, arguments.steady.seed);
            turbo::run(level, &arguments.turbo, draws, binaries, record)
        }
        _ => rough::run(level, &arguments.steady, binaries.0, record),
    }
}

/// Run such a suite without a second lab, which would take CPU time from it.
fn run_alone(
    suite: Suite,
    out: &Path,
    level: Level,
    arguments: &Arguments,
    binaries: (&Path, Option<&Path>),
) -> Result<Vec<Sample>> {
    let mut raw = std::fs::File::create_new(out.join("raw.jsonl"))?;
    let mut samples = Vec::new();
    run_on_own_network(suite, level, arguments, binaries, &mut |sample| {
        sample.write(&mut raw)?;
        samples.push(sample);
        Ok(())
    })?;
    Ok(samples)
}

/// Write the report of a run, show its first page, and say whether the bounds of what it measured
/// hold.
fn report(dir: &Path, run: report::Run<'_>) -> Result<bool> {
    let measured = |suite: &&str| run.samples.iter().any(|one| one.suite == *suite);
    let names = Suite::value_variants().iter().map(|suite| suite.name());
    let names: Vec<&str> = names.filter(measured).collect();
    let verdicts = match run.level {
        Level::Smoke => Vec::new(),
        _ => bounds::check(run.samples, &names, Path::new(bounds::FILE))?,
    };
    let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
    let command = format!("bench/run {command}");
    let text = report::write(dir, run, &verdicts, command.trim())?;
    let page = text.split("\n## Every figure").next().unwrap_or_default();
    println!("{page}\nreport: {}", dir.join("README.md").display());
    Ok(verdicts.iter().all(|verdict| verdict.lacks_other || verdict.holds()))
}

/// Run the suites: first those that start their own subjects, which then run alone.
fn run_suites(
    bench: &mut Bench,
    suites: &[Suite],
    rounds: usize,
    arguments: &Arguments,
    other_binary: Option<&Path>,
) -> Result<()> {
    // The small lab of a smoke run has too few relays for its full vanguards.
    let other = other_binary.filter(|_| bench.level != Level::Smoke);
    let other = other.map(|binary| Kind::OtherBinary(binary.to_owned()));
    for suite in suites {
        match suite {
            Suite::Start => start::run(bench)?,
            Suite::Memory => memory::run(bench)?,
            Suite::Clients => clients::run(bench)?,
            Suite::Scale => scale::run(bench, &arguments.scale, arguments.rounds, other_binary)?,
            Suite::Plane => suite::plane::run(bench)?,
            Suite::Dashboards => dashboards::run(bench, rounds)?,
            Suite::Nodes => nodes::run(bench, rounds)?,
            Suite::Hydra => hydra::run(bench, rounds)?,
            Suite::Moves => moves::run(bench, rounds)?,
            Suite::Tuning => tuning::run(bench)?,
            Suite::Wire => wire::run(bench, rounds)?,
            Suite::Builds => builds::run(bench, rounds, other_binary)?,
            Suite::Users => users::run(bench, other_binary)?,
            Suite::Steady => steady::run(bench, &arguments.steady, arguments.rounds)?,
            Suite::Far | Suite::Rough | Suite::Turbo => {
                let binaries = (&*bench.site.rustbalance.clone(), other_binary);
                run_on_own_network(*suite, bench.level, arguments, binaries, &mut |one| {
                    bench.record(one)
                })?;
                bench.step(suite.name());
            }
            Suite::Flood => {
                flood::far::run(bench, rounds)?;
                flood::small::run(bench, rounds, other_binary)?;
            }
            Suite::Bytes | Suite::Rendezvous => {}
        }
    }
    let shared = [Suite::Bytes, Suite::Rendezvous];
    if !suites.iter().any(|suite| shared.contains(suite)) {
        return Ok(());
    }
    let kinds: Vec<Kind> = kinds(bench.level, arguments.epoll).into_iter().chain(other).collect();
    let subjects: Vec<Subject> = bench.start(&kinds)?;
    bench.measure_idle()?;
    for suite in shared.into_iter().filter(|suite| suites.contains(suite)) {
        match suite {
            Suite::Bytes => bytes::run(bench, &subjects, rounds)?,
            Suite::Rendezvous => rendezvous::run(bench, &subjects, rounds)?,
            _ => unreachable!("{suite:?} shares no subjects"),
        }
    }
    Ok(())
}
