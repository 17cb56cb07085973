//! `turbo`: the bandwidth that a service reaches behind guards and vanguards like those of the
//! public network, through 2, 8 and 32 guards. Its peers are the C tor daemons that have as many
//! guards, behind OnionBalance and HAProxy.
//!
//! Everything is scaled by 1/[`SCALE`]: each relay's bandwidth, and the CPU time of each core or
//! daemon. A round is one *draw* of the relays. The subjects share these, so they take turns.

mod draw;
pub(crate) mod figures;
mod search;
mod subjects;

use anyhow::Result;
use rustbalance_lab::limited::LimitedNetwork;
use rustbalance_lab::quota;

use self::draw::{Draw, Population};
use self::search::Search;
use self::subjects::Contender;
use crate::bench::{Bench, Inputs, Level};
use crate::site::Site;
use crate::turns;

/// The suite's name.
pub(crate) const NAME: &str = "turbo";
/// Bandwidths and CPU time are this many times smaller than in life.
const SCALE: u32 = 50;

/// The options of this suite.
#[derive(clap::Args)]
#[group(id = "turbo")]
#[command(next_help_heading = "Options of turbo")]
pub(crate) struct Options {
    /// The rows of the table, by their numbers of guards: 2, 8 or 32
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "2,8")]
    #[arg(value_parser = parse_row)]
    guards: Vec<Row>,
    /// The subjects of each row
    #[arg(
        long,
        value_name = "SUBJECT",
        value_delimiter = ',',
        default_value = "ours,again,other,c-tor"
    )]
    subjects: Vec<Contender>,
    /// The number of the first draw, from 0
    #[arg(long, value_name = "N", default_value_t = 0)]
    first_draw: usize,
}

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Row {
    /// RustBalance's stacks, and the daemons beside it. Each has two guards.
    stacks: usize,
    /// RustBalance's instances.
    instances: usize,
    /// The keys of `[turbo]` that give it these stacks.
    keys: &'static str,
}

const ROWS: [Row; 3] = [
    Row { stacks: 1, instances: 4, keys: "bandwidth_mbit = 240" },
    Row { stacks: 4, instances: 16, keys: "bandwidth_mbit = 1000" },
    Row { stacks: 16, instances: 16, keys: "bandwidth_mbit = 2700\nstacks = 16" },
];

impl Row {
    fn guards(self) -> usize {
        2 * self.stacks
    }

    fn case(self) -> String {
        format!("{} guards", self.guards())
    }
}

fn parse_row(text: &str) -> Result<Row, &'static str> {
    ROWS.into_iter().find(|row| row.guards().to_string() == text).ok_or("write 2, 8 or 32")
}

/// Measures the draws, which `seed` decides. A subject that fails gives a void sample.
pub(crate) fn run(
    bench: &mut Bench,
    options: &Options,
    inputs: Inputs<'_>,
    seed: u64,
) -> Result<()> {
    let Inputs { level, rounds, other, .. } = inputs;
    let is_smoke = level == Level::Smoke;
    let population = if is_smoke { Population::smallest() } else { Population::whole() };
    let network = LimitedNetwork::start(&population.bandwidths_kb(), draw::MEDIAN_KB)?;
    let site = Site::start(network.lab.handle()?, level, &network.client_torrc())?;
    let mut turns = Vec::new();
    for row in if is_smoke { &ROWS[..1] } else { &options.guards[..] } {
        let contenders = if is_smoke { &[Contender::Ours] } else { &options.subjects[..] };
        let runs = contenders.iter().filter(|contender| contender.runs_in(*row, other));
        turns.extend(runs.map(|contender| (*row, *contender)));
    }
    // A smoke run works without root too.
    let has_quota = !is_smoke || quota::is_available();
    let percent = has_quota.then_some(if is_smoke { 50.0 } else { 100.0 / f64::from(SCALE) });
    let draws = rounds.unwrap_or(level.pick(1, 5, 5));
    for round in options.first_draw..options.first_draw + draws {
        let draw = Draw::new(&population, network.limited(), seed.wrapping_add(round as u64));
        for turn in turns::order(turns.len(), round, seed) {
            let (row, contender) = turns[turn];
            eprintln!("{NAME}: draw {round}, {}, {}", row.case(), contender.name());
            let (limits, cores) = (contender.limits(row, &draw), contender.cores(row));
            let running = contender.start(row, &draw, (&network, &site), other, percent);
            let measured = running.and_then(|running| {
                Search { site: &site, subject: &running.subject, level, cores, limits }.run()
            });
            bench.record_round((NAME, &row.case()), round, [(contender.name(), measured)])?;
        }
    }
    Ok(())
}
