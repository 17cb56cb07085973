//! How each bounded figure is computed from a run, and whether the run holds the bounds of
//! `bench/bounds.txt`.

mod file;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result};

use self::file::Bound;
use crate::bench::{AGAIN, C_TOR, C_TORS};
use crate::sample::{Sample, paired_ratio, summary};
use crate::subject::{Kind, OTHER};
use crate::suites::{
    builds, bytes, clients, dashboards, far, flood, hydra, memory, moves, nodes, plane, rendezvous,
    rough, scale, start, steady, turbo, users, wire,
};

/// The file of bounds, from the root of the repository.
pub const FILE: &str = "bench/bounds.txt";

/// What one bound is about.
struct Rule {
    /// Its name in the file of bounds.
    name: &'static str,
    /// The suite that measures it.
    suite: &'static str,
    /// The measured value, `None` when the suite did not measure it.
    measure: fn(&[Sample]) -> Option<f64>,
}

/// A bound, and what was measured.
#[derive(Debug, PartialEq)]
pub struct Verdict {
    /// Its name.
    pub name: String,
    /// Its limit.
    pub bound: Bound,
    /// The better figure that is the aim, where the bound only guards against regression.
    pub goal: Option<f64>,
    /// What was measured; no number when every round was void.
    pub measured: f64,
    /// By how much that differs between the two equal peers of the run; 0 where it has no peer.
    pub noise: f64,
    /// Whether it compares with another binary, and the run had none: it neither holds nor fails.
    pub lacks_other: bool,
}

impl Verdict {
    /// Whether the bound holds, or is missed by no more than the run's noise.
    pub fn holds(&self) -> bool {
        // A value that is no number holds no bound.
        self.bound.miss(self.measured) <= self.noise
    }
}

/// RustBalance with two instances and two stacks.
pub fn two_stacks() -> Kind {
    Kind::RustBalance { instances: 2, stacks: 2, vanguards: "lite", io: "auto" }
}

/// Ratio of RustBalance to both C tors.
fn to_c_tor(samples: &[Sample], suite: &str, case: &str, kind: &Kind, figure: &str) -> Option<f64> {
    paired_ratio(samples, (suite, case), (&kind.name(), &C_TORS), figure)
}

/// Ratio of the medians of our listener and of the best HAProxy.
fn to_haproxy(samples: &[Sample], case: &str, figure: &str) -> Option<f64> {
    let of = |subjects: &[&str]| summary(samples, plane::NAME, case, subjects, figure);
    let theirs = plane::HAPROXIES.iter().filter_map(|names| of(names)).map(|one| one.median);
    Some(of(&[plane::OURS])?.median / theirs.reduce(f64::min)?)
}

/// What stands between a listener and a backend.
fn rules_of_plane() -> [Rule; 5] {
    let suite = plane::NAME;
    [
        Rule {
            name: "plane.bytes",
            suite,
            measure: |samples| to_haproxy(samples, plane::BULK, "cpu_ms_per_gigabyte"),
        },
        Rule {
            name: "plane.connections",
            suite,
            measure: |samples| to_haproxy(samples, plane::CONNECTIONS, "cpu_us_per_connection"),
        },
        Rule {
            name: "plane.p999",
            suite,
            measure: |samples| to_haproxy(samples, plane::OPEN_LOOP, "ms_p999"),
        },
        Rule {
            name: "plane.killed",
            suite,
            measure: |samples| {
                let (case, figure) = (plane::KILLED, "new_connections_lost");
                Some(summary(samples, plane::NAME, case, &[plane::OURS], figure)?.median)
            },
        },
        Rule {
            name: "plane.idle",
            suite,
            measure: |samples| {
                let figure = "memory_kb_per_pair";
                let ours = summary(samples, plane::NAME, plane::IDLE, &[plane::OURS], figure)?;
                Some(ours.median)
            },
        },
    ]
}

