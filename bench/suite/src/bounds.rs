//! Whether a run holds the bounds of `bench/bounds.txt`. Each suite computes its bounded figures,
//! and a bound's name begins with that of its suite.

mod file;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};

pub(crate) use self::file::read;
use self::file::{Bound, Bounds};
use crate::bench::AGAIN;
use crate::sample::{STUCK, Sample, Summary};
use crate::subject::OTHER;
use crate::suites::{
    bytes, crowd, far, flood, memory, moves, onion_backend, plane, rendezvous, rough, scale,
    steady, turbo, users, wire,
};

/// The file of bounds, from the root of the repository.
pub(crate) const FILE: &str = "bench/bounds.txt";

/// The beginnings of the bounds that count lost clients or single events. No noise excuses them.
const WITHOUT_NOISE: [&str; 8] = [
    "flood.paying",
    "plane.killed",
    "steady.",
    "rough.",
    "crowd.small-pages",
    "crowd.one-guard",
    "crowd.with-room",
    "onion-backend.after-",
];

/// A bound, and what was measured.
#[derive(Debug, PartialEq)]
pub(crate) struct Verdict {
    pub name: &'static str,
    pub bound: Bound,
    /// The better figure that is the aim, where the bound only guards against regression.
    pub goal: Option<f64>,
    /// What was measured; no number when every round was void.
    pub measured: f64,
    /// By how much equal measurements of that figure differ in the run.
    pub noise: f64,
    /// What follows from these.
    pub finding: BoundFinding,
}

/// What a run shows about a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BoundFinding {
    /// The figure is within the bound by at least the noise.
    Holds,
    /// The noise could decide, or stuck client processes have left no figure.
    Inconclusive,
    /// The figure is beyond the bound by more than the noise, or could not be measured.
    Missed,
    /// The bound compares with another binary, and the run had none.
    NeedsOther,
}

impl BoundFinding {
    fn of(bound: Bound, measured: f64, noise: f64) -> BoundFinding {
        match bound.miss(measured) {
            miss if miss <= -noise => BoundFinding::Holds,
            miss if miss <= noise => BoundFinding::Inconclusive,
            _ => BoundFinding::Missed,
        }
    }

    /// Returns its words in a report.
    pub(crate) fn text(self) -> &'static str {
        match self {
            BoundFinding::Holds => "holds",
            BoundFinding::Inconclusive => "inconclusive",
            BoundFinding::Missed => "**missed**",
            BoundFinding::NeedsOther => "needs `--other`",
        }
    }
}

/// Compare a run with the bounds of the `suites` that it ran.
///
/// # Errors
/// When a bound is lacking.
pub(crate) fn check(samples: &[Sample], suites: &[&str], bounds: &Bounds) -> Result<Vec<Verdict>> {
    let has_other = samples.iter().any(|sample| sample.subject.contains(OTHER));
    let noises = noises(samples);
    let unvoided = measured(&Vec::from_iter(samples.iter().cloned().map(as_if_not_stuck)));
    let mut verdicts = Vec::new();
    for ((name, figure), (_, unvoided)) in measured(samples).into_iter().zip(unvoided) {
        let suite = suite_of(name);
        let has_samples = samples.iter().any(|sample| sample.suite == suite);
        // A run of these suites may have only some of their cases.
        let is_left_out = match suite {
            steady::NAME => has_samples && unvoided.is_none(),
            scale::NAME => scale::figures::is_left_out(samples),
            turbo::NAME => has_samples && turbo::figures::is_left_out(name, samples),
            crowd::NAME => has_samples && crowd::figures::is_left_out(name, samples),
            onion_backend::NAME => {
                has_samples && onion_backend::figures::is_left_out(name, samples)
            }
            _ => false,
        };
        if !suites.contains(&suite) || is_left_out {
            continue;
        }
        let (bound, goal) = *bounds.get(name).with_context(|| format!("{FILE} lacks `{name}`"))?;
        let noise = noises.get(name).copied().unwrap_or_default();
        // A void load does not excuse a miss in another one.
        let figure = figure.or_else(|| {
            crowd::figures::worst_valid(name, samples).filter(|worst| bound.miss(*worst) > 0.0)
        });
        let finding = match figure {
            Some(figure) => BoundFinding::of(bound, figure, noise),
            None if name == turbo::figures::BESIDE_OTHER && !has_other => BoundFinding::NeedsOther,
            None if unvoided.is_some() => BoundFinding::Inconclusive,
            None => BoundFinding::Missed,
        };
        let measured = figure.unwrap_or(f64::NAN);
        verdicts.push(Verdict { name, bound, goal, measured, noise, finding });
    }
    Ok(verdicts)
}

