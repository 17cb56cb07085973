//! RustBalance in `steady`: its configuration, and the events as an operator causes them.
//!
//! Waits read the process's output. `status` would start a process at each poll.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use nix::sys::signal::Signal;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::open_loop::PORT;
use rustbalance_lab::{Lab, wait_until};
use serde_json::Value;

use super::case::{Case, Topology};
use super::deployment::{Deployment, Machine, WAIT_SECONDS_MAX, signal, wait_for_end};
use super::plan::Plan;
use super::schedule::Event;
use crate::inside;
use crate::subject::SINGLE_ONION;

/// The authorized client that [`Event::Remove`] removes.
pub(crate) const REMOVED_CLIENT: &str = "removed";
/// The setting that reloads add and remove in turn, so that the service is started a second time.
const RELOADED_SETTING: &str = "streams_per_circuit_max = 1000\n";
/// A part of the log's line after a reload.
const RELOADED: &str = "as the configuration says now";
/// The line of a process that has published.
const READY: &str = "\nready\n";
/// The cluster's port on the first node.
const CLUSTER_PORT: u16 = 7400;

/// The running nodes.
pub(crate) struct Nodes<'a> {
    /// The service's address.
    onion: String,
    /// One for each machine.
    nodes: Vec<Node<'a>>,
}

/// RustBalance on one machine.
pub(super) struct Node<'a> {
    /// The machine.
    machine: &'a Machine,
    /// The program.
    binary: &'a Path,
    /// The configuration file, with the state directory beside it.
    config: PathBuf,
    /// Standard output and standard error of all its processes.
    log: PathBuf,
    /// The process that serves.
    pid: u32,
}

impl<'a> Nodes<'a> {
    /// Starts a node on each machine, with its log in `logs`, and waits until all are ready.
    pub(crate) fn start(
        lab: &Lab,
        machines: &'a [Machine],
        plan: &Plan<'a>,
        logs: &Path,
    ) -> Result<Nodes<'a>> {
        let key = lab.dir().join("main.key");
        output(Command::new(plan.binary).args(["key", "new"]).arg(&key))?;
        let common = configuration(plan, &key, &lab.pattern_backend()?) + &lab.arti_toml();
        let mut nodes = Vec::new();
        for (number, machine) in (0..).zip(machines) {
            let mut text = common.clone();
            if machines.len() > 1 {
                let address = SocketAddr::from(([127, 0, 0, 1], CLUSTER_PORT + number));
                text += &format!("[cluster]\nenabled = true\nname = \"node-{number}\"\n");
                text += &format!("listen = \"{address}\"\n");
                for other in machines.iter().filter(|other| !std::ptr::eq(*other, machine)) {
                    other.far.reach_in(&machine.far, address)?;
                }
            }
            let mut node = Node::new(machine, plan, logs.join(format!("node-{number}.log")))?;
            std::fs::write(&node.config, text)?;
            node.spawn()?;
            nodes.push(node);
        }
        if nodes.len() > 1 {
            nodes.iter().try_for_each(|node| retry(|| node.status()).map(drop))?;
            retry(|| nodes[0].command(&["cluster", "init"]))?;
            for node in &nodes[1..] {
                let identity = node.command(&["cluster", "identity"])?;
                let ticket = nodes[0].command(&["cluster", "ticket", "--for", identity.trim()])?;
                node.command(&["cluster", "join", &ticket])?;
            }
        }
        nodes.iter().try_for_each(|node| node.wait_for(READY, 0))?;
        Ok(Nodes { onion: nodes[0].onion()?, nodes })
    }

    /// Authorizes a client, and returns its private line.
    pub(crate) fn authorize(&self, name: &str) -> Result<String> {
        self.nodes[0].command(&["client", "add", name])
    }
}

impl Deployment for Nodes<'_> {
    fn onion(&self) -> &str {
        &self.onion
    }

    fn apply(&mut self, event: Event, node: usize) -> Result<Duration> {
        let node = &mut self.nodes[node];
        let begun = Instant::now();
        match event {
            Event::Upgrade => return node.upgrade(),
            Event::Reload => node.reload()?,
            Event::Restart => node.restart(Signal::SIGTERM)?,
            Event::Kill => node.restart(Signal::SIGKILL)?,
            Event::Turbo => node.change_turbo()?,
            // A swap is refused until a standby has its points.
            Event::Swap => retry(|| node.swap())?,
            Event::Remove => {
                node.command(&["client", "remove", REMOVED_CLIENT, "--keep-circuits"])?;
            }
            Event::Stall => bail!("{} is an event of the network", event.name()),
        }
        Ok(begun.elapsed())
    }
}