/// The bounds beside the binary of `--other`.
fn rules_of_other() -> [Rule; 7] {
    fn ratio(samples: &[Sample], suite: &str, case: &str, figure: &str) -> Option<f64> {
        builds::ratio(samples, (suite, case), figure)
    }
    fn byte(samples: &[Sample], case: &str) -> Option<f64> {
        ratio(samples, builds::NAME, case, wire::BYTE)
    }
    fn memory(samples: &[Sample], case: &str) -> Option<f64> {
        ratio(samples, users::NAME, case, users::MEMORY)
    }
    let rule = |name, suite, measure| Rule { name, suite, measure };
    [
        rule("builds.down", builds::NAME, |all| byte(all, builds::DOWN)),
        rule("builds.up", builds::NAME, |all| byte(all, builds::UP)),
        rule("builds.slow", builds::NAME, |all| byte(all, builds::SLOW)),
        rule("builds.tor1", builds::NAME, |all| byte(all, builds::TOR1[0])),
        rule("builds.client", builds::NAME, |all| {
            ratio(all, builds::NAME, builds::SATURATED, wire::CLIENT)
        }),
        rule("users.default", users::NAME, |all| memory(all, users::DEFAULT)),
        rule("users.single-onion", users::NAME, |all| memory(all, users::SINGLE_ONION)),
    ]
}

/// RustBalance's default beside C tor's.
fn rules_of_default() -> [Rule; 2] {
    [
        Rule {
            name: "bytes.default",
            suite: bytes::NAME,
            measure: |samples| {
                let case = bytes::case_name(true, 4);
                to_c_tor(samples, bytes::NAME, &case, &Kind::DEFAULT, "cpu_ns_per_byte")
            },
        },
        Rule {
            name: "rendezvous.default",
            suite: rendezvous::NAME,
            measure: |samples| {
                let case = rendezvous::SATURATED;
                to_c_tor(samples, rendezvous::NAME, case, &Kind::DEFAULT, "cpu_ms_per_client")
            },
        },
    ]
}

/// How long clients may find the old introduction points, in the worst round.
fn rules_of_moves() -> [Rule; 4] {
    fn worst(samples: &[Sample], case: &str, kind: &Kind) -> Option<f64> {
        Some(summary(samples, moves::NAME, case, &[&kind.name()], moves::SECONDS)?.most)
    }
    fn after(samples: &[Sample], death: moves::Death) -> Option<f64> {
        worst(samples, death.case, &Kind::Nodes(death.nodes))
    }
    let suite = moves::NAME;
    [
        Rule {
            name: "moves.swap",
            suite,
            measure: |samples| worst(samples, moves::SWAP, &Kind::Standby),
        },
        Rule {
            name: "moves.publisher",
            suite,
            measure: |samples| after(samples, moves::PUBLISHER),
        },
        Rule { name: "moves.both", suite, measure: |samples| after(samples, moves::BOTH) },
        Rule { name: "moves.of-two", suite, measure: |samples| after(samples, moves::OF_TWO) },
    ]
}

/// Single onion mode.
fn rules_of_wire() -> [Rule; 4] {
    fn median(samples: &[Sample], case: &str, figure: &str) -> Option<f64> {
        Some(summary(samples, wire::NAME, case, &wire::INSTANCES[1..], figure)?.median)
    }
    let suite = wire::NAME;
    [
        Rule {
            name: "wire.lab",
            suite,
            measure: |all| to_c_tor(all, wire::NAME, wire::LAB, &Kind::SingleOnion, wire::BYTE),
        },
        Rule { name: "wire.floor", suite, measure: |all| median(all, wire::RATE, "times_floor") },
        Rule { name: "wire.users", suite, measure: |all| median(all, wire::USERS, "memory_mb") },
        Rule {
            name: "wire.idle-link",
            suite,
            measure: |all| median(all, wire::LINKS, "memory_kb_per_link"),
        },
    ]
}

/// What is bounded, from the medians of the first subject and of the others together.
type Compare = fn(f64, f64) -> f64;

