//! A RustBalance process with a far end of its own (`bench/far-end`) in place of the lab.
//!
//! The data cores have the first CPU or all but the last, and the far end with its backend has the
//! last.

use std::io::{BufRead as _, BufReader, Lines, PipeReader, PipeWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;

use anyhow::{Context as _, Result, bail, ensure};
use kit::{Config, Lab, LabOptions, Process, Program, Value, json};

use crate::affinity::{Pinned, allowed_cpus};
use crate::cost::{Cost, Tree, cost_of};
use crate::ours;
use crate::sample::Values;
use crate::subject::Subject;

/// The length of the public network's time periods.
const PERIOD_MINUTES: u32 = 1440;

/// What is started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    /// Relays of the far end.
    pub relays: usize,
    /// Instances of the service.
    pub instances: usize,
    /// Its Tor stacks.
    pub stacks: usize,
    /// Whether all its data cores run on the first CPU.
    pub shares_one_cpu: bool,
    /// The service's paths.
    pub mode: Mode,
    /// Whether the relays offer CGO.
    pub has_cgo: bool,
    /// Whether the service has proof of work.
    pub has_pow: bool,
    /// Parameters of the consensus, besides or in place of the public network's.
    pub parameters: &'static [(&'static str, i64)],
}

/// The paths of a service to its rendezvous points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Full vanguards, the default.
    Full,
    /// Single onion mode.
    SingleOnion,
}

/// A service that is ready, with its far end. After an error of any command, the far end has ended.
pub(crate) struct FarEnd {
    pub subject: Subject,
    pub setup: Setup,
    program: FarProgram,
}

/// The program `far-end`.
struct FarProgram {
    /// Keeps it on the last CPU, once it has started.
    pinned: Option<Pinned>,
    tree: Tree,
    _process: Program,
    commands: PipeWriter,
    /// Read without polling, because the time until an answer is measured.
    answers: Mutex<Lines<BufReader<PipeReader>>>,
}

impl Setup {
    /// One instance, and so many relays without CGO.
    pub(crate) const fn new(mode: Mode, relays: usize) -> Setup {
        Setup {
            relays,
            instances: 1,
            stacks: 1,
            shares_one_cpu: true,
            mode,
            has_cgo: false,
            has_pow: false,
            parameters: &[],
        }
    }

    fn config(&self, backend: &str) -> Result<Config> {
        let mut cores = allowed_cpus()?;
        cores.truncate(if self.shares_one_cpu { 1 } else { (cores.len() - 1).max(1) });
        let turbo = format!("[turbo]\nstacks = {}\ncores = {cores:?}", self.stacks);
        let config = ours::service(backend).instances(self.instances).with(turbo);
        let config = if self.has_pow { config.service("pow.enabled = true") } else { config };
        Ok(if self.mode == Mode::SingleOnion { config.single_onion() } else { config })
    }
}

impl FarEnd {
    /// Starts a far end, and on it a service of the `other` binary or else of the measured one.
    pub(crate) fn start(
        lab: &Lab,
        name: &str,
        other: Option<&Path>,
        setup: Setup,
    ) -> Result<FarEnd> {
        let mut program = FarProgram::start(lab, setup)?;
        let network = program.answer()?;
        let last_cpu = *allowed_cpus()?.last().context("there is no CPU")?;
        program.pinned = Some(Pinned::to(&program.tree, last_cpu)?);
        let text = |name: &str| network[name].as_str().context("the far end names no network");
        let config = setup.config(text("backend")?)?.network(text("arti")?);
        let config = config.binary(other.unwrap_or(kit::binary().as_ref()));
        let subject = Subject::of(name, vec![ours::start(&config, lab, &ours::place(lab))?]);
        Ok(FarEnd { subject, setup, program })
    }

    /// Returns the service's process.
    pub(crate) fn service(&self) -> &Process {
        &self.subject.processes[0]
    }

    /// Gives a command, and waits for its answer.
    pub(crate) fn ask(&self, command: &str, fields: &Value) -> Result<Value> {
        // Where it has ended, its last line tells why.
        let _ = writeln!(&self.program.commands, "{}", json!({ command: fields }));
        self.program.answer()
    }

    /// Gives a command that brings new users to the service: `join`, `offer` or `flood`.
    pub(crate) fn send(&self, command: &str, mut fields: Value) -> Result<Value> {
        fields["onion"] = json!(self.subject.onion);
        self.ask(command, &fields)
    }

    /// New users meet the service at the first `relays` relays in turn, fetch a page, and stay.
    pub(crate) fn join(&self, users: usize, relays: usize) -> Result<Value> {
        self.send("join", json!({ "users": users, "relays": relays }))
    }

    /// As [`FarEnd::join`]. Their circuits must have the hops that the setup calls for.
    pub(crate) fn join_and_check_paths(&self, users: usize, relays: usize) -> Result<()> {
        let (answer, setup) = (self.join(users, relays)?, self.setup);
        let hops = number(&answer, "users")? as u64 * if setup.mode == Mode::Full { 5 } else { 1 };
        let cgo_hops = if setup.has_cgo { hops } else { 0 };
        let do_fit = answer["hops"] == hops && answer["cgo_hops"] == cgo_hops;
        ensure!(do_fit, "the circuits do not fit {setup:?}: {answer}");
        Ok(())
    }

