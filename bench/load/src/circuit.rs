//! One request over a client's circuit: on a kept connection if there is one, else on a new one.

use std::net::SocketAddr;

use hyper::Response;
use hyper::body::Incoming;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::exchange::{BodyEnd, Link, OpenCount, receive};
use crate::failure::{Failure, Phase};
use crate::plan::{Circuits, Plan};
use crate::socks;

/// A client's way to the service, and what it asks for there.
#[derive(Clone, Copy)]
pub(crate) struct Circuit<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) proxy: SocketAddr,
    /// The SOCKS user name, for which tor keeps a circuit.
    pub(crate) user: &'a str,
    pub(crate) open: &'a OpenCount,
}

/// What is known of a request so far: it outlives one that is cancelled at its deadline.
pub(crate) struct Trace {
    pub(crate) phase: Phase,
    pub(crate) connected: Option<Instant>,
    pub(crate) first_byte: Option<Instant>,
    pub(crate) last_byte: Option<Instant>,
    pub(crate) bytes: u64,
    pub(crate) connections: u8,
    pub(crate) resent: bool,
}

impl Default for Trace {
    fn default() -> Trace {
        Trace {
            phase: Phase::Waiting,
            connected: None,
            first_byte: None,
            last_byte: None,
            bytes: 0,
            connections: 0,
            resent: false,
        }
    }
}

impl Trace {
    /// Adds the counts of a further request of the same page.
    pub(crate) fn add(&mut self, part: &Trace) {
        self.bytes += part.bytes;
        self.connections = self.connections.saturating_add(part.connections);
        self.resent |= part.resent;
    }
}

impl Circuit<'_> {
    pub(crate) async fn connect(self) -> Result<TcpStream, Failure> {
        socks::connect(self.proxy, &self.plan.target, self.user).await
    }

    /// Asks for the plan's URL. Leaves the connection in `kept` if it can carry another request.
    pub(crate) async fn fetch(
        self,
        kept: &mut Option<Link>,
        trace: &mut Trace,
    ) -> Result<(), Failure> {
        let (link, response) = self.respond(kept.take(), trace).await?;
        trace.first_byte = Some(Instant::now());
        trace.phase = Phase::Receiving;
        let status = response.status();
        let received = receive(response, self.plan, &mut trace.bytes).await;
        let is_whole = matches!(received, Ok(BodyEnd::Whole) | Err(Failure::WrongHash));
        *kept = (is_whole && self.plan.circuits == Circuits::Kept).then_some(link);
        // A service that refuses sends another page: its status says more than its hash does.
        if !status.is_success() {
            return Err(Failure::Status(status.as_u16()));
        }
        if received != Err(Failure::ShortBody) {
            trace.last_byte = Some(Instant::now());
        }
        received.map(|_| ())
    }

    /// Get the head of a response, over the kept connection where there is one.
    ///
    /// The service may close a kept connection at any time, also just when a request is on its way.
    /// Then the request is sent once more, over a new one.
    async fn respond(
        self,
        kept: Option<Link>,
        trace: &mut Trace,
    ) -> Result<(Link, Response<Incoming>), Failure> {
        if let Some(mut link) = kept.filter(|link| !link.is_closed()) {
            trace.phase = Phase::Responding;
            match link.send(self.plan).await {
                Ok(response) => return Ok((link, response)),
                Err(_) => trace.resent = true,
            }
        }
        trace.phase = Phase::Connecting;
        let stream = self.connect().await?;
        trace.connected = Some(Instant::now());
        trace.connections = trace.connections.saturating_add(1);
        trace.phase = Phase::Responding;
        let mut link = Link::open(stream, self.open).await?;
        let response = link.send(self.plan).await?;
        Ok((link, response))
    }
}