impl<'a> Node<'a> {
    /// Prepares a node that has neither configuration nor process yet.
    pub(super) fn new(machine: &'a Machine, plan: &Plan<'a>, log: PathBuf) -> Result<Node<'a>> {
        File::create(&log)?;
        let config = machine.lab.dir().join("rustbalance.toml");
        Ok(Node { machine, binary: plan.binary, config, log, pid: 0 })
    }

    /// Starts the process with this configuration, and waits until it is ready.
    pub(super) fn start_with(&mut self, configuration: &str) -> Result<()> {
        std::fs::write(&self.config, configuration)?;
        self.spawn()?;
        self.wait_for(READY, 0)
    }

    /// Returns the service's address.
    pub(super) fn onion(&self) -> Result<String> {
        let status = self.status()?;
        Ok(status["services"][0]["onion"].as_str().context("the status has no address")?.to_owned())
    }

    /// Starts the process.
    fn spawn(&mut self) -> Result<()> {
        let log = File::options().append(true).open(&self.log)?;
        let mut command = self.machine.lab.command(&self.binary.to_string_lossy());
        command.args(["run", "--config"]).arg(&self.config);
        self.pid = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?.id();
        self.machine.lab.keep(self.pid)
    }

    /// Upgrades, and waits for the old process's end. Returns the time until the new one was ready.
    fn upgrade(&mut self) -> Result<Duration> {
        let has_command = output(Command::new(self.binary).args(["help", "upgrade"])).is_ok();
        let before = self.count(READY);
        let begun = Instant::now();
        if has_command {
            self.command(&["upgrade"])?;
        } else {
            signal(self.pid, Signal::SIGUSR2)?;
            self.wait_for(READY, before)?;
        }
        let took = begun.elapsed();
        wait_for_end(self.pid)?;
        self.pid = self.status()?["pid"].as_u64().context("the status has no pid")?.try_into()?;
        Ok(took)
    }

    /// Changes a setting of the service, and reloads.
    fn reload(&self) -> Result<()> {
        let text = std::fs::read_to_string(&self.config)?;
        let changed = if text.contains(RELOADED_SETTING) {
            text.replace(RELOADED_SETTING, "")
        } else {
            text.replace("[[service]]\n", &format!("[[service]]\n{RELOADED_SETTING}"))
        };
        self.reload_with(&changed)
    }

    /// Replaces the configuration, and reloads.
    pub(super) fn reload_with(&self, configuration: &str) -> Result<()> {
        std::fs::write(&self.config, configuration)?;
        let before = self.count(RELOADED);
        signal(self.pid, Signal::SIGHUP)?;
        self.wait_for(RELOADED, before)
    }

    /// Ends the process with a signal, and starts another one.
    fn restart(&mut self, stop: Signal) -> Result<()> {
        signal(self.pid, stop)?;
        wait_for_end(self.pid)?;
        let before = self.count(READY);
        self.spawn()?;
        self.wait_for(READY, before)
    }

    /// Adds two instances, and removes them when they serve.
    fn change_turbo(&self) -> Result<()> {
        let instances = self.status()?["turbo_status"]["instances"].as_u64();
        let more = instances.context("the status has no number of instances")? + 2;
        self.command(&["turbo", "set", &more.to_string()])?;
        // A leaving instance ends with its last client, and an idle stream stays.
        self.command(&["turbo", "reset", "--no-wait"]).map(drop)
    }

    /// Replaces a published instance with the standby.
    fn swap(&self) -> Result<()> {
        let status = self.status()?;
        let mut instances = status["services"][0]["instances"].as_array().into_iter().flatten();
        let published = instances.find(|instance| instance["role"] == "named");
        let id = published.context("no instance is published")?["id"].to_string();
        self.command(&["hydra", "swap", &id]).map(drop)
    }

    /// Runs a command with this node's configuration, and returns its output.
    pub(super) fn command(&self, arguments: &[&str]) -> Result<String> {
        output(Command::new(self.binary).args(arguments).arg("--config").arg(&self.config))
    }

    /// Returns the status of the process that serves.
    fn status(&self) -> Result<Value> {
        inside::status(self.binary, &self.config)
    }

    /// Returns how often the log has `text`.
    fn count(&self, text: &str) -> usize {
        std::fs::read_to_string(&self.log).unwrap_or_default().matches(text).count()
    }

    /// Waits until the log has `text` more often than `before`.
    fn wait_for(&self, text: &str, before: usize) -> Result<()> {
        let is_over = || (self.count(text) > before || has_ended(self.pid)).then_some(());
        wait_until(text.trim(), WAIT_SECONDS_MAX, is_over)?;
        let log = std::fs::read_to_string(&self.log)?;
        let last = log.lines().last().unwrap_or_default();
        ensure!(self.count(text) > before, "the process has ended: {last}");
        Ok(())
    }
}

/// Returns the settings that all nodes share: the defaults, but for what the plan needs.
fn configuration(plan: &Plan<'_>, key: &Path, backend: &str) -> String {
    let variant = plan.case.variant();
    let service = format!(
        "state_dir = \"state\"\n[[service]]\nkey = {key:?}\n\
         [[service.port]]\nvirtual = {PORT}\nbackends = [{backend:?}]\n"
    );
    let is_single_onion = variant.topology == Topology::SingleOnion;
    let tables = [
        (variant.pow, "[service.pow]\nenabled = true\n"),
        (variant.auth, "[service.clients]\ndirectory = \"clients\"\n"),
        (is_single_onion, SINGLE_ONION),
        (plan.case == Case::Crash, "[turbo]\ninstances = 8\n"),
        (plan.events().contains(&Event::Swap), "[turbo]\ninstances = 3\n[hydra]\nstandby = 1\n"),
    ];
    tables.iter().filter(|(is_needed, _)| *is_needed).fold(service, |text, (_, table)| text + table)
}

/// Runs a command that has to succeed, and returns its output.
fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let printed = String::from_utf8(output.stdout)?.trim().to_owned();
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", format!("{error}{printed}").replace('\n', " "));
    Ok(printed)
}

/// Repeats a command each second until it succeeds, or returns its last error.
fn retry<T>(command: impl Fn() -> Result<T>) -> Result<T> {
    for _ in 0..WAIT_SECONDS_MAX {
        if let Ok(value) = command() {
            return Ok(value);
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    command()
}