/// What one subject may cost beside others, which are equal.
struct Beside {
    /// Its name in the file of bounds.
    name: &'static str,
    /// The suite that measures it, and its subjects: the one that is meant first.
    of: (&'static str, &'static [&'static str]),
    /// The case, and the figure.
    what: (&'static str, &'static str),
    /// How both are compared.
    compare: Compare,
}

impl Beside {
    /// What is bounded, `None` when the suite did not measure it.
    fn measure(&self, samples: &[Sample]) -> Option<f64> {
        let ((suite, subjects), (case, figure)) = (self.of, self.what);
        let median = |subjects| Some(summary(samples, suite, case, subjects, figure)?.median);
        let (first, others) = subjects.split_at_checked(1)?;
        Some((self.compare)(median(first)?, median(others)?))
    }
}

/// What dashboards may take from clients, what it may cost to be a node of a cluster, what to
/// look for floods, and what to have many instances or circuits.
fn rules_beside() -> [Beside; 13] {
    let dashboards: (_, &[_]) = (dashboards::NAME, &dashboards::SUBJECTS);
    let nodes: (_, &[_]) = (nodes::NAME, &nodes::SUBJECTS);
    let hydra: (_, &[_]) = (hydra::NAME, &hydra::SUBJECTS);
    let instances: (_, &[_]) = (wire::NAME, &wire::INSTANCES);
    let open: (_, &[_]) = (wire::NAME, &wire::OPEN);
    let (byte, client) = ("data_core_ns_per_byte", "data_core_ms_per_client");
    let (cpu, memory) = ("cpu_percent_per_process", "memory_mb_per_process");
    let ratio: Compare = |first, others| first / others;
    let more: Compare = |first, others| first - others;
    [
        ("dashboards.bytes", dashboards, (dashboards::BYTES, byte), ratio),
        ("dashboards.clients", dashboards, (dashboards::CLIENTS, client), ratio),
        ("dashboards.memory", dashboards, (dashboards::BYTES, "memory_mb"), more),
        ("nodes.rest", nodes, (nodes::REST, cpu), more),
        ("nodes.memory", nodes, (nodes::REST, memory), more),
        ("nodes.bytes", nodes, (nodes::BYTES, byte), ratio),
        ("nodes.clients", nodes, (nodes::CLIENTS, client), ratio),
        ("hydra.rest", hydra, (nodes::REST, cpu), more),
        ("hydra.bytes", hydra, (nodes::BYTES, byte), ratio),
        ("hydra.clients", hydra, (nodes::CLIENTS, client), ratio),
        ("wire.instances", instances, (wire::RATE, wire::BYTE), ratio),
        ("wire.open-clients", open, (wire::OPEN_CLIENTS, wire::CLIENT), ratio),
        ("wire.open-bytes", open, (wire::OPEN_BYTES, wire::BYTE), ratio),
    ]
    .map(|(name, of, what, compare)| Beside { name, of, what, compare })
}

/// Each bound's name and suite, and what was measured of it, if something was.
fn measured(samples: &[Sample]) -> Vec<(&'static str, &'static str, Option<f64>)> {
    let rules = rules_of_default().into_iter().chain(rules_of_circuits()).chain(rules_of_tor());
    let rules = rules.chain(rules_of_other());
    let rules = rules.chain(rules_of_plane()).chain(rules_of_moves()).chain(rules_of_wire());
    let rules = rules.map(|rule| (rule.name, rule.suite, (rule.measure)(samples)));
    let beside = rules_beside().into_iter();
    let beside = beside.map(|rule| (rule.name, rule.of.0, rule.measure(samples)));
    let steady = steady::figures::bounded(samples).map(|(name, value)| (name, steady::NAME, value));
    let flood = flood::far::bounded(samples).into_iter().chain([flood::small::bounded(samples)]);
    let flood = flood.map(|(name, value)| (name, flood::NAME, value));
    let rough = rough::figures::bounded(samples).map(|(name, value)| (name, rough::NAME, value));
    let far = far::figures::bounded(samples).map(|(name, value)| (name, far::NAME, value));
    let scale = scale::figures::bounded(samples).map(|(name, value)| (name, scale::NAME, value));
    let turbo = turbo::figures::bounded(samples).map(|(name, value)| (name, turbo::NAME, value));
    let of_suites =
        steady.into_iter().chain(rough).chain(flood).chain(far).chain(scale).chain(turbo);
    rules.chain(beside).chain(of_suites).collect()
}

/// The A/A difference of each figure of [`measured`]: the figure with only the first of two equal
/// peers, less that with only the second.
fn noise(samples: &[Sample]) -> Vec<f64> {
    let second = |one: &Sample| one.subject.strip_suffix(AGAIN).map(str::to_owned);
    let doubled: BTreeSet<_> =
        samples.iter().filter_map(|one| Some((one.suite, second(one)?))).collect();
    let is_first = |one: &Sample| doubled.contains(&(one.suite, one.subject.clone()));
    let without = |left_out: &dyn Fn(&Sample) -> bool| {
        measured(&samples.iter().filter(|one| !left_out(one)).cloned().collect::<Vec<_>>())
    };
    let both = without(&|one| second(one).is_some()).into_iter().zip(without(&is_first));
    both.map(|((.., one), (.., other))| one.zip(other).map_or(0.0, |(a, b)| (a - b).abs()))
        .collect()
}

/// CPU for a byte with one stack, and the memory of a client's circuit.
fn rules_of_circuits() -> [Rule; 6] {
    fn byte(samples: &[Sample], down: bool, streams: usize) -> Option<f64> {
        let case = bytes::case_name(down, streams);
        to_c_tor(samples, bytes::NAME, &case, &Kind::rustbalance(2), "cpu_ns_per_byte")
    }
    fn circuit(samples: &[Sample], figure: &str) -> Option<f64> {
        let (case, subject) =
            (samples.iter().find(|one| one.suite == clients::NAME)?, Kind::rustbalance(1));
        Some(summary(samples, clients::NAME, &case.case, &[&subject.name()], figure)?.median)
    }
    let suite = bytes::NAME;
    [
        Rule { name: "bytes.shared", suite, measure: |samples| byte(samples, true, 4) },
        Rule { name: "bytes.many", suite, measure: |samples| byte(samples, true, 16) },
        Rule { name: "bytes.one", suite, measure: |samples| byte(samples, true, 1) },
        Rule { name: "bytes.up", suite, measure: |samples| byte(samples, false, 4) },
        Rule {
            name: "clients.memory",
            suite: clients::NAME,
            measure: |samples| circuit(samples, "memory_kb_per_circuit"),
        },
        Rule {
            name: "clients.memory-open",
            suite: clients::NAME,
            measure: |samples| circuit(samples, "memory_kb_per_open_circuit"),
        },
    ]
}

fn of_added_services(samples: &[Sample], figure: &str) -> Option<f64> {
    Some(summary(samples, memory::NAME, memory::ADDED, &["RustBalance"], figure)?.median)
}

/// The others beside C tor.
fn rules_of_tor() -> Vec<Rule> {
    vec![
        Rule {
            name: "bytes.per-instance",
            suite: bytes::NAME,
            measure: |samples| {
                let case = bytes::case_name(true, 4);
                to_c_tor(samples, bytes::NAME, &case, &two_stacks(), "cpu_ns_per_byte")
            },
        },
        Rule {
            name: "bytes.system-calls",
            suite: bytes::NAME,
            measure: |samples| {
                let (case, kind) = (bytes::calls_case_name(16), Kind::rustbalance(2));
                to_c_tor(samples, bytes::NAME, &case, &kind, "syscalls_per_megabyte")
            },
        },
        Rule {
            name: "rendezvous.shared",
            suite: rendezvous::NAME,
            measure: |samples| {
                let (suite, case) = (rendezvous::NAME, rendezvous::SATURATED);
                to_c_tor(samples, suite, case, &Kind::rustbalance(2), "cpu_ms_per_client")
            },
        },
        Rule {
            name: "rendezvous.per-instance",
            suite: rendezvous::NAME,
            measure: |samples| {
                let (suite, case) = (rendezvous::NAME, rendezvous::SATURATED);
                to_c_tor(samples, suite, case, &two_stacks(), "cpu_ms_per_client")
            },
        },
        Rule {
            name: "memory.two-to-one",
            suite: memory::NAME,
            measure: |samples| {
                let of = |case: &str, subject: &str| {
                    let figure = "memory_mb_after_work";
                    summary(samples, memory::NAME, case, &[subject], figure)
                };
                let two = of(&memory::case_name(2), "RustBalance")?;
                let one = of(&memory::case_name(1), C_TOR)?;
                Some(two.median / one.median)
            },
        },
        Rule {
            name: "memory.added",
            suite: memory::NAME,
            measure: |samples| of_added_services(samples, memory::ADDED_MEMORY),
        },
        Rule {
            name: "memory.added-cpu",
            suite: memory::NAME,
            measure: |samples| of_added_services(samples, memory::ADDED_CPU),
        },
        Rule {
            name: "start.ready",
            suite: start::NAME,
            measure: |samples| {
                let name = Kind::rustbalance(2).name();
                let (suite, case) = (start::NAME, start::START);
                Some(summary(samples, suite, case, &[&name], "seconds_to_ready")?.median)
            },
        },
    ]
}

/// Compare a run with the bounds of the suites that it ran.
///
/// # Errors
/// When the file of bounds cannot be read, or lacks a bound.
pub fn check(samples: &[Sample], suites: &[&str], path: &Path) -> Result<Vec<Verdict>> {
    let bounds = file::read(path)?;
    let has_other = samples.iter().any(|sample| sample.subject.contains(OTHER));
    let mut verdicts = Vec::new();
    let all = measured(samples).into_iter().zip(noise(samples));
    for ((name, suite, measured), noise) in all {
        // A run of these two suites may have only some of their cases.
        let is_left_out = match suite {
            steady::NAME => measured.is_none(),
            scale::NAME => scale::figures::is_left_out(samples, name),
            _ => false,
        };
        if !suites.contains(&suite) || is_left_out {
            continue;
        }
        let (bound, goal) = *bounds
            .get(name)
            .with_context(|| format!("{} has no bound `{name}`", path.display()))?;
        // What could not be measured, since every round was void, does not hold.
        let measured = measured.unwrap_or(f64::NAN);
        let needs_other =
            name.contains(".other") || rules_of_other().iter().any(|rule| rule.name == name);
        let lacks_other = needs_other && !has_other;
        verdicts.push(Verdict { name: name.to_owned(), bound, goal, measured, noise, lacks_other });
    }
    Ok(verdicts)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{Bound, C_TORS, FILE, Kind, Sample, Verdict, builds, check, far, scale, wire};

    #[test]
    fn a_bound_is_missed_only_by_more_than_the_difference_of_equal_peers() {
        let holds = |ours: f64, peers: [f64; 2]| {
            let sample = |(subject, ms): (&str, f64)| Sample {
                suite: far::NAME,
                case: far::VISITS.to_owned(),
                subject: subject.to_owned(),
                round: 0,
                values: [(far::FIRST_PAGE, ms)].into(),
                void: None,
            };
            let name = Kind::rustbalance(2).name();
            let samples =
                [(&*name, ours), (C_TORS[0], peers[0]), (C_TORS[1], peers[1])].map(sample);
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(FILE);
            check(&samples, &[far::NAME], &file).expect("the file is right")[0].holds()
        };
        assert!(holds(100.0, [100.0, 100.0]) && !holds(105.0, [100.0, 100.0]));
        assert!(holds(105.0, [95.0, 105.0]) && !holds(115.0, [95.0, 105.0]));
    }

    #[test]
    fn a_bound_beside_another_binary_is_left_out_only_in_a_run_without_one() {
        let verdicts = |costs: &[f64]| {
            let sample = |(subject, ns): (&str, &f64)| Sample {
                suite: builds::NAME,
                case: builds::DOWN.to_owned(),
                subject: subject.to_owned(),
                round: 0,
                values: [(wire::BYTE, *ns)].into(),
                void: None,
            };
            let samples: Vec<_> = builds::SUBJECTS.into_iter().zip(costs).map(sample).collect();
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(FILE);
            check(&samples, &[builds::NAME], &file).expect("the file is right")
        };
        assert!(verdicts(&[2.0])[0].lacks_other);
        let [down, up, ..] = &verdicts(&[2.0, 2.0, 8.0])[..] else { panic!("too few bounds") };
        assert_eq!((down.measured, down.noise, down.lacks_other), (0.4, 0.75, false));
        assert!(!up.lacks_other && !up.holds());
    }

    #[test]
    fn a_void_case_of_scale_fails_its_bound_and_a_case_that_did_not_run_has_none() {
        let void = Sample {
            suite: scale::NAME,
            case: "default, slow circuits".to_owned(),
            subject: "1 instance".to_owned(),
            round: 0,
            values: [].into(),
            void: Some("a download failed".to_owned()),
        };
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(FILE);
        let verdicts = check(&[void], &[scale::NAME], &file).expect("the file is right");
        let holds = |name| verdicts.iter().find(|verdict| verdict.name == name).map(Verdict::holds);
        assert_eq!(["scale.slow", "scale.stacks"].map(holds), [Some(false), None]);
    }

    #[test]
    fn no_number_holds_no_bound() {
        let holds = |bound, measured| {
            let (name, goal) = (String::new(), None);
            Verdict { name, bound, goal, measured, noise: 0.0, lacks_other: false }.holds()
        };
        let figures = [0.99, 1.0, 1.01, f64::NAN];
        assert_eq!(
            figures.map(|figure| holds(Bound::AtMost(1.0), figure)),
            [true, true, false, false]
        );
        assert_eq!(
            figures.map(|figure| holds(Bound::AtLeast(1.0), figure)),
            [false, true, true, false]
        );
    }
}
