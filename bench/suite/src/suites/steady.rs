//! `steady`: new clients at a fixed rate, beside long downloads and idle streams, while a service
//! that is 75 ms from its guards is upgraded, restarted, killed and disturbed. The relays have the
//! public network's DoS defence. It needs root, for network namespaces.
//!
//! A lost client is a result here and makes no round void; an event that fails does, and so does a
//! client process that is stuck.

mod c_tor;
pub(crate) mod case;
mod clients;
pub(crate) mod deployment;
pub(crate) mod figures;
mod nodes;
mod plan;
mod production;
mod schedule;
pub(crate) mod streams;
pub(crate) mod tally;
mod trial;

use std::path::PathBuf;

use anyhow::Result;
use kit::{Lab, LabOptions};
use rustbalance_lab::Size;

use self::case::{Case, Program};
use self::plan::Plan;
use self::schedule::Event;
use crate::bench::{Bench, Level};

/// The suite's name.
pub(crate) const NAME: &str = "steady";

/// The arguments of this suite and of `rough`.
#[derive(clap::Args)]
#[command(next_help_heading = "Options of `steady`; from --seed on, also of `rough`")]
pub(crate) struct Options {
    /// The events of a schedule [default: all]
    #[arg(long, value_delimiter = ',', value_name = "EVENT,...")]
    events: Vec<Event>,
    /// Decides the order of events, their nodes, and the pauses; also the draws of `turbo`
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The length of the schedule [default: each event once; 30 for production; 40 for `rough`]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1440))]
    pub minutes: Option<u64>,
    /// New clients a second [default: 6; 2 for production; 8 for `rough`]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rate: Option<u32>,
    /// Leave out C tor and OnionBalance
    #[arg(long)]
    pub no_peers: bool,
    /// Keep the logs of RustBalance and of the clients, and a list of late and lost requests; also
    /// in `crowd` and `onion-backend`
    #[arg(long, value_name = "DIR")]
    pub logs: Option<PathBuf>,
}

impl Options {
    /// Returns each of `cases`, or of the default ones, with each program that is measured in it.
    fn trials(&self, level: Level, cases: &[Case]) -> Vec<(Case, Program)> {
        let cases = match (cases.is_empty(), level) {
            (false, _) => cases.to_vec(),
            (true, Level::Smoke) => vec![Case::Scheduled(Default::default()), Case::Production],
            (true, _) => Case::all(),
        };
        let programs = |case: Case| {
            let peer = case.peer().filter(|_| !self.no_peers && level != Level::Smoke);
            [Program::RustBalance].into_iter().chain(peer).map(move |program| (case, program))
        };
        cases.into_iter().flat_map(programs).collect()
    }
}

/// Steps that it takes.
pub(crate) fn steps(level: Level, options: &Options, cases: &[Case]) -> usize {
    options.trials(level, cases).len()
}

/// Measures one program at a time, except in `production`. `rounds` is the number of events in a
/// case with one event.
pub(crate) fn run(
    bench: &mut Bench,
    options: &Options,
    cases: &[Case],
    rounds: Option<usize>,
) -> Result<()> {
    let is_smoke = bench.level == Level::Smoke;
    let with_defence = LabOptions { size: Size::Full, netns: true, ..LabOptions::default() };
    let lab = if is_smoke { bench.site.lab.handle()? } else { Lab::start(with_defence)? };
    for (case, program) in options.trials(bench.level, cases) {
        let plan = Plan { case, program, options, rounds, is_smoke };
        bench.say(&format!("{NAME}, {case}, {}, seed {}", program.name(), options.seed));
        let measured = match case {
            Case::Production => production::run(&lab.handle()?, &plan),
            _ => trial::run(&lab.handle()?, &plan).map(|periods| vec![(program, periods)]),
        };
        let void = |error| vec![(program, vec![(tally::NO_EVENT.to_owned(), Err(error))])];
        for (program, periods) in measured.unwrap_or_else(void) {
            for (round, (event, values)) in periods.into_iter().enumerate() {
                let case = format!("{case}: {event}");
                bench.record_round((NAME, &case), round, [(program.name(), values)])?;
            }
        }
        bench.step(&format!("{NAME}, {case}, {}", program.name()));
    }
    Ok(())
}
