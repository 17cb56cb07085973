//! `moves`: how long it takes until clients find other introduction points: those of a standby in
//! the place of another instance's, and those of the nodes that are left when others are killed.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustbalance_lab::wait_until;
use serde_json::Value;

use crate::bench::{Bench, Level};
use crate::sample::{Sample, Values, summary};
use crate::site::Site;
use crate::subject::{Kind, Subject};

/// The suite's name.
pub(crate) const NAME: &str = "moves";
/// From `hydra swap` until every HSDir has taken the new descriptor.
pub(crate) const SWAP: &str = "a swap at an order";
/// How long it takes.
pub(crate) const SECONDS: &str = "seconds";

/// Nodes of a cluster that are killed: seconds until an HSDir has taken another node's descriptor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Death {
    /// What the case is called.
    pub case: &'static str,
    /// Nodes of the cluster.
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

/// Measure.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub(crate) fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    let subjects = bench.start(&[Kind::Standby], None)?;
    bench.interleave(NAME, SWAP, rounds, &subjects, swap)?;
    drop(subjects);
    for death in deaths(bench.level) {
        for round in 0..rounds {
            let subjects = bench.start(&[Kind::Nodes(death.nodes)], None)?;
            let seconds = kill_nodes(&bench.site, &subjects[0], *death);
            let measured = seconds.map(|seconds| Values::from([(SECONDS, seconds)]));
            bench.record_result(NAME, death.case, &subjects[0].name, round, measured)?;
            bench.step(&format!("{NAME}, {}, round {} of {rounds}", death.case, round + 1));
        }
    }
    Ok(())
}

/// Returns each bound's name and value: the seconds of the worst round.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 4] {
    let worst =
        |case, kind: Kind| Some(summary(samples, NAME, case, &[&kind.name()], SECONDS)?.most);
    let after = |death: Death| worst(death.case, Kind::Nodes(death.nodes));
    [
        ("moves.swap", worst(SWAP, Kind::Standby)),
        ("moves.publisher", after(PUBLISHER)),
        ("moves.both", after(BOTH)),
        ("moves.of-two", after(OF_TWO)),
    ]
}

/// The descriptors of a service, in its process's status.
fn descriptors(status: &Value) -> Vec<Value> {
    status["services"][0]["descriptors"].as_array().cloned().unwrap_or_default()
}

/// Whether every HSDir has taken this descriptor.
fn is_everywhere(descriptor: &Value) -> bool {
    let taken = &descriptor["hsdirs_ok"];
    taken.as_u64().is_some_and(|count| count > 0) && *taken == descriptor["hsdirs_total"]
}

/// Have a standby take the place of an instance.
fn swap(site: &Site, subject: &Subject) -> Result<Values> {
    let config = subject.config(0).context("it has a configuration")?;
    // After the first two there is one a minute.
    let (before, begun) = wait_until("a standby may take its place", 90, || {
        let before = subject.status(site, 0).ok()?;
        let instances = before["services"][0]["instances"].as_array()?;
        let named = instances.iter().find(|one| one["role"] == "named")?["id"].as_u64()?;
        let begun = Instant::now();
        let mut order = Command::new(&site.rustbalance);
        order.args(["hydra", "swap", &named.to_string(), "--config"]).arg(config);
        order.output().ok()?.status.success().then_some((descriptors(&before), begun))
    })?;
    wait_until("every HSDir has the new descriptor", 30, || {
        let now = descriptors(&subject.status(site, 0).ok()?);
        let is_new = |one: &Value| {
            let mut same = before.iter().filter(|old| old["period"] == one["period"]);
            is_everywhere(one)
                && same.all(|old| old["revision"].as_u64() < one["revision"].as_u64())
        };
        (!now.is_empty() && now.iter().all(is_new)).then_some(())
    })?;
    Ok(Values::from([(SECONDS, begun.elapsed().as_secs_f64())]))
}

/// Kill nodes, among them the one that publishes; seconds until an HSDir has taken another node's
/// descriptor.
fn kill_nodes(site: &Site, subject: &Subject, death: Death) -> Result<f64> {
    let killed = wait_until("the points of all nodes are published", 90, || {
        let status = subject.status(site, 0).ok()?;
        let members = status["cluster"]["members"].as_array()?;
        if members.iter().filter(|one| one["state"] == "serving").count() < death.nodes {
            return None;
        }
        let name = status["cluster"]["publisher"].as_str()?.strip_prefix("node-")?;
        let publisher = name.parse::<usize>().ok()?.checked_sub(1)?;
        let published = descriptors(&subject.status(site, publisher).ok()?);
        // A node has three, and of several points at one relay only one is published.
        let has_all = |one: &Value| is_everywhere(one) && one["intro_points"].as_u64() > Some(3);
        if published.is_empty() || !published.iter().all(has_all) {
            return None;
        }
        let leads = |at: &usize| {
            subject.status(site, *at).is_ok_and(|status| status["cluster"]["role"] == "leader")
        };
        let leader = (0..death.nodes).find(leads).filter(|leader| *leader != publisher);
        if death.with_leader { Some(vec![publisher, leader?]) } else { Some(vec![publisher]) }
    })?;
    // Relays that send each other nothing learn late that a point is gone, and the one that is left
    // of two nodes asks them.
    let _stirring = site.clients[0].stirring(site.lab.relays())?;
    let taken = |at: usize| {
        subject.status(site, at).ok()?["services"][0]["uploads"]["taken_total"].as_u64()
    };
    let roots = &subject.tree.roots;
    let others = || (0..roots.len()).filter(|at| !killed.contains(at));
    let before: Option<Vec<u64>> = others().map(taken).collect();
    let before = before.context("a node does not answer")?;
    for at in &killed {
        kill(Pid::from_raw(roots[*at].try_into()?), Signal::SIGKILL)?;
    }
    let begun = Instant::now();
    // None that publishes is a result, and no bound holds with it.
    let _ = wait_until("another node publishes", 60, || {
        others().zip(&before).any(|(at, before)| taken(at) > Some(*before)).then_some(())
    });
    Ok(begun.elapsed().as_secs_f64())
}
