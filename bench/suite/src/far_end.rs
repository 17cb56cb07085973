//! A RustBalance process with a far end of its own (`bench/far-end`) in place of the lab.
//!
//! The data cores have the first CPU or all but the last, and the far end with its backend has the
//! last.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::sync::Mutex;

use anyhow::{Context as _, Result, bail, ensure};
use rustbalance_lab::LabOptions;
use serde_json::{Value, json};

use crate::affinity::{Pinned, allowed_cpus};
use crate::bench::cost_of;
use crate::cost::Tree;
use crate::sample::Values;
use crate::site::{Site, WEB};
use crate::subject::{SINGLE_ONION, Subject};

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

/// A running far end.
pub(crate) struct FarEnd {
    /// Keeps it on the last CPU, once it has started.
    pinned: Option<Pinned>,
    /// Ends with this.
    child: Child,
    /// What it prints.
    answers: Mutex<Lines<BufReader<ChildStdout>>>,
    /// Its process.
    pub tree: Tree,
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

    /// Checks the users' circuits in an answer of the far end.
    ///
    /// # Errors
    /// When they have other hops than this setup calls for.
    pub(crate) fn check_paths(&self, answer: &Value) -> Result<()> {
        let length = match self.mode {
            Mode::Full => 5,
            Mode::SingleOnion => 1,
        };
        let hops = length * answer["users"].as_u64().context("the far end counts no users")?;
        let cgo_hops = if self.has_cgo { hops } else { 0 };
        ensure!(
            answer["hops"] == hops && answer["cgo_hops"] == cgo_hops,
            "the circuits do not fit {self:?}: {answer}"
        );
        Ok(())
    }
}

impl FarEnd {
    /// Start one, and a service of this `binary` on it that is ready.
    ///
    /// # Errors
    /// When either does not start.
    pub(crate) fn start(
        site: &Site,
        name: &str,
        binary: &Path,
        setup: Setup,
    ) -> Result<(FarEnd, Subject)> {
        let extra = setup.parameters.iter().map(|&(name, value)| (name.to_owned(), value));
        let options = LabOptions { extra_params: extra.collect(), ..LabOptions::default() };
        let parameters = rustbalance_lab::consensus_params(&options, PERIOD_MINUTES);
        let program = site.program("far-end")?;
        let mut command = site.lab.command(program.to_str().context("it is not UTF-8")?);
        command.args(setup.has_cgo.then_some("--cgo")).args([setup.relays.to_string(), parameters]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().context("it is piped")?).lines().into();
        let mut far =
            FarEnd { pinned: None, tree: Tree { roots: vec![child.id()] }, child, answers };
        let network = far.answer()?;

        let mut cores = allowed_cpus()?;
        far.pinned = Some(Pinned::to(&far.tree, *cores.last().context("there is no CPU")?)?);
        cores.truncate(if setup.shares_one_cpu { 1 } else { (cores.len() - 1).max(1) });
        let tables = format!(
            "[[service]]\nname = \"main\"\n[[service.port]]\nvirtual = {WEB}\nbackends = [{}]\n\
             {}[turbo]\ninstances = {}\nstacks = {}\ncores = {cores:?}\n{}{}",
            network["backend"],
            if setup.has_pow { "[service.pow]\nenabled = true\n" } else { "" },
            setup.instances,
            setup.stacks,
            match setup.mode {
                Mode::Full => "",
                Mode::SingleOnion => SINGLE_ONION,
            },
            network["arti"].as_str().context("the far end names no network")?,
        );
        Ok((far, Subject::with_tables(name, site, binary, &tables)?))
    }

    /// New users meet the subject at the first `relays` relays in turn, fetch a page, and stay.
    ///
    /// # Errors
    /// When one of them fails. The far end has ended then, as after each error here.
    pub(crate) fn join(&self, subject: &Subject, users: usize, relays: usize) -> Result<Value> {
        self.ask(&json!({ "join": { "onion": subject.onion, "users": users, "relays": relays } }))
    }

    /// The same in an open loop, at a set rate.
    ///
    /// # Errors
    /// When a user that has met the subject fails.
    pub(crate) fn offer(
        &self,
        subject: &Subject,
        users: usize,
        relays: usize,
        per_second: u32,
    ) -> Result<Value> {
        self.ask(&json!({ "offer": {
            "onion": subject.onion, "users": users, "relays": relays, "per_second": per_second,
        } }))
    }

