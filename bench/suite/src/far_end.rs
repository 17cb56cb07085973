//! A RustBalance process with a far end of its own (`bench/far-end`) in place of the lab.
//!
//! The data cores have the first CPU, and the far end with its backend has the last.

use std::cell::RefCell;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::cost::Tree;
use crate::site::{Site, WEB};
use crate::subject::{SINGLE_ONION, Subject};

/// The length of the public network's time periods.
const PERIOD_MINUTES: u32 = 1440;

/// What is started.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// Relays of the far end.
    pub relays: usize,
    /// Instances of the service.
    pub instances: usize,
    /// Otherwise the service has guards and vanguards lite.
    pub is_single_onion: bool,
}

/// A running far end.
pub struct FarEnd {
    /// Ends with this.
    child: Child,
    /// What it prints.
    answers: RefCell<Lines<BufReader<ChildStdout>>>,
    /// Its process.
    pub tree: Tree,
}

/// The program: beside the rustbalance binary, or where `bench/run` builds it.
///
/// # Errors
/// When it is in neither place.
pub fn program(site: &Site) -> Result<PathBuf> {
    let places = [site.rustbalance.with_file_name("far-end"), "target/release/far-end".into()];
    places.into_iter().find(|place| place.exists()).context(
        "there is no far-end: cargo build --release -p rustbalance -p rustbalance-far-end --bins",
    )
}

impl FarEnd {
    /// Start one, and a service on it that is ready.
    ///
    /// # Errors
    /// When either does not start.
    pub fn start(site: &Site, name: &str, setup: Setup) -> Result<(FarEnd, Subject)> {
        let parameters = rustbalance_lab::consensus_params(&Default::default(), PERIOD_MINUTES);
        let mut command = site.lab.command(program(site)?.to_str().context("it is not UTF-8")?);
        command.args([setup.relays.to_string(), parameters]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().context("it is piped")?).lines().into();
        let far = FarEnd { tree: Tree { roots: vec![child.id()] }, child, answers };
        let network = far.answer()?;

        let allowed = sched_getaffinity(Pid::this())?;
        let mut cpus = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true));
        let first = cpus.next().context("there is no CPU")?;
        let mut last = CpuSet::new();
        last.set(cpus.next_back().unwrap_or(first))?;
        for task in std::fs::read_dir(format!("/proc/{}/task", far.child.id()))? {
            sched_setaffinity(Pid::from_raw(task?.file_name().to_string_lossy().parse()?), &last)?;
        }
        let tables = format!(
            "[[service]]\nname = \"main\"\n[[service.port]]\nvirtual = {WEB}\nbackends = [{}]\n\
             [turbo]\ninstances = {}\ncores = [{first}]\n{}{}",
            network["backend"],
            setup.instances,
            if setup.is_single_onion {
                SINGLE_ONION
            } else {
                "[arti.vanguards]\nmode = \"lite\"\n"
            },
            network["arti"].as_str().context("the far end names no network")?,
        );
        Ok((far, Subject::with_tables(name, site, &tables)?))
    }

    /// New users meet the subject at the first `relays` relays in turn, fetch a page, and stay.
    ///
    /// # Errors
    /// When one of them fails. The far end has ended then, as after each error here.
    pub fn join(&self, subject: &Subject, users: usize, relays: usize) -> Result<Value> {
        self.ask(&json!({ "join": { "onion": subject.onion, "users": users, "relays": relays } }))
    }

    /// Each of `users` users from `first` on fetches `bytes`.
    ///
    /// # Errors
    /// When one of them fails.
    pub fn fetch(&self, first: usize, users: usize, bytes: usize) -> Result<Value> {
        let answer =
            self.ask(&json!({ "fetch": { "first": first, "users": users, "bytes": bytes } }))?;
        ensure!(answer["bytes"] == users * bytes, "the far end has checked too little: {answer}");
        Ok(answer)
    }

    /// All but the first `keep` users leave; returns when the subject has closed their circuits.
    ///
    /// # Errors
    /// When it has not within a minute.
    pub fn leave(&self, site: &Site, subject: &Subject, keep: usize) -> Result<()> {
        self.ask(&json!({ "leave": { "keep": keep } }))?;
        rustbalance_lab::wait_until("the circuits close", 60, || {
            let status = subject.status(site, 0).ok()?;
            let instances = status["services"][0]["instances"].as_array()?.iter();
            let open: u64 = instances.filter_map(|one| one["rendezvous_open"].as_u64()).sum();
            (open == keep as u64).then_some(())
        })
    }

    /// The floor of a byte's cost in single onion mode, in ns, measured now.
    ///
    /// # Errors
    /// When the far end has ended.
    pub fn floor(&self) -> Result<f64> {
        self.ask(&json!({ "floor": { "ms": 50 } }))?["ns_per_byte"].as_f64().context("no floor")
    }

    /// Give a command, and wait for its answer.
    fn ask(&self, command: &Value) -> Result<Value> {
        // Where it has ended, its last line tells why.
        let _ = writeln!(self.child.stdin.as_ref().context("it is piped")?, "{command}");
        self.answer()
    }

    /// Its next line.
    fn answer(&self) -> Result<Value> {
        let line = self.answers.borrow_mut().next().context("the far end has ended")??;
        let answer: Value = line.parse()?;
        if let Some(error) = answer["error"].as_str() {
            bail!("the far end: {error}");
        }
        Ok(answer)
    }
}

impl Drop for FarEnd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
