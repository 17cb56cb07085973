//! `onion-backend`: a front end whose backend is an onion service, beside C tor with socat. It
//! needs root.
//!
//! ```text
//!   visitors --[ relays ]--> front end --[ relays ]--> C tor --> nginx
//! ```
//!
//! Each subject has a front end and a backend of its own in each case, which start anew for each
//! round. The downloads have the machine to themselves. The faults mostly wait, so they run side by
//! side.

mod downloads;
mod faults;
pub(crate) mod figures;
mod stage;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use kit::{Lab, LabOptions};
use rustbalance_lab::{Size, require};

use self::faults::{Fault, until_next_period};
use self::stage::{FrontEnd, Stage};
use crate::bench::{AGAIN, Bench, C_TOR, C_TOR_AGAIN, Inputs, Level};
use crate::sample::{STUCK, Values};
use crate::subject::OTHER;
use crate::threads::side_by_side;
use crate::turns;

/// The suite's name.
pub(crate) const NAME: &str = "onion-backend";
/// The name of the binary of `--rustbalance` as a subject.
const OURS: &str = "RustBalance";
/// The name of the control that shows whether this machine can carry a higher rate.
const EIGHT_CIRCUITS: &str = "C tor with eight circuits";

/// The length of a time period in a fast lab.
const FAST_PERIOD: Duration = Duration::from_secs(8 * 60);
/// About the time in which a fast lab and the subjects on it start.
const START_TIME: Duration = Duration::from_secs(120);
/// About the time of [`Case::Downloads`].
const DOWNLOADS_TIME: Duration = Duration::from_secs(240);

/// A case of the suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    /// Sixteen downloads, a small page beside them, and the CPU for a byte.
    Downloads,
    /// The time until pages come again.
    After(Fault),
}

impl Case {
    /// Every case.
    pub(crate) const ALL: [Case; 4] = [
        Case::Downloads,
        Case::After(Fault::Introduction),
        Case::After(Fault::Period),
        Case::After(Fault::Takeover),
    ];

    /// Returns its name in arguments and results.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Case::Downloads => "downloads",
            Case::After(Fault::Introduction) => "introduction",
            Case::After(Fault::Period) => "period",
            Case::After(Fault::Takeover) => "takeover",
        }
    }
}

/// The figures of each subject in one case, by the subject's name.
type Measured = Vec<(String, Result<Values>)>;

/// Measures the `named` cases, or else all. A subject that does not start gives a void sample.
pub(crate) fn run(bench: &mut Bench, named: &[Case], inputs: Inputs<'_>) -> Result<()> {
    require(&["socat"])?;
    let is_chosen = |case: &Case| named.is_empty() || named.contains(case);
    let (downloads, faults): (Vec<Case>, Vec<Case>) =
        Case::ALL.into_iter().filter(is_chosen).partition(|case| *case == Case::Downloads);
    for round in 0..inputs.rounds.unwrap_or(bench.level.pick(1, 1, 3)) {
        // The clock decides when a time period begins, so the downloads use a long wait for it.
        let is_wait_long = until_next_period(FAST_PERIOD, START_TIME) > DOWNLOADS_TIME;
        for cases in if is_wait_long { [&downloads, &faults] } else { [&faults, &downloads] } {
            let measured = side_by_side(cases, |case| run_case(bench, inputs, *case, round));
            for (case, measured) in cases.iter().zip(measured) {
                for (subject, values) in measured? {
                    bench.record_round((NAME, case.name()), round, [(&*subject, values)])?;
                }
            }
        }
    }
    Ok(())
}

/// Starts the subjects of a case, and measures them once.
fn run_case(bench: &Bench, inputs: Inputs<'_>, case: Case, round: usize) -> Result<Measured> {
    let say = |what: &str| eprintln!("{NAME}, {}, round {}: {what}", case.name(), round + 1);
    say("starting");
    let lab = if case == Case::After(Fault::Period) && bench.level != Level::Smoke {
        Lab::start(LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() })?
    } else {
        bench.site.lab.handle()?
    };
    let stage = Stage::start(lab, bench.level)?;
    let subjects = subjects(inputs.level, inputs.other, case);
    let start = |(name, front_end): &(String, FrontEnd<'_>)| {
        let file = format!("{NAME}-{}-{round}-{name}.log", case.name()).replace(['/', ' '], "-");
        stage.chain(*front_end, inputs.logs, &file)
    };
    let checked = |name: &str, measure: &dyn Fn() -> Result<Values>| {
        let begun = Instant::now();
        let mut values = measure()?;
        values.insert(STUCK, stage.check.stuck_during(&(begun..Instant::now())) as f64);
        say(&format!("{name}: {values:.2?}"));
        Ok(values)
    };
    let Case::After(fault) = case else {
        let mut chains = side_by_side(&subjects, |subject| Some(start(subject)));
        let turn = |index: usize| {
            let (name, chain) = (&subjects[index].0, chains[index].take());
            // It ends with its turn, and so do the bytes that are still on their way.
            let measure = |chain| checked(name, &|| downloads::measure(&stage, &chain));
            (name.clone(), chain.expect("each subject has one turn").and_then(measure))
        };
        let order = turns::order(subjects.len(), round, rand::random());
        return Ok(order.into_iter().map(turn).collect());
    };
    Ok(side_by_side(&subjects, |subject| {
        let measure = |chain| checked(&subject.0, &|| faults::measure(&stage, &chain, fault));
        (subject.0.clone(), start(subject).and_then(measure))
    }))
}

/// Returns the subjects of a case with their names.
fn subjects(level: Level, other: Option<&Path>, case: Case) -> Vec<(String, FrontEnd<'_>)> {
    let ours = FrontEnd::RustBalance(kit::binary().as_ref());
    let c_tor = FrontEnd::CTor { circuits: 1 };
    let (is_full, has_ratios) = (level == Level::Full, case == Case::Downloads);
    let has_peer = level != Level::Smoke || has_ratios;
    let subjects = [
        (OURS.to_owned(), Some(ours)),
        (format!("{OURS}{AGAIN}"), is_full.then_some(ours)),
        (C_TOR.to_owned(), has_peer.then_some(c_tor)),
        (C_TOR_AGAIN.to_owned(), level.pick(false, has_ratios, true).then_some(c_tor)),
        (EIGHT_CIRCUITS.to_owned(), has_ratios.then_some(FrontEnd::CTor { circuits: 8 })),
        (OTHER.to_owned(), other.map(FrontEnd::RustBalance)),
    ];
    subjects.into_iter().filter_map(|(name, front_end)| Some((name, front_end?))).collect()
}
