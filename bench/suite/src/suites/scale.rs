//! `scale`: what 1, 4 and 16 instances carry at the far end, in each mode, and one instance beside
//! C tor in the lab.
//!
//! By default this is an *emulation*: each data thread has a quota of a few percent of one CPU, so
//! that sixteen fit on it. That shows how work is spread, and which parts are serial. It hides the
//! traffic between real cores' caches. With `--quota 0` each data thread has a CPU of its own.
//!
//! The figure is the *cores in use*: the CPU time of all data threads over that of the busiest. It
//! comes from one span of time, so a moment in which the machine is slow does not change it.

mod beside_c_tor;
pub mod figures;
mod loads;

use std::path::Path;

use anyhow::Result;
use rustbalance_lab::quota;

use self::loads::Loads;
use super::builds;
use crate::bench::{Bench, Level};
use crate::far_end::{FarEnd, Mode, Setup};
use crate::turns;

/// The suite's name.
pub const NAME: &str = "scale";
/// The case in which `--other` takes part.
const BESIDE_OTHER: &str = "16 instances in four stacks, downloads, beside the other binary";
/// The CPU time of all data threads over that of the busiest.
const CORES_IN_USE: &str = "cores_in_use";

/// The options of this suite.
#[derive(clap::Args)]
#[group(id = "scale")]
#[command(next_help_heading = "Options of scale")]
pub struct Options {
    /// Each data thread's part of one CPU, from 0.1 to 6; 0 gives each a CPU of its own
    #[arg(long, value_name = "PERCENT", default_value_t = 4.0, value_parser = parse_quota)]
    quota: f64,
    /// The numbers of instances
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,4,16")]
    instances: Vec<usize>,
}

/// How the instances reach their clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// One stack with full vanguards.
    Default,
    /// Four stacks, as `bandwidth_mbit = 1000` takes.
    FourStacks,
    /// A stack for each instance.
    Stacks,
    /// Single onion mode.
    SingleOnion,
}

/// What the instances are given to do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    /// New clients, as many as are served.
    Clients,
    /// Downloads without a limit, of users who came one by one.
    Bytes,
    /// More slow circuits than the instances can fill.
    SlowBytes,
    /// Introductions with a wrong MAC, at one point and without proof of work.
    Refusals,
}

impl Layout {
    const ALL: [Layout; 4] =
        [Layout::Default, Layout::FourStacks, Layout::Stacks, Layout::SingleOnion];

    fn name(self) -> &'static str {
        match self {
            Layout::Default => "default",
            Layout::FourStacks => "four stacks",
            Layout::Stacks => "a stack for each",
            Layout::SingleOnion => "single onion",
        }
    }

    /// Returns the setup of so many instances. Each of 16 stacks has about 19 possible guards.
    fn setup(self, instances: usize, quota: Option<f64>) -> Setup {
        Setup {
            relays: 300,
            instances,
            stacks: match self {
                Layout::FourStacks => 4,
                Layout::Stacks => instances,
                Layout::Default | Layout::SingleOnion => 1,
            },
            mode: if self == Layout::SingleOnion { Mode::SingleOnion } else { Mode::Full },
            shares_one_cpu: quota.is_some(),
            ..builds::DEFAULT
        }
    }
}

impl Load {
    const ALL: [Load; 4] = [Load::Bytes, Load::SlowBytes, Load::Clients, Load::Refusals];

    fn name(self) -> &'static str {
        match self {
            Load::Clients => "new clients",
            Load::Bytes => "downloads",
            Load::SlowBytes => "slow circuits",
            Load::Refusals => "refusals at one point",
        }
    }

    /// Returns the figure that says how much was carried.
    fn rate(self) -> &'static str {
        match self {
            Load::Clients => "clients_per_second",
            Load::Bytes | Load::SlowBytes => "mbps",
            Load::Refusals => "refusals_per_second",
        }
    }

    /// Returns the figure that says how much CPU time one unit took.
    fn cost(self) -> &'static str {
        match self {
            Load::Clients => "cpu_ms_per_client",
            Load::Bytes | Load::SlowBytes => "cpu_ns_per_byte",
            Load::Refusals => "cpu_us_per_refusal",
        }
    }
}

