//! Visitors that behave as browsers do.
//!
//! ```text
//!   new circuit --> page, then its assets over six connections --> pause --> leave
//!                     ^                                              |
//!                     '---- the same circuit, and kept connections --'
//! ```
//!
//! A page with all its assets is one request of the report. A visitor leaves at the first page that
//! fails, so the failures are the lost visitors.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use hyper::http::uri::PathAndQuery;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::circuit::{Circuit, Trace};
use crate::exchange::Link;
use crate::failure::{Failure, Phase};
use crate::limits;
use crate::plan::{Plan, PlanError, within, within_time};

/// What each visitor does, besides asking for the plan's URL.
#[derive(Clone, Debug)]
pub struct Browser {
    /// The paths that the page needs.
    pub assets: Vec<PathAndQuery>,
    /// How often a visitor loads the page.
    pub pages: u32,
    /// How long a visitor reads each page, with its connections open.
    pub pause: Duration,
    /// One visitor in ten opens a WebSocket at this path with its first page, and keeps it.
    pub websocket: Option<PathAndQuery>,
    /// One visitor in ten begins to download this path with its first page, and cancels that.
    pub download: Option<PathAndQuery>,
}

/// The connections of one visitor.
pub(crate) struct Visit<'a> {
    browser: &'a Browser,
    links: [Option<Link>; limits::BROWSER_CONNECTIONS],
    /// The WebSocket and the download that this visitor has still to begin.
    websocket_path: Option<&'a PathAndQuery>,
    download_path: Option<&'a PathAndQuery>,
    websocket: Option<TcpStream>,
}

impl Browser {
    pub(crate) fn check(&self) -> Result<(), PlanError> {
        within("the number of assets", self.assets.len(), 0, limits::ASSETS_MAX)?;
        within("the number of pages", self.pages, 1, limits::PAGES_MAX)?;
        within_time("the pause", self.pause, Duration::ZERO, limits::TIMEOUT_MAX)
    }
}

impl<'a> Visit<'a> {
    /// Begins the visit of the run's visitor `number`.
    pub(crate) fn new(browser: &'a Browser, number: u64) -> Visit<'a> {
        Visit {
            browser,
            links: Default::default(),
            websocket_path: browser.websocket.as_ref().filter(|_| number % 10 == 1),
            download_path: browser.download.as_ref().filter(|_| number % 10 == 6),
            websocket: None,
        }
    }

    /// Loads the page and all that it needs.
    pub(crate) async fn load_page(
        &mut self,
        circuit: Circuit<'_>,
        trace: &mut Trace,
    ) -> Result<(), Failure> {
        circuit.fetch(&mut self.links[0], trace).await?;
        trace.last_byte = None;
        self.load_assets(circuit, trace).await?;
        if let Some(path) = self.websocket_path.take() {
            trace.phase = Phase::Connecting;
            self.websocket = Some(open_websocket(circuit, path).await?);
            trace.connections = trace.connections.saturating_add(1);
        }
        trace.last_byte = Some(tokio::time::Instant::now());
        if let Some(path) = self.download_path.take() {
            let plan = Plan { bytes_max: Some(limits::DOWNLOAD_BYTES), ..plan_for(circuit, path) };
            let mut part = Trace::default();
            Circuit { plan: &plan, ..circuit }.fetch(&mut self.links[0], &mut part).await?;
            trace.add(&part);
        }
        Ok(())
    }

    /// Each connection takes the next asset when it has its last one.
    async fn load_assets(
        &mut self,
        circuit: Circuit<'_>,
        trace: &mut Trace,
    ) -> Result<(), Failure> {
        let next = &AtomicUsize::new(0);
        let assets = &self.browser.assets;
        let mut loads = Vec::new();
        for link in &mut self.links {
            loads.push(async move {
                let mut part = Trace::default();
                while let Some(path) = assets.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let plan = plan_for(circuit, path);
                    Circuit { plan: &plan, ..circuit }.fetch(link, &mut part).await?;
                }
                Ok(part)
            });
        }
        join_all(loads).await.into_iter().try_for_each(|part| part.map(|part| trace.add(&part)))
    }
}

/// Returns the plan for another path of the same service, whose body is read whole and not checked.
fn plan_for(circuit: Circuit<'_>, path: &PathAndQuery) -> Plan {
    Plan::new(Vec::new(), circuit.plan.target.with_path(path.clone()))
}

/// Does the opening handshake of RFC 6455, up to the status of the answer.
async fn open_websocket(circuit: Circuit<'_>, path: &PathAndQuery) -> Result<TcpStream, Failure> {
    let mut stream = circuit.connect().await?;
    let host = circuit.plan.target.authority();
    // Hexadecimal digits are base64 too, and 22 characters are 16 bytes.
    let key = format!("{:021x}A==", rand::random::<u64>());
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Version: 13\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.map_err(|_| Failure::NoResponse)?;
    let mut start = [0; "HTTP/1.1 101".len()];
    stream.read_exact(&mut start).await.map_err(|_| Failure::NoResponse)?;
    match hyper::StatusCode::from_bytes(&start["HTTP/1.1 ".len()..]) {
        Ok(hyper::StatusCode::SWITCHING_PROTOCOLS) => Ok(stream),
        Ok(status) => Err(Failure::Status(status.as_u16())),
        Err(_) => Err(Failure::NoResponse),
    }
}
