//! `scale`: how the work at the far end spreads over sixteen instances, in each mode.
//!
//! By default this is an *emulation*: each data thread has a quota of a few percent of one CPU, so
//! that sixteen fit on it. That shows how work is spread, and which parts are serial. It hides the
//! traffic between real cores' caches. With `--quota 0` each data thread has a CPU of its own.
//!
//! The figure is the *cores in use*: the CPU time of all data threads over that of the busiest. It
//! comes from one span of time, so a moment in which the machine is slow does not change it.

pub(crate) mod figures;
mod loads;

use anyhow::Result;
use rustbalance_lab::quota;

use self::loads::Loads;
use super::builds;
use crate::bench::{Bench, Level};
use crate::far_end::{FarEnd, Mode, Setup};

/// The suite's name.
pub(crate) const NAME: &str = "scale";
/// The CPU time of all data threads over that of the busiest.
const CORES_IN_USE: &str = "cores_in_use";

/// The options of this suite.
#[derive(clap::Args)]
#[group(id = "scale")]
#[command(next_help_heading = "Options of scale")]
pub(crate) struct Options {
    /// Each data thread's part of one CPU, from 0.1 to 6; 0 gives each a CPU of its own
    #[arg(long, value_name = "PERCENT", default_value_t = 4.0, value_parser = parse_quota)]
    quota: f64,
    /// The numbers of instances
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "16")]
    instances: Vec<usize>,
}

/// How the instances reach their clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// One stack with full vanguards.
    Default,
    /// Four stacks, as `bandwidth_mbit = 1000` takes.
    FourStacks,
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
}

impl Layout {
    const ALL: [Layout; 3] = [Layout::Default, Layout::FourStacks, Layout::SingleOnion];

    fn name(self) -> &'static str {
        match self {
            Layout::Default => "default",
            Layout::FourStacks => "four stacks",
            Layout::SingleOnion => "single onion",
        }
    }

    /// Returns the setup of so many instances.
    fn setup(self, instances: usize, quota: Option<f64>) -> Setup {
        Setup {
            relays: 300,
            instances,
            stacks: match self {
                Layout::FourStacks => 4,
                Layout::Default | Layout::SingleOnion => 1,
            },
            mode: if self == Layout::SingleOnion { Mode::SingleOnion } else { Mode::Full },
            shares_one_cpu: quota.is_some(),
            ..builds::DEFAULT
        }
    }
}

impl Load {
    const ALL: [Load; 2] = [Load::Clients, Load::Bytes];

    fn name(self) -> &'static str {
        match self {
            Load::Clients => "new clients",
            Load::Bytes => "downloads",
        }
    }

    /// Returns the figure that says how much was carried.
    fn rate(self) -> &'static str {
        match self {
            Load::Clients => "clients_per_second",
            Load::Bytes => "mbps",
        }
    }

    /// Returns the figure that says how much CPU time one unit took.
    fn cost(self) -> &'static str {
        match self {
            Load::Clients => "cpu_ms_per_client",
            Load::Bytes => "cpu_ns_per_byte",
        }
    }
}

fn case_name(layout: Layout, load: Load) -> String {
    format!("{}, {}", layout.name(), load.name())
}

/// Returns what tables call so many instances.
fn subject_name(instances: usize) -> String {
    format!("{instances} instance{}", if instances == 1 { "" } else { "s" })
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
        return vec![(Layout::Default, 2, subject_name(2))];
    }
    let mut starts = Vec::new();
    for &instances in &options.instances {
        let is_distinct = |layout: &Layout| match layout {
            Layout::FourStacks => instances > 4,
            Layout::Default | Layout::SingleOnion => true,
        };
        let layouts = Layout::ALL.into_iter().filter(is_distinct);
        starts.extend(layouts.map(|layout| (layout, instances, subject_name(instances))));
    }
    starts
}

/// Steps that it takes.
pub(crate) fn steps(level: Level, options: &Options, rounds: Option<usize>) -> usize {
    starts(level, options).len() * rounds.unwrap_or(level.pick(1, 1, 3))
}

pub(crate) fn run(bench: &mut Bench, options: &Options, rounds: Option<usize>) -> Result<()> {
    let level = bench.level;
    // A smoke run works without root too.
    let is_wanted = options.quota > 0.0 && (level != Level::Smoke || quota::is_available());
    let quota = is_wanted.then_some(options.quota);
    let rounds = rounds.unwrap_or(level.pick(1, 1, 3));
    for round in 0..rounds {
        for (layout, instances, name) in starts(level, options) {
            let setup = layout.setup(instances, quota);
            let far = FarEnd::start(&bench.site.lab, &name, None, setup)?;
            for load in Load::ALL {
                let measured = Loads { level, far: &far, quota }.measure(load);
                bench.record_round(
                    (NAME, &case_name(layout, load)),
                    round,
                    [(&*name, measured)],
                )?;
            }
            bench.step(&format!("{NAME}, {}, {name}", layout.name()));
        }
    }
    Ok(())
}