fn case_name(layout: Layout, load: Load) -> String {
    format!("{}, {}", layout.name(), load.name())
}

fn subject_name(instances: usize) -> String {
    super::memory::case_name(instances)
}

fn parse_quota(text: &str) -> Result<f64, &'static str> {
    let percent =
        text.parse().ok().filter(|percent| *percent == 0.0 || (0.1..=6.0).contains(percent));
    percent.ok_or("write 0, or a number from 0.1 to 6")
}

/// Returns each start's layout, instances and subject. A layout that equals another one for so few
/// instances is left out.
fn starts(level: Level, options: &Options) -> Vec<(Layout, usize, String)> {
    if level == Level::Smoke {
        return vec![(Layout::Stacks, 2, subject_name(2))];
    }
    let mut starts = Vec::new();
    for &instances in &options.instances {
        let is_distinct = |layout: &Layout| match layout {
            Layout::FourStacks => instances > 4,
            Layout::Stacks => instances > 1,
            Layout::Default | Layout::SingleOnion => true,
        };
        let layouts = Layout::ALL.into_iter().filter(is_distinct);
        starts.extend(layouts.map(|layout| (layout, instances, subject_name(instances))));
    }
    starts
}

/// Steps that it takes.
pub fn steps(level: Level, options: &Options, rounds: Option<usize>) -> usize {
    starts(level, options).len() * rounds.unwrap_or(level.pick(1, 1, 3)) + 2
}

/// Measure.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub fn run(
    bench: &mut Bench,
    options: &Options,
    rounds: Option<usize>,
    other: Option<&Path>,
) -> Result<()> {
    let level = bench.level;
    // A smoke run works without root too.
    let is_wanted = options.quota > 0.0 && (level != Level::Smoke || quota::is_available());
    let quota = is_wanted.then_some(options.quota);
    let rounds = rounds.unwrap_or(level.pick(1, 1, 3));
    for round in 0..rounds {
        for (layout, instances, name) in starts(level, options) {
            let setup = layout.setup(instances, quota);
            let slow = Setup { parameters: builds::STEADY_WINDOW, ..setup };
            let fast_loads = [Load::Clients, Load::Bytes, Load::Refusals];
            for (setup, loads) in [(setup, &fast_loads[..]), (slow, &[Load::SlowBytes])] {
                let (far, subject) =
                    FarEnd::start(&bench.site, &name, &bench.site.rustbalance, setup)?;
                for &load in loads {
                    let site = &bench.site;
                    let measured =
                        Loads { site, level, far: &far, subject: &subject, setup, quota }
                            .measure(load);
                    bench.record_result(NAME, &case_name(layout, load), &name, round, measured)?;
                }
            }
            bench.step(&format!("{NAME}, {}, {name}", layout.name()));
        }
    }
    if let Some(other) = other.filter(|_| level != Level::Smoke) {
        beside_other(bench, other, quota, rounds)?;
    }
    quota.map_or(Ok(()), |percent| beside_c_tor::run(bench, percent))
}

/// Measures the downloads of sixteen instances in four stacks, in turns with the `other` binary.
fn beside_other(bench: &mut Bench, other: &Path, quota: Option<f64>, rounds: usize) -> Result<()> {
    let subjects = builds::binaries(&bench.site, Some(other));
    let setup = Layout::FourStacks.setup(16, quota);
    let seed = rand::random();
    for round in 0..rounds.max(subjects.len()) {
        for turn in turns::order(subjects.len(), round, seed) {
            let (name, binary) = &subjects[turn];
            let (far, subject) = FarEnd::start(&bench.site, name, binary, setup)?;
            let (site, level) = (&bench.site, bench.level);
            let loads = Loads { site, level, far: &far, subject: &subject, setup, quota };
            let measured = loads.measure(Load::Bytes);
            bench.record_result(NAME, BESIDE_OTHER, name, round, measured)?;
        }
    }
    Ok(())
}