/// Lets a sample count although a client process was stuck. That shows which figures are missing
/// for this reason alone.
fn as_if_not_stuck(mut sample: Sample) -> Sample {
    if sample.had_stuck_clients() {
        sample.values.remove(STUCK);
        sample.void = None;
    }
    sample
}

fn suite_of(bound: &str) -> &str {
    bound.split('.').next().unwrap_or_default()
}

/// Returns each bound's name, and its figure if that was measured.
fn measured(samples: &[Sample]) -> Vec<(&'static str, Option<f64>)> {
    [
        &bytes::bounded(samples)[..],
        &rendezvous::bounded(samples),
        &wire::bounded(samples),
        &memory::bounded(samples),
        &users::bounded(samples),
        &far::figures::bounded(samples),
        &scale::figures::bounded(samples),
        &flood::bounded(samples),
        &plane::bounded(samples),
        &moves::bounded(samples),
        &turbo::figures::bounded(samples),
        &steady::figures::bounded(samples),
        &rough::figures::bounded(samples),
        &crowd::figures::bounded(samples),
        &onion_backend::figures::bounded(samples),
    ]
    .concat()
}

/// Returns the noise of each figure that has one: the larger of two estimates. One is the A/A
/// difference, between the figure with the first of each two equal subjects and that with the
/// second. The other is half the range of the figure in single rounds.
fn noises(samples: &[Sample]) -> BTreeMap<&'static str, f64> {
    let among = |counts: &dyn Fn(&Sample) -> bool| {
        measured(&Vec::from_iter(samples.iter().filter(|sample| counts(sample)).cloned()))
    };
    let doubled = samples.iter().filter_map(|sample| {
        Some((sample.suite, &*sample.case, sample.subject.strip_suffix(AGAIN)?))
    });
    let doubled = BTreeSet::from_iter(doubled);
    let halves = [
        among(&|sample| !sample.subject.ends_with(AGAIN)),
        among(&|sample| !doubled.contains(&(sample.suite, &sample.case, &sample.subject))),
    ];
    // The rounds of `turbo` are different networks on purpose, and no repetitions.
    let of_round = |round| among(&|sample| sample.round == round && sample.suite != turbo::NAME);
    let rounds = BTreeSet::from_iter(samples.iter().map(|sample| sample.round));
    let rounds = Vec::from_iter(rounds.into_iter().map(of_round));
    let range = |parts: &[Vec<(&str, Option<f64>)>], at: usize| {
        let figures = parts.iter().filter_map(|part| part[at].1);
        Summary::of(figures).map_or(0.0, |figures| figures.most - figures.least)
    };
    let names = halves[0].iter().map(|(name, _)| *name).enumerate();
    let noisy =
        names.filter(|(_, name)| !WITHOUT_NOISE.iter().any(|start| name.starts_with(start)));
    noisy.map(|(at, name)| (name, range(&halves, at).max(range(&rounds, at) / 2.0))).collect()
}

#[cfg(test)]
mod tests {
    use super::BoundFinding::{self, Holds, Inconclusive, Missed, NeedsOther};
    use super::{Bound, Sample, check, far, measured, plane, rough, scale, steady, suite_of};
    use crate::bench::C_TORS;
    use crate::sample::STUCK;
    use crate::subject::Kind;

