//! The visitors of one subject: browsers at a fixed rate, and one greedy circuit.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use kit::{Client, Lab, fresh_user};
use rustbalance_lab::client::Stream;
use rustbalance_lab::{ClientCheck, Far};
use rustbalance_load::{Browser, Failure, Plan};

use super::super::clients;
use super::super::tally::PATIENCE;
use crate::browsers;
use crate::processes::wait;
use crate::site::WEB;
use crate::threads::side_by_side;

const ASSETS: usize = 20;
const PAGES: u32 = 2;
/// The greedy circuit asks for the product of these two numbers of streams.
const GREEDY_THREADS: usize = 50;
const GREEDY_STREAMS_EACH: usize = 20;

/// The C tor client of one subject's visitors.
pub(crate) struct Browsers {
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

impl Browsers {
    /// Starts the client, and waits until it is served.
    pub(crate) fn start(lab: &Lab, name: &str, logs: Option<&Path>, onion: String) -> Result<Self> {
        let socks = kit::free_address();
        let (lab, links) = lab.for_many_users()?;
        let client = clients::start(&lab, name, logs, &format!("SocksPort {socks}"))?;
        wait("the first page", || {
            client.fetch_fresh(&onion, WEB, "/").ok().filter(|page| page.status == 200)
        })?;
        let check = ClientCheck::start(&lab, std::slice::from_ref(&client))?;
        Ok(Browsers { client, socks, onion, check, _lab: lab, _links: links })
    }

    /// Sends `rate` new visitors a second for `duration`, each of whom reads a page for `pause`.
    /// Moves the calling thread into the client's network namespace.
    pub(crate) fn browse(
        &self,
        rate: u32,
        pause: Duration,
        duration: Duration,
    ) -> Result<Vec<PageLoad>> {
        let plan = browsers::plan(&[self.socks], &format!("http://{}/", self.onion), rate.into())?;
        let plan = Plan { duration, timeout: PATIENCE, ..plan };
        let browser = Browser {
            assets: vec!["/static/asset".parse()?; ASSETS],
            pages: PAGES,
            pause,
            websocket: Some("/socket".parse()?),
            download: Some("/static/download".parse()?),
        };
        let (start, mut pages) = (Instant::now(), Vec::new());
        browsers::send(&self.client, plan, Some(browser), std::future::pending(), |sample| {
            let outcome = sample.outcome.map(|()| sample.ended.saturating_sub(sample.intended));
            pages.push(PageLoad { begun: start + sample.intended, outcome });
        })?;
        Ok(pages)
    }

    /// Asks for a thousand silent streams on one circuit, and returns those that have opened.
    pub(crate) fn open_greedy_circuit(&self) -> Result<Vec<Stream>> {
        let user = fresh_user();
        let asset = || self.client.fetch(&self.onion, WEB, "/static/asset", &user).ok();
        wait("the greedy circuit", asset)?;
        let open = |_| self.client.stream(&self.onion, WEB, &user);
        let streams = side_by_side(0..GREEDY_THREADS, |_| {
            Vec::from_iter((0..GREEDY_STREAMS_EACH).flat_map(open))
        });
        Ok(streams.into_iter().flatten().collect())
    }
}
