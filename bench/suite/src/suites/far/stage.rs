//! The network of `far` with its clients and its web server, and the start of a service there.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use rustbalance_lab::client::{fresh_user, random_file};
use rustbalance_lab::open_loop::PORT;
use rustbalance_lab::rough::{Machine, Rough, RoughOptions, RoughRelay};
use rustbalance_lab::{Client, ClientCheck, wait_until};

use crate::bench::Level;
use crate::site::PAGE_BYTES;
use crate::suites::rough::subject::start_ours;

/// The path of a page.
pub(super) const PAGE: &str = "/page";
/// The path of a file of 300 kB.
pub(super) const FILE: &str = "/file";
/// The path of a file of 20 MiB.
pub(super) const LARGE_FILE: &str = "/large";
/// The path of a file that no download finishes.
pub(super) const ENDLESS: &str = "/endless";

/// Builds after which C tor has learnt its timeout. Its default of 100 would triple a draw's time.
pub(crate) const C_TOR_BUILDS_MIN: u32 = 30;

/// What a service runs.
#[derive(Clone)]
pub(super) enum Program<'a> {
    /// With its defaults.
    RustBalance {
        /// The program.
        binary: &'a Path,
        /// Its instances.
        instances: usize,
    },
    /// With its default, vanguards lite.
    CTor,
}

/// All that the services share.
pub(super) struct Stage {
    /// How thorough the run is.
    pub(super) level: Level,
    /// The clients' processes.
    clients: Vec<Client>,
    /// The machine of the clients and of the web server.
    _machine: Machine,
    /// The web server, as `unix:PATH`.
    backend: String,
    /// The hashes of the files, by their paths.
    hashes: BTreeMap<&'static str, String>,
    /// The control of the clients' processes.
    pub(super) check: ClientCheck,
    /// The network.
    pub(super) rough: Rough,
}

/// A running service, which ends with its machine.
pub(super) struct Service {
    /// What tables call it.
    pub(super) name: String,
    /// Its address, with `.onion`.
    pub(super) onion: String,
    /// Its machine.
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
        let root = machine.lab.dir().join("www");
        std::fs::create_dir_all(&root)?;
        let large_bytes = level.pick(300_000, 20 << 20, 20 << 20);
        let mut hashes = BTreeMap::new();
        for (path, bytes) in [(PAGE, PAGE_BYTES), (FILE, 300_000), (LARGE_FILE, large_bytes)] {
            hashes.insert(path, random_file(&root, &path[1..], bytes)?);
        }
        let check = ClientCheck::start(&machine.lab, &clients)?;
        std::fs::File::create(root.join(&ENDLESS[1..]))?.set_len(1 << 30)?;
        let backend = format!("unix:{}", machine.lab.nginx(&root)?.socket.display());
        Ok(Stage { level, clients, _machine: machine, backend, hashes, check, rough })
    }

    /// Starts RustBalance with vanguards lite, and returns the vanguards that it has drawn. It
    /// keeps them in memory alone, so they cannot be assigned: the others get the same ones
    /// instead.
    pub(super) fn start_lite(
        &self,
        name: &str,
        binary: &Path,
    ) -> Result<(Service, Vec<&RoughRelay>)> {
        let tables = "[turbo]\ninstances = 2\n[arti.vanguards]\nmode = \"lite\"\n";
        self.rough.forget_second_hops();
        let service = self.start_rustbalance(name, binary, tables, &[])?;
        self.wait_until_served(&service)?;
        // Each circuit draws one of the vanguards, so the first few may not show them all.
        let second_layer = wait_until("every vanguard is used", 240, || {
            self.fetch(&service, 0, &fresh_user(), PAGE).ok()?;
            Some(self.rough.second_hops().get(..self.rough.vanguards(2).len())?.to_vec())
        })?;
        Ok((service, second_layer))
    }

    /// Starts services side by side, and waits until each serves every client.
    pub(super) fn start_all(
        &self,
        programs: &[(String, Program<'_>)],
        second_layer: &[&RoughRelay],
    ) -> Result<Vec<Service>> {
        let start = |(name, program): &(String, Program<'_>)| {
            let service = match program {
                Program::RustBalance { binary, instances } => {
                    let tables = format!("[turbo]\ninstances = {instances}\n");
                    self.start_rustbalance(name, binary, &tables, second_layer)?
                }
                Program::CTor => {
                    let machine = self.rough.machine()?;
                    let ports = vec![(PORT, self.backend.clone())];
                    let onion = self.rough.c_tor_with(&machine, ports, second_layer, &[])?.hostname;
                    Service { name: name.clone(), onion, machine }
                }
            };
            self.wait_until_served(&service).map(|()| service)
        };
        side_by_side(programs, start).into_iter().collect()
    }

    /// Returns the client process of a visitor.
    pub(super) fn client(&self, visitor: usize) -> &Client {
        &self.clients[visitor % self.clients.len()]
    }

    /// Fetches a file on the circuit of `user`. Returns the milliseconds.
    pub(super) fn fetch(
        &self,
        service: &Service,
        visitor: usize,
        user: &str,
        path: &str,
    ) -> Result<f64> {
        let answer = self.client(visitor).fetch(&service.onion, PORT, path, user)?;
        ensure!(answer.sha256() == self.hashes[path], "{path} arrived damaged");
        Ok(1e3 * answer.elapsed.as_secs_f64())
    }

    fn start_rustbalance(
        &self,
        name: &str,
        binary: &Path,
        tables: &str,
        second_layer: &[&RoughRelay],
    ) -> Result<Service> {
        let machine = self.rough.machine()?;
        let dir = machine.lab.dir();
        self.rough.assign_roles_with(&dir.join("state"), second_layer)?;
        let ours = start_ours(&machine.lab, binary, &self.backend, tables, &dir.join("far.log"))
            .with_context(|| name.to_owned())?;
        Ok(Service { name: name.to_owned(), onion: ours.onion, machine })
    }

    fn wait_until_served(&self, service: &Service) -> Result<()> {
        let what = format!("a first page of {}", service.name);
        let served = |visitor: &usize| {
            wait_until(&what, 240, || self.fetch(service, *visitor, &fresh_user(), PAGE).ok())
                .map(drop)
        };
        side_by_side(&Vec::from_iter(0..self.clients.len()), served).into_iter().collect()
    }
}

/// Calls `job` for each item, in a thread each, and returns the results in order.
pub(crate) fn side_by_side<'a, I: Sync, T: Send>(
    items: &'a [I],
    job: impl Fn(&'a I) -> T + Sync,
) -> Vec<T> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| job(item))));
        threads.into_iter().map(|thread| thread.join().expect("no job panics")).collect()
    })
}
