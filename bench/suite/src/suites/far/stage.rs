//! The network of `far` with its clients and its web server, and the start of a service there.

use std::path::Path;

use anyhow::{Context as _, Result};
use kit::{Client, Config, Process, fresh_user};
use rustbalance_lab::ClientCheck;
use rustbalance_lab::rough::{Machine, Rough, RoughOptions, RoughRelay};

use crate::bench::Level;
use crate::ours;
use crate::processes::wait;
use crate::site::{PAGE_BYTES, WEB};
use crate::threads::try_side_by_side;
use crate::web::{Body, WebServer};

/// The path of a file that no download finishes.
pub(super) const ENDLESS: &str = "/endless";

/// Builds after which C tor has learnt its timeout. Its default of 100 would triple a draw's time.
pub(crate) const C_TOR_BUILDS_MIN: u32 = 30;

/// What a service runs.
#[derive(Clone)]
pub(super) enum Program<'a> {
    /// With its defaults.
    RustBalance { binary: &'a Path, instances: usize },
    /// With its default, vanguards lite.
    CTor,
}

/// All that the services share.
pub(super) struct Stage {
    pub(super) level: Level,
    clients: Vec<Client>,
    /// The machine of the clients and of the web server.
    _machine: Machine,
    /// The web server, as `unix:PATH`.
    backend: String,
    pub(super) page: Body,
    /// A file of 300 kB.
    pub(super) file: Body,
    /// A file of 20 MiB.
    pub(super) large_file: Body,
    pub(super) check: ClientCheck,
    pub(super) rough: Rough,
}

/// A running service, which ends with this.
pub(super) struct Service {
    /// What tables call it.
    pub(super) name: String,
    /// Its address, with `.onion`.
    pub(super) onion: String,
    /// Its process, if that is RustBalance.
    _process: Option<Process>,
    pub(super) machine: Machine,
}

impl Stage {
    pub(super) fn start(level: Level) -> Result<Stage> {
        let delay = level != Level::Smoke;
        let rough = Rough::start(RoughOptions {
            delay,
            timeout_builds_min: Some(C_TOR_BUILDS_MIN),
            ..RoughOptions::default()
        })?;
        let (machine, clients) = rough.clients(level.pick(1, 3, 3))?;
        let check = ClientCheck::start(&machine.lab, &clients)?;
        let web = WebServer::start(&machine.lab)?;
        std::fs::File::create(web.root.join(&ENDLESS[1..]))?.set_len(1 << 30)?;
        let (page, file) = (web.body(PAGE_BYTES)?, web.body(300_000)?);
        let large_file = web.body(level.pick(300_000, 20 << 20, 20 << 20))?;
        let backend = web.unix_backend();
        Ok(Stage {
            level,
            clients,
            _machine: machine,
            backend,
            page,
            file,
            large_file,
            check,
            rough,
        })
    }

    /// Starts RustBalance with vanguards lite, and returns the vanguards that it has drawn. It
    /// keeps them in memory alone, so they cannot be assigned: the others get the same ones
    /// instead.
    pub(super) fn start_lite(&self, name: &str) -> Result<(Service, Vec<&RoughRelay>)> {
        let config = ours::service(&self.backend).instances(2).vanguards("lite");
        self.rough.forget_second_hops();
        let service = self.start_service(name, Some(config), &[])?;
        // Each circuit draws one of the vanguards, so the first few may not show them all.
        let second_layer = wait("every vanguard is used", || {
            self.fetch(&service, 0, &fresh_user(), &self.page)?;
            Some(self.rough.second_hops().get(..self.rough.vanguards(2).len())?.to_vec())
        })?;
        Ok((service, second_layer))
    }

    /// Starts services side by side.
    pub(super) fn start_all(
        &self,
        programs: &[(String, Program<'_>)],
        second_layer: &[&RoughRelay],
    ) -> Result<Vec<Service>> {
        try_side_by_side(programs, |(name, program)| {
            let config = match *program {
                Program::RustBalance { binary, instances } => {
                    Some(ours::service(&self.backend).instances(instances).binary(binary))
                }
                Program::CTor => None,
            };
            self.start_service(name, config, second_layer)
        })
    }

    /// Returns the client process of a visitor.
    pub(super) fn client(&self, visitor: usize) -> &Client {
        &self.clients[visitor % self.clients.len()]
    }

    /// Fetches a file on the circuit of `user`. Returns the milliseconds, if it arrives intact.
    pub(super) fn fetch(
        &self,
        to: &Service,
        visitor: usize,
        user: &str,
        file: &Body,
    ) -> Option<f64> {
        Some(1e3 * file.fetch(self.client(visitor), &to.onion, user).ok()?.as_secs_f64())
    }

    /// Starts RustBalance with `config`, or else C tor, and waits until it serves every client.
    fn start_service(
        &self,
        name: &str,
        config: Option<Config>,
        second_layer: &[&RoughRelay],
    ) -> Result<Service> {
        let machine = self.rough.machine()?;
        let (onion, process) = if let Some(config) = config {
            let place = ours::place(&machine.lab);
            self.rough.assign_roles_with(&place.path("state"), second_layer)?;
            let process = ours::start(&config, &machine.lab, &place).context(name.to_owned())?;
            (process.onion.clone(), Some(process))
        } else {
            let ports = vec![(WEB, self.backend.clone())];
            (self.rough.c_tor_with(&machine, ports, second_layer, &[])?.hostname, None)
        };
        let service = Service { name: name.to_owned(), onion, _process: process, machine };
        let what = format!("a first page of {name}");
        try_side_by_side(0..self.clients.len(), |visitor| {
            wait(&what, || self.fetch(&service, visitor, &fresh_user(), &self.page))
        })?;
        Ok(service)
    }
}
