//! The visitors of one subject: browsers at a fixed rate, and one greedy circuit.

use std::fs::File;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;
use nix::sched::{CloneFlags, setns};
use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::{Client, ClientCheck, Far, Lab, free_port, wait_until};
use rustbalance_load::{Browser, Failure, Load, Observer, Plan, Sample, limits, run_browsers};

use super::super::clients::Settings;
use super::super::deployment::WAIT_SECONDS_MAX;

const ASSETS: usize = 20;
const PAGES: u32 = 2;
/// A visitor without a whole page after this time is lost.
const PATIENCE: Duration = Duration::from_secs(30);
/// The greedy circuit asks for the product of these two numbers of streams.
const GREEDY_THREADS: usize = 50;
const GREEDY_STREAMS_EACH: usize = 20;

/// The C tor client of one subject's visitors.
pub(crate) struct Visitors {
    client: Client,
    /// Its SOCKS port, in its own network namespace.
    socks: SocketAddr,
    onion: String,
    /// The client's control.
    pub check: ClientCheck,
    /// The client ends with this handle.
    _lab: Lab,
    /// The client's way to the relays.
    _links: Option<Far>,
}

/// One page of one visitor.
pub(crate) struct PageLoad {
    /// When the page was due.
    pub begun: Instant,
    /// How long the page took, or why the visitor left without it.
    pub outcome: Result<Duration, Failure>,
}

/// Collects the pages of a load that began at `start`.
struct PageLog {
    start: Instant,
    pages: Vec<PageLoad>,
}

impl Observer for PageLog {
    fn sample(&mut self, sample: &Sample) {
        let outcome = sample.outcome.map(|()| sample.ended.saturating_sub(sample.intended));
        self.pages.push(PageLoad { begun: self.start + sample.intended, outcome });
    }
}

impl Visitors {
    /// Starts the client, and waits until it is served.
    pub(crate) fn start(
        lab: &Lab,
        settings: &Settings<'_>,
        name: &str,
        onion: String,
    ) -> Result<Visitors> {
        let socks = SocketAddr::from(([127, 0, 0, 1], free_port()?));
        let (lab, links) = lab.for_many_users()?;
        let client = settings.start_with(&lab, name, None, &format!("SocksPort {socks}\n"))?;
        wait_until("the first page", WAIT_SECONDS_MAX, || {
            client.fetch_fresh(&onion, 80, "/").ok().filter(|page| page.status == 200)
        })?;
        let check = ClientCheck::start(&lab, std::slice::from_ref(&client))?;
        Ok(Visitors { client, socks, onion, check, _lab: lab, _links: links })
    }

    /// Sends `rate` new visitors a second for `duration`, each of whom reads a page for `pause`.
    /// Moves the calling thread into the client's network namespace.
    pub(crate) fn browse(
        &self,
        rate: u32,
        pause: Duration,
        duration: Duration,
    ) -> Result<Vec<PageLoad>> {
        setns(
            File::open(format!("/proc/{}/ns/net", self.client.pid()))?,
            CloneFlags::CLONE_NEWNET,
        )?;
        let plan = Plan {
            clients: limits::CLIENTS_MAX,
            requests: limits::REQUESTS_MAX,
            load: Load::Open { rate: rate.into() },
            duration,
            timeout: PATIENCE,
            ..Plan::new(vec![self.socks], format!("http://{}/", self.onion).parse()?)
        };
        let browser = Browser {
            assets: vec!["/static/asset".parse()?; ASSETS],
            pages: PAGES,
            pause,
            websocket: Some("/socket".parse()?),
            download: Some("/static/download".parse()?),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut log = PageLog { start: Instant::now(), pages: Vec::new() };
        runtime.block_on(run_browsers(plan, browser, &mut log, std::future::pending()))?;
        Ok(log.pages)
    }

    /// Asks for a thousand silent streams on one circuit, and returns those that have opened.
    pub(crate) fn open_greedy_circuit(&self) -> Result<Vec<Stream>> {
        let user = fresh_user();
        let asset = || self.client.fetch(&self.onion, 80, "/static/asset", &user).ok();
        wait_until("the greedy circuit", WAIT_SECONDS_MAX, asset)?;
        let open = || {
            let attempts =
                (0..GREEDY_STREAMS_EACH).map(|_| self.client.stream(&self.onion, 80, &user));
            Vec::from_iter(attempts.flatten())
        };
        Ok(std::thread::scope(|scope| {
            let threads = Vec::from_iter((0..GREEDY_THREADS).map(|_| scope.spawn(open)));
            threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
        }))
    }
}
