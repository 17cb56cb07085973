//! `crowd`: the whole pages that a service delivers when more visitors come than its uplink or its
//! guards carry, beside C tor, with a delay on every hop. It needs root.
//!
//! A *trial* is one subject in one case. It has a machine and clients of its own, and guards of its
//! own if those have a limit. So trials run side by side, and share only the other relays and the
//! CPUs. A lost visitor is a result here, and makes no trial void.

pub(crate) mod figures;
mod plan;
mod service;
mod tally;
mod trial;

use std::sync::{Mutex, PoisonError, mpsc};

use anyhow::Result;
use clap::ValueEnum as _;
use rustbalance_lab::rough::{Rough, RoughOptions};

use self::plan::{CrowdCase, CrowdPlan, CrowdSubject, LOADS, Timing};
use self::service::CrowdService;
use super::far::C_TOR_BUILDS_MIN;
use crate::bench::{Bench, Inputs, Level};
use crate::sample::{Sample, Values};
use crate::threads::side_by_side;

/// The suite's name.
pub(crate) const NAME: &str = "crowd";

/// The options of this suite.
#[derive(clap::Args)]
#[group(id = "crowd")]
#[command(next_help_heading = "Options of crowd")]
pub(crate) struct Options {
    /// The cases [default: all]
    #[arg(long, value_name = "CASE", value_delimiter = ',')]
    crowds: Vec<CrowdCase>,
    /// The offered loads, as multiples of the capacity: 0.7, 1.2, 2 or 4 [default: all]
    #[arg(long, value_name = "TIMES", value_delimiter = ',', value_parser = parse_load)]
    loads: Vec<f64>,
    /// The subjects [default: all]
    #[arg(long, value_name = "SUBJECT", value_delimiter = ',')]
    programs: Vec<CrowdSubject>,
    /// The rate of the uplink, or of both guards together, in Mbit/s
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(2..=100))]
    mbit: u32,
    /// The cases that run at the same time, each with all subjects; one can fill two CPUs
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=4))]
    at_once: u8,
}

/// Runs each trial once in each round. A trial that fails gives void samples.
pub(crate) fn run(bench: &mut Bench, options: &Options, inputs: Inputs<'_>) -> Result<()> {
    // Each connection of a browser is a descriptor here, in its tor, and in the subject.
    crate::processes::raise_file_limit();
    let groups = options.groups(inputs);
    let rough = Rough::start(RoughOptions {
        delay: inputs.level != Level::Smoke,
        timeout_builds_min: Some(C_TOR_BUILDS_MIN),
        further_guard_pairs: groups.iter().flatten().filter_map(|plan| plan.guard_pair).count(),
        ..RoughOptions::default()
    })?;
    let rounds = 0..inputs.rounds.unwrap_or(1);
    let turns = rounds.flat_map(|round| groups.iter().map(move |plans| (round, plans)));
    let turns = &Mutex::new(turns);
    let next_turn = || turns.lock().unwrap_or_else(PoisonError::into_inner).next();
    let at_once = if inputs.level == Level::Smoke { groups.len() } else { options.at_once.into() };
    let (sender, measured) = mpsc::sync_channel(0);
    std::thread::scope(|scope| {
        for sender in vec![sender; at_once] {
            let rough = &rough;
            scope.spawn(move || {
                while let Some((round, plans)) = next_turn() {
                    if sender.send(run_case(rough, plans, inputs, round)).is_err() {
                        break;
                    }
                }
            });
        }
        measured.into_iter().flatten().try_for_each(|sample| bench.record(sample))
    })
}

/// Runs the trials of one case side by side.
fn run_case(rough: &Rough, plans: &[CrowdPlan], inputs: Inputs<'_>, round: usize) -> Vec<Sample> {
    let started = side_by_side(plans, |plan| {
        eprintln!("{NAME}: starting {plan}");
        CrowdService::start(rough, plan, inputs, round)
    });
    let measured = side_by_side(&started, |service| match service {
        Ok(service) => trial::run(service, inputs.level).map_err(|error| format!("{error:#}")),
        Err(error) => Err(format!("{error:#}")),
    });
    plans.iter().zip(measured).flat_map(|(plan, steps)| samples(plan, round, &steps)).collect()
}

impl Options {
    /// Returns the trials of each case.
    fn groups(&self, inputs: Inputs<'_>) -> Vec<Vec<CrowdPlan>> {
        let level = inputs.level;
        let is_smoke = level == Level::Smoke;
        let smoke_cases = [CrowdCase::Guards, CrowdCase::Browsers];
        let usual_cases = if is_smoke { &smoke_cases } else { CrowdCase::value_variants() };
        let cases = chosen(CrowdCase::value_variants(), &self.crowds, usual_cases);
        let usual_subjects =
            if is_smoke { &[CrowdSubject::Ours] } else { CrowdSubject::value_variants() };
        let mut subjects = chosen(CrowdSubject::value_variants(), &self.programs, usual_subjects);
        subjects.retain(|subject| *subject != CrowdSubject::Other || inputs.other.is_some());
        let mut pairs = 0..;
        let mut plan = |case: CrowdCase, subject: CrowdSubject| CrowdPlan {
            case,
            subject,
            loads: case.loads(level, &self.loads),
            bytes_per_second: self.mbit * 125_000,
            guard_pair: if case.limits_guards() { pairs.next() } else { None },
            timing: Timing::of(level),
        };
        let group = |case| Vec::from_iter(subjects.iter().map(|subject| plan(case, *subject)));
        cases.into_iter().map(group).collect()
    }
}

/// Returns the `named` values, or else the `usual` ones, once each and in the order of `all`.
fn chosen<T: Copy + PartialEq>(all: &[T], named: &[T], usual: &[T]) -> Vec<T> {
    let wanted = if named.is_empty() { usual } else { named };
    all.iter().copied().filter(|value| wanted.contains(value)).collect()
}

fn parse_load(text: &str) -> Result<f64, &'static str> {
    LOADS.into_iter().find(|load| load.to_string() == text).ok_or("write 0.7, 1.2, 2 or 4")
}

/// Returns a sample for each load of a trial.
fn samples(plan: &CrowdPlan, round: usize, measured: &Result<Vec<Values>, String>) -> Vec<Sample> {
    let void = measured.as_ref().err().map(|why| format!("{plan}: {why}"));
    void.iter().for_each(|why| eprintln!("{NAME}: void: {why}"));
    let samples = plan.loads.iter().enumerate().map(|(step, load)| {
        let values = measured.as_ref().map_or(Values::new(), |steps| steps[step].clone());
        let case = plan.case.name_at(*load);
        Sample {
            void: void.clone(),
            ..Sample::new((NAME, &case), plan.subject.name(), round, values)
        }
    });
    samples.collect()
}

#[cfg(test)]
mod tests {
    use super::{Inputs, Level, Options};

    #[test]
    fn subjects_run_side_by_side_and_share_no_limited_guard() {
        let options =
            Options { crowds: vec![], loads: vec![], programs: vec![], mbit: 4, at_once: 2 };
        let inputs = Inputs { level: Level::Quick, rounds: None, other: None, logs: None };
        let groups = options.groups(inputs);
        let pairs = groups.iter().map(|group| Vec::from_iter(group.iter().map(|at| at.guard_pair)));
        let expected = [[None, None], [None, None], [Some(0), Some(1)], [Some(2), Some(3)]];
        assert_eq!(Vec::from_iter(pairs), expected);
    }
}
