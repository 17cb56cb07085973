//! `moves`: how long it takes until clients find other introduction points: those of a standby in
//! the place of another instance's, and those of the nodes that are left when others are killed.

use std::time::Instant;

use anyhow::{Context as _, Result};
use kit::{Process, Signal, Value, wait_until};

use crate::bench::{Bench, Level};
use crate::sample::{Sample, Values, summary};
use crate::site::Site;
use crate::subject::Kind;
use crate::{ours, processes};

/// The suite's name.
pub(crate) const NAME: &str = "moves";
/// From `hydra swap` until every HSDir has taken the new descriptor.
pub(crate) const SWAP: &str = "a swap at an order";
/// How long it takes.
pub(crate) const SECONDS: &str = "seconds";

/// Nodes of a cluster that are killed: seconds until an HSDir has taken another node's descriptor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Death {
    pub case: &'static str,
    pub nodes: usize,
    /// Whether the one that leads is killed as well as the one that publishes.
    with_leader: bool,
}

/// The publisher, of three nodes.
pub(crate) const PUBLISHER: Death =
    Death { case: "the publisher is killed", nodes: 3, with_leader: false };
/// The publisher and the leader, of five.
pub(crate) const BOTH: Death =
    Death { case: "the publisher and the leader are killed at once", nodes: 5, with_leader: true };
/// The publisher, of two: the other one has no majority.
pub(crate) const OF_TWO: Death =
    Death { case: "one of two nodes is left", nodes: 2, with_leader: false };

/// Those that are measured at a level.
fn deaths(level: Level) -> &'static [Death] {
    level.pick(&[PUBLISHER], &[PUBLISHER, BOTH, OF_TWO], &[PUBLISHER, BOTH, OF_TWO])
}

/// Steps that it takes.
pub(crate) fn steps(level: Level, rounds: usize) -> usize {
    (1 + deaths(level).len()) * rounds
}

pub(crate) fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    let subjects = bench.start(&[Kind::Standby], None)?;
    bench.interleave((NAME, SWAP), rounds, &subjects, |_, subject| swap(&subject.processes[0]))?;
    drop(subjects);
    for death in deaths(bench.level) {
        for round in 0..rounds {
            let subjects = bench.start(&[Kind::Nodes(death.nodes)], None)?;
            let measured = kill_nodes(&bench.site, &subjects[0].processes, *death);
            bench.record_round((NAME, death.case), round, [(&*subjects[0].name, measured)])?;
            bench.step(&format!("{NAME}, {}, round {} of {rounds}", death.case, round + 1));
        }
    }
    Ok(())
}

/// Returns each bound's name and value: the seconds of the worst round.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 4] {
    let worst =
        |case, kind: Kind| Some(summary(samples, (NAME, case), &[&kind.name()], SECONDS)?.most);
    let after = |death: Death| worst(death.case, Kind::Nodes(death.nodes));
    [
        ("moves.swap", worst(SWAP, Kind::Standby)),
        ("moves.publisher", after(PUBLISHER)),
        ("moves.both", after(BOTH)),
        ("moves.of-two", after(OF_TWO)),
    ]
}

/// Returns a process's descriptors, once each has HSDirs and all of those have taken it.
fn everywhere(process: &Process) -> Option<Vec<Value>> {
    let is_taken = |one: &Value| {
        one["hsdirs_ok"].as_u64() > Some(0) && one["hsdirs_ok"] == one["hsdirs_total"]
    };
    descriptors(process).filter(|all| !all.is_empty() && all.iter().all(is_taken))
}

fn descriptors(process: &Process) -> Option<Vec<Value>> {
    ours::status(process).ok()?["services"][0]["descriptors"].as_array().cloned()
}

/// Returns how often an HSDir has taken one of a node's descriptors.
fn taken(node: &Process) -> Option<u64> {
    ours::status(node).ok()?["services"][0]["uploads"]["taken_total"].as_u64()
}

/// Has a standby take the place of an instance.
fn swap(process: &Process) -> Result<Values> {
    // After the first two there is one a minute.
    let (before, begun) = wait_until("a standby may take its place", 90, || {
        let before = descriptors(process)?;
        let order = format!("hydra swap {}", ours::named_instance(process)?);
        let begun = Instant::now();
        process.place.run(order).result().is_ok().then_some((before, begun))
    })?;
    let is_new = |one: &Value| {
        let mut same = before.iter().filter(|old| old["period"] == one["period"]);
        same.all(|old| old["revision"].as_u64() < one["revision"].as_u64())
    };
    wait_until("every HSDir has the new descriptor", 30, || {
        everywhere(process).filter(|all| all.iter().all(is_new))
    })?;
    Ok(Values::from([(SECONDS, begun.elapsed().as_secs_f64())]))
}

/// Returns the nodes that are to die, once the points of all nodes are published.
fn victims(nodes: &[Process], death: Death) -> Option<Vec<usize>> {
    let cluster = nodes[0].cluster();
    let serving =
        cluster["members"].as_array()?.iter().filter(|one| one["state"] == "serving").count();
    let publisher = nodes
        .iter()
        .position(|node| node.cluster()["node"] == cluster["publisher"])
        .filter(|_| serving >= nodes.len())?;
    // A node has three, and of several points at one relay only one is published.
    let has_all = |one: &Value| one["intro_points"].as_u64() > Some(3);
    everywhere(&nodes[publisher]).filter(|all| all.iter().all(has_all))?;
    let leader = nodes.iter().position(|node| node.cluster()["role"] == "leader");
    let leader = leader.filter(|leader| *leader != publisher);
    Some(if death.with_leader { vec![publisher, leader?] } else { vec![publisher] })
}

/// Kills nodes, and measures the time until an HSDir has taken another node's descriptor.
fn kill_nodes(site: &Site, nodes: &[Process], death: Death) -> Result<Values> {
    let killed = wait_until("the points of all nodes are published", 90, || victims(nodes, death))?;
    // Relays that send each other nothing learn late that a point is gone, and the one that is left
    // of two nodes asks them.
    let _stirring = site.clients[0].stirring(site.lab.relays())?;
    let others = (0..nodes.len()).filter(|at| !killed.contains(at)).map(|at| &nodes[at]);
    let before: Option<Vec<u64>> = others.clone().map(taken).collect();
    let before = before.context("a node does not answer")?;
    killed.iter().try_for_each(|at| processes::signal(nodes[*at].pid(), Signal::SIGKILL))?;
    let begun = Instant::now();
    // None that publishes is a result, and no bound holds with it.
    let _ = wait_until("another node publishes", 60, || {
        others.clone().zip(&before).find(|(node, before)| taken(node) > Some(**before))
    });
    Ok(Values::from([(SECONDS, begun.elapsed().as_secs_f64())]))
}