    fn sample(
        case: (&'static str, &str),
        subject: &str,
        round: usize,
        values: &[(&'static str, f64)],
    ) -> Sample {
        let void = values.iter().any(|(name, _)| *name == STUCK).then(String::new);
        Sample { void, ..Sample::new(case, subject, round, values.iter().copied()) }
    }

    /// Returns the finding on a bound, if each bound is 1.1.
    fn finding(name: &str, samples: &[Sample]) -> Option<BoundFinding> {
        let bound = |(name, _): (&str, _)| (name.to_owned(), (Bound::AtMost(1.1), None));
        let bounds = measured(&[]).into_iter().map(bound).collect();
        let verdicts = check(samples, &[suite_of(name)], &bounds).expect("no bound is lacking");
        Some(verdicts.iter().find(|verdict| verdict.name == name)?.finding)
    }

    /// Returns the finding on rounds with these times of RustBalance and of both C tors.
    fn first_pages(rounds: &[[f64; 3]]) -> BoundFinding {
        let mut samples = Vec::new();
        for (round, times) in rounds.iter().enumerate() {
            for (subject, ms) in [&Kind::DEFAULT.name(), C_TORS[0], C_TORS[1]].iter().zip(times) {
                let values = [(far::FIRST_PAGE, *ms)];
                samples.push(sample((far::NAME, far::AT_REST), subject, round, &values));
            }
        }
        finding("far.first-at-rest", &samples).expect("the suite has run")
    }

    #[test]
    fn a_bound_that_the_difference_of_equal_peers_could_decide_is_inconclusive() {
        let beside = |[first, second]: [f64; 2]| {
            [60.0, 105.0, 130.0, 200.0].map(|ours| first_pages(&[[ours, first, second]]))
        };
        assert_eq!(beside([100.0, 100.0]), [Holds, Holds, Missed, Missed]);
        assert_eq!(beside([90.0, 110.0]), [Holds, Inconclusive, Inconclusive, Missed]);
    }

    #[test]
    fn rounds_that_differ_are_noise_but_not_for_lost_clients() {
        let of = |ours: [f64; 3]| first_pages(&ours.map(|ours| [ours, 100.0, 100.0]));
        assert_eq!([of([98.0, 100.0, 102.0]), of([80.0, 100.0, 120.0])], [Holds, Inconclusive]);
        let lost = [(0, 0.0), (1, 2.0), (2, 9.0)].map(|(round, lost)| {
            let values = [("new_connections_lost", lost)];
            sample((plane::NAME, plane::KILLED), plane::OURS, round, &values)
        });
        assert_eq!(finding("plane.killed", &lost), Some(Missed));
    }

    #[test]
    fn a_suite_that_has_measured_nothing_misses_its_bounds() {
        for (name, _) in measured(&[]) {
            let expected = if name == "turbo.other" { NeedsOther } else { Missed };
            assert_eq!(finding(name, &[]), Some(expected), "{name}");
        }
        let other_instances = sample((scale::NAME, "default, downloads"), "1 instance", 0, &[]);
        assert_eq!(finding("scale.clients", &[other_instances]), None);
    }

    #[test]
    fn a_stuck_client_process_excuses_lost_visitors_and_no_wrong_byte() {
        use steady::figures::{LATE, LOST, SERVED, WRONG};
        let period = |values| sample((steady::NAME, "one-node: reload"), "RustBalance", 0, values);
        let periods = [
            period(&[(SERVED, 53.0), (LATE, 0.0), (LOST, 27.0), (WRONG, 2.0), (STUCK, 1.0)]),
            period(&[(SERVED, 80.0), (LATE, 0.0), (LOST, 0.0), (WRONG, 0.0)]),
        ];
        assert_eq!(finding("steady.lost", &periods), Some(Holds));
        assert_eq!(finding("steady.lost", &periods[..1]), Some(Inconclusive));
        assert_eq!(finding("steady.wrong", &periods), Some(Missed));
        assert_eq!(finding("steady.crash", &periods), None);
        // The peer's stuck process is no gain for RustBalance.
        let case = (rough::NAME, rough::figures::SLICE);
        let slices = [
            sample(case, "RustBalance", 0, &[(LOST, 9.0)]),
            sample(case, "RustBalance", 1, &[(LOST, 0.0)]),
            sample(case, C_TORS[0], 0, &[(LOST, 1.0)]),
            sample(case, C_TORS[0], 1, &[(LOST, 27.0), (STUCK, 1.0)]),
        ];
        assert_eq!(finding("rough.lost", &slices), Some(Missed));
    }

    #[test]
    fn no_number_holds_no_bound() {
        let of =
            |bound| [0.99, 1.0, 1.01, f64::NAN].map(|figure| BoundFinding::of(bound, figure, 0.0));
        assert_eq!(of(Bound::AtMost(1.0)), [Holds, Holds, Missed, Missed]);
        assert_eq!(of(Bound::AtLeast(1.0)), [Missed, Holds, Holds, Missed]);
    }
}
