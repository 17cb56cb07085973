//! RustBalance in `steady`: its configuration, and the events as an operator causes them.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use kit::{Config, Lab, Process, Signal, has_ended};

use super::case::{Case, Topology};
use super::deployment::{Deployment, Machine};
use super::plan::Plan;
use super::schedule::Event;
use crate::ours;
use crate::processes::{signal, wait, wait_for_end};

/// The authorized client that [`Event::Remove`] removes.
pub(crate) const REMOVED_CLIENT: &str = "removed";
/// The setting that reloads add and remove in turn, so that the service is started a second time.
const RELOADED_SETTING: &str = "streams_per_circuit_max = 1000";
/// A part of the log's line after a reload.
const RELOADED: &str = "as the configuration says now";
/// The cluster's port on the first node.
const CLUSTER_PORT: u16 = 7400;

/// The running nodes, one on each machine.
pub(crate) struct Nodes<'a> {
    machines: &'a [Machine],
    processes: Vec<Process>,
    /// For each node, the configuration that it has, and that of its next reload.
    configs: Vec<[Config; 2]>,
}

impl<'a> Nodes<'a> {
    /// Starts a node on each machine, with its log in `logs`, and waits until all are ready.
    pub(crate) fn start(
        lab: &Lab,
        machines: &'a [Machine],
        plan: &Plan<'_>,
        logs: Option<&Path>,
    ) -> Result<Nodes<'a>> {
        let places = Vec::from_iter(machines.iter().map(|machine| ours::place(&machine.lab)));
        let key = ours::new_key(&places[0])?;
        let common = config(plan, &lab.pattern_backend()?).set("service.key", key.display());
        let mut nodes = Nodes { machines, processes: Vec::new(), configs: Vec::new() };
        for (number, (machine, place)) in machines.iter().zip(&places).enumerate() {
            let mut config = ours::logging(common.clone(), logs, &format!("node-{number}.log"))?;
            if machines.len() > 1 {
                let address = SocketAddr::from(([127, 0, 0, 1], CLUSTER_PORT + number as u16));
                config = config.cluster(&format!("node-{number}"), address);
                for other in machines.iter().filter(|other| !std::ptr::eq(*other, machine)) {
                    other.far.reach_in(&machine.far, address)?;
                }
            }
            nodes.processes.push(config.launch(&machine.lab, place));
            nodes.configs.push([config.clone(), config.service(RELOADED_SETTING)]);
        }
        ours::start_together(&mut nodes.processes).map(|()| nodes)
    }

    /// Authorizes a client, and returns its private line.
    pub(crate) fn authorize(&self, name: &str) -> Result<String> {
        Ok(self.processes[0].place.run(["client", "add", name]).result()?.trim().to_owned())
    }

    /// Ends a node's process with a signal, and starts another one.
    fn restart(&mut self, node: usize, pid: u32, stop: Signal) -> Result<()> {
        signal(pid, stop)?;
        wait_for_end(pid)?;
        let place = &self.processes[node].place;
        self.processes[node] =
            ours::start(&self.configs[node][0], &self.machines[node].lab, place)?;
        Ok(())
    }
}

impl Deployment for Nodes<'_> {
    fn onion(&self) -> &str {
        &self.processes[0].onion
    }

    fn apply(&mut self, event: Event, node: usize) -> Result<Duration> {
        let process = &self.processes[node];
        let pid = serving(process)?;
        let begun = Instant::now();
        match event {
            Event::Upgrade => {
                return upgrade(process).and_then(|took| wait_for_end(pid).map(|()| took));
            }
            Event::Reload => {
                self.configs[node].reverse();
                reload(process, &self.configs[node][0])?;
            }
            Event::Restart => self.restart(node, pid, Signal::SIGTERM)?,
            Event::Kill => self.restart(node, pid, Signal::SIGKILL)?,
            Event::Turbo => change_turbo(process)?,
            // A swap is refused until a standby has its points.
            Event::Swap => ours::retry(|| swap(process))?,
            Event::Remove => {
                process
                    .place
                    .run(["client", "remove", REMOVED_CLIENT, "--keep-circuits"])
                    .result()?;
            }
            Event::Stall => bail!("{} is an event of the network", event.name()),
        }
        Ok(begun.elapsed())
    }
}

/// Has a new process take over, and returns the time until it was ready.
pub(super) fn upgrade(process: &Process) -> Result<Duration> {
    let (old, begun) = (serving(process)?, Instant::now());
    process.place.run("upgrade").result()?;
    let took = begun.elapsed();
    process.adopt(wait("a new process serves", || process.serving().filter(|new| *new != old))?);
    Ok(took)
}

/// Replaces the configuration, and waits until a reload has applied it.
pub(super) fn reload(process: &Process, config: &Config) -> Result<()> {
    let (pid, before) = (serving(process)?, process.logged(RELOADED));
    process.configure(config);
    signal(pid, Signal::SIGHUP)?;
    wait("the reload", || process.logged(RELOADED) > before || has_ended(pid))?;
    ensure!(process.logged(RELOADED) > before, ended(process));
    Ok(())
}

/// Adds two instances, and removes them when they serve.
fn change_turbo(process: &Process) -> Result<()> {
    let instances = ours::status(process)?["turbo_status"]["instances"].as_u64();
    let more = instances.context("the status has no number of instances")? + 2;
    process.place.run(format!("turbo set {more}")).result()?;
    // A leaving instance ends with its last client, and an idle stream stays.
    process.place.run("turbo reset --no-wait").result().map(drop)
}

/// Replaces a published instance with the standby.
fn swap(process: &Process) -> Result<()> {
    let id = ours::named_instance(process).context("no instance is published")?;
    process.place.run(format!("hydra swap {id}")).result().map(drop)
}

/// Returns the id of the process that serves, which after an upgrade is not the first one.
fn serving(process: &Process) -> Result<u32> {
    process.serving().with_context(|| ended(process))
}

fn ended(process: &Process) -> String {
    format!("the process has ended: {}", process.err().lines().last().unwrap_or_default())
}

/// Returns the settings that all nodes share: the defaults, but for what the plan needs.
fn config(plan: &Plan<'_>, backend: &str) -> Config {
    let (variant, service) = (plan.case.variant(), ours::service(backend));
    let is_single_onion = variant.topology == Topology::SingleOnion;
    let settings = [
        (variant.pow, "service.pow.enabled = true"),
        (variant.auth, "service.clients.directory = 'clients'"),
        (plan.case == Case::Crash, "turbo.instances = 8"),
        (plan.events().contains(&Event::Swap), "turbo.instances = 3\nhydra.standby = 1"),
    ];
    let needed = settings.into_iter().filter_map(|(is_needed, lines)| is_needed.then_some(lines));
    needed.fold(if is_single_onion { service.single_onion() } else { service }, Config::with)
}