    /// Floods the subject by this `plan`.
    ///
    /// # Errors
    /// When a user that has met the subject fails.
    pub(crate) fn flood(&self, subject: &Subject, mut plan: Value) -> Result<Value> {
        plan["onion"] = json!(subject.onion);
        self.ask(&json!({ "flood": plan }))
    }

    /// Returns the time of one X25519 agreement, in microseconds, measured now.
    ///
    /// # Errors
    /// When the far end has ended.
    pub(crate) fn agreement_us(&self) -> Result<f64> {
        let answer = self.ask(&json!({ "agreement": { "ms": 400 } }))?;
        answer["us"].as_f64().context("the far end names no time")
    }

    /// Returns the figures of a `command` that moves so many bytes in all.
    ///
    /// # Errors
    /// When a user fails.
    pub(crate) fn cost_of_bytes(
        &self,
        subject: &Subject,
        command: &Value,
        bytes: usize,
    ) -> Result<Values> {
        let ((answer, cost), own) =
            cost_of(&self.tree, || cost_of(&subject.tree, || self.ask(command)))?;
        ensure!(answer["bytes"] == bytes, "the far end has checked too little: {answer}");
        // Without the time in which the far end seals an upload.
        let seconds = answer["seconds"].as_f64().context("the far end names no time")?;
        let bytes = bytes as f64;
        Ok(Values::from([
            ("cpu_ns_per_byte", cost.cpu_seconds * 1e9 / bytes),
            ("far_end_ns_per_byte", own.cpu_seconds * 1e9 / bytes),
            ("gbps", bytes * 8.0 / seconds / 1e9),
            ("cores", cost.cpu_seconds / seconds),
        ]))
    }

    /// Each of `users` users from `first` on fetches `bytes`.
    ///
    /// # Errors
    /// When one of them fails.
    pub(crate) fn fetch(&self, first: usize, users: usize, bytes: usize) -> Result<Value> {
        let answer =
            self.ask(&json!({ "fetch": { "first": first, "users": users, "bytes": bytes } }))?;
        ensure!(answer["bytes"] == users * bytes, "the far end has checked too little: {answer}");
        Ok(answer)
    }

    /// All but the first `keep` users leave; returns when the subject has closed their circuits.
    ///
    /// # Errors
    /// When it has not within a minute.
    pub(crate) fn leave(&self, site: &Site, subject: &Subject, keep: usize) -> Result<()> {
        self.ask(&json!({ "leave": { "keep": keep } }))?;
        rustbalance_lab::wait_until("the circuits close", 60, || {
            let status = subject.status(site, 0).ok()?;
            let instances = status["services"][0]["instances"].as_array()?.iter();
            let open: u64 = instances.filter_map(|one| one["rendezvous_open"].as_u64()).sum();
            (open == keep as u64).then_some(())
        })
    }

    /// The floor of a byte's cost in single onion mode and its parts, in ns, measured now.
    ///
    /// # Errors
    /// When the far end has ended.
    pub(crate) fn floor(&self) -> Result<Values> {
        let answer = self.ask(&json!({ "floor": { "ms": 50 } }))?;
        let part = |name: &str| answer[name].as_f64().context("the far end is of an older commit");
        Ok(Values::from([
            ("floor_ns_per_byte", part("ns_per_byte")?),
            ("floor_cells_ns_per_byte", part("cells")?),
            ("floor_tls_ns_per_byte", part("tls")?),
            ("floor_sockets_ns_per_byte", part("sockets")?),
        ]))
    }

    /// Give a command, and wait for its answer.
    ///
    /// # Errors
    /// When a user fails.
    pub(crate) fn ask(&self, command: &Value) -> Result<Value> {
        // Where it has ended, its last line tells why.
        let _ = writeln!(self.child.stdin.as_ref().context("it is piped")?, "{command}");
        self.answer()
    }

    /// Its next line.
    fn answer(&self) -> Result<Value> {
        let mut answers = self.answers.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let line = answers.next().context("the far end has ended")??;
        let answer: Value = line.parse()?;
        if let Some(error) = answer["error"].as_str() {
            bail!("the far end: {error}");
        }
        Ok(answer)
    }
}

impl Drop for FarEnd {
    fn drop(&mut self) {
        self.pinned = None;
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