    /// Has each of the first `users` move `bytes` by a `command`: `fetch`, `upload` or their like.
    pub(crate) fn transfer(&self, command: &str, mut fields: Value) -> Result<Value> {
        fields["first"] = json!(0);
        let bytes = number(&fields, "users")? * number(&fields, "bytes")?;
        let answer = self.ask(command, &fields)?;
        ensure!(answer["bytes"] == bytes as u64, "the far end has checked too little: {answer}");
        Ok(answer)
    }

    /// Returns the figures of a [`FarEnd::transfer`].
    pub(crate) fn cost_of_bytes(&self, command: &str, fields: Value) -> Result<Values> {
        let (answer, cost, own) = self.costs_of(|| self.transfer(command, fields))?;
        // Without the time in which the far end seals an upload.
        let (seconds, bytes) = (number(&answer, "seconds")?, number(&answer, "bytes")?);
        Ok(Values::from([
            ("cpu_ns_per_byte", cost.cpu_seconds * 1e9 / bytes),
            ("far_end_ns_per_byte", own.cpu_seconds * 1e9 / bytes),
            ("gbps", bytes * 8.0 / seconds / 1e9),
            ("cores", cost.cpu_seconds / seconds),
        ]))
    }

    /// Runs a command. Returns its answer, its cost for the service, and that for the far end.
    pub(crate) fn costs_of(
        &self,
        command: impl FnOnce() -> Result<Value>,
    ) -> Result<(Value, Cost, Cost)> {
        let ((answer, cost), own) =
            cost_of(&self.program.tree, || cost_of(&self.subject.tree, command))?;
        Ok((answer, cost, own))
    }

    /// All but the first `keep` users leave. Returns when the service has closed their circuits.
    pub(crate) fn leave(&self, keep: usize) -> Result<()> {
        self.ask("leave", &json!({ "keep": keep }))?;
        kit::wait_until("the circuits close", 60, || {
            let status = ours::status(self.service()).ok()?;
            let instances = status["services"][0]["instances"].as_array()?.iter();
            let open: u64 = instances.filter_map(|one| one["rendezvous_open"].as_u64()).sum();
            (open == keep as u64).then_some(())
        })
    }

    /// Returns the time of one X25519 agreement, in microseconds, measured now.
    pub(crate) fn agreement_us(&self) -> Result<f64> {
        number(&self.ask("agreement", &json!({ "ms": 400 }))?, "us")
    }

    /// Returns the floor of a byte's cost in single onion mode and its parts, in ns, measured now.
    pub(crate) fn floor(&self) -> Result<Values> {
        let answer = self.ask("floor", &json!({ "ms": 50 }))?;
        Ok(Values::from([
            ("floor_ns_per_byte", number(&answer, "ns_per_byte")?),
            ("floor_cells_ns_per_byte", number(&answer, "cells")?),
            ("floor_tls_ns_per_byte", number(&answer, "tls")?),
            ("floor_sockets_ns_per_byte", number(&answer, "sockets")?),
        ]))
    }
}

impl AsRef<Subject> for FarEnd {
    fn as_ref(&self) -> &Subject {
        &self.subject
    }
}

impl FarProgram {
    fn start(lab: &Lab, setup: Setup) -> Result<FarProgram> {
        let extra = setup.parameters.iter().map(|&(name, value)| (name.to_owned(), value));
        let options = LabOptions { extra_params: extra.collect(), ..LabOptions::default() };
        let parameters = rustbalance_lab::consensus_params(&options, PERIOD_MINUTES);
        let mut command = lab.command(&program()?.to_string_lossy());
        command.args(setup.has_cgo.then_some("--cgo")).args([setup.relays.to_string(), parameters]);
        let ((input, commands), (answers, output)) = (std::io::pipe()?, std::io::pipe()?);
        let process = Program::start_with(command.stdin(input), |command| {
            command.stdout(output).stderr(Stdio::inherit());
        });
        let tree = Tree { roots: vec![process.pid()] };
        let answers = Mutex::new(BufReader::new(answers).lines());
        Ok(FarProgram { pinned: None, tree, _process: process, commands, answers })
    }

    fn answer(&self) -> Result<Value> {
        let mut answers = self.answers.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let answer: Value = answers.next().context("the far end has ended")??.parse()?;
        if let Some(error) = answer["error"].as_str() {
            bail!("the far end: {error}");
        }
        Ok(answer)
    }
}

/// Finds the far end: beside the rustbalance binary, or where `bench/run` builds it.
pub(crate) fn program() -> Result<PathBuf> {
    let beside = Path::new(kit::binary()).with_file_name("far-end");
    let found = [beside, "target/release/far-end".into()].into_iter().find(|path| path.exists());
    found
        .context("there is no far-end: cargo build --release -p rustbalance -p rustbalance-far-end")
}

/// Returns a number of an answer or of a status.
pub(crate) fn number(answer: &Value, name: &str) -> Result<f64> {
    answer[name].as_f64().with_context(|| format!("the answer has no {name}"))
}

/// Returns those of these figures that an answer has.
pub(crate) fn figures_of(answer: &Value, names: &[&'static str]) -> Values {
    names.iter().filter_map(|name| Some((*name, answer[*name].as_f64()?))).collect()
}
