//! The proxy: joins clients' streams with backends. A [`Plane`] is the proxy of one service.
//!
//! ```text
//!   IncomingStream --> gate --> port: choose a backend --connect--> stream::relay --> end
//!        |               |        |-- refused: try another backend
//!        |               |        |-- all full: wait in the queue
//!        |               |        '-- none left: END
//!        |               '-- banned, or over a limit: END, or the circuit closes
//!        '-- unknown port: the circuit closes
//!
//! ```
//!
//! The gate applies a circuit's limits and verdict. A client of a [`listener`] takes the same path,
//! except that `forward` joins its socket with the backend's. On the control core, `health::watch`
//! marks backends up or down.
//!
//! All cores share a service's proxy; each stream is served on the core that carries its circuit.
//! The proxy knows nothing of the onion service protocol, and relaying bytes takes no lock.
//!
//! **END reasons** for a stream that is not open yet, and how a C tor client reports them (see its
//! `stream_end_reason_to_socks5_response`; it never retries a stream to an onion service):
//!
//! | situation | reason | the client's application sees |
//! |---|---|---|
//! | no such port, and `allow_unknown_ports` | DONE, as from C tor services | connection refused |
//! | every backend refused | CONNECTREFUSED | connection refused |
//! | the last backend tried did not answer | TIMEOUT | TTL expired |
//! | no local file descriptor, port or memory | RESOURCELIMIT | general failure |
//! | every backend is at its connection limit for too long | RESOURCELIMIT | general failure |
//!
//! A circuit that asks for a port that is not served is closed, unless `allow_unknown_ports` is
//! set: a port scan then costs a circuit for each port. C tor (`HiddenServiceAllowUnknownPorts 0`)
//! and arti do the same, and clients see the same DESTROY, with reason NONE.
//!
//! Two reasons are avoided: clients report EXITPOLICY as "not allowed by ruleset", and abandon the
//! circuit after INTERNAL.

mod backend;
pub mod buffers;
mod circuit;
pub mod config;
mod forward;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod gate;
pub mod handler;
pub mod health;
mod hello;
mod idle;
pub mod limits;
pub mod listener;
mod meter;
mod name;
pub mod passed;
mod pipes;
mod port;
mod proxy_protocol;
mod queue;
pub mod reach;
mod select;
pub mod status;
mod stream;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustbalance_runtime::{net, time};
use rustbalance_types::counters::{InstanceCounters, OpenGuard};
use rustbalance_types::stream::{Apart, CircuitId, ClientStream, EndReason, IncomingStream};
use tokio::sync::watch;

use self::backend::{Backend, BackendSlot, ConnectError};
use self::config::{BackendAddress, CircuitLimits, PortConfig, PortTarget, Verdict};
use self::gate::{GateRefusal, Gates, Pass};
use self::idle::IdleTimeouts;
pub use self::listener::handoff;
use self::meter::Meter;
use self::port::{Choice, Port};
use self::queue::Waiting;
use self::reach::{Reach, Way};
use self::select::Set;
use self::status::{BackendCommand, BackendStatus, CircuitsStatus};
pub use self::stream::StreamOutcome;
use crate::buffers::Buffer;

/// The proxy of one service: its ports, their backends, and the limits of its circuits.
#[derive(Debug)]
pub struct Plane {
    /// In the order of the configuration. A stream reads the list once, and keeps that version.
    ports: RwLock<Arc<[Port]>>,
    /// The means to connect to backends that are not sockets: handlers and onion services.
    reach: Reach,
    /// Isolates this proxy's circuits to onion backends from those of other proxies.
    isolation: Apart,
    /// The limits and verdicts of circuits.
    gates: Arc<Gates>,
    /// Notifies the health-check task when the backends change or the proxy is dropped.
    changed: watch::Sender<()>,
    /// Whether a health-check task runs.
    watched: AtomicBool,
}

impl Plane {
    /// A proxy for these ports, all of whose backends are sockets.
    pub fn new(ports: Vec<PortConfig>) -> Arc<Plane> {
        Plane::with_reach(ports, Reach::default())
    }

    /// A proxy for these ports, whose backends may also be handlers and onion services.
    pub fn with_reach(ports: Vec<PortConfig>, reach: Reach) -> Arc<Plane> {
        let gates = Gates::new(CircuitLimits::default());
        let changed = watch::Sender::default();
        let watched = AtomicBool::new(false);
        let isolation = Apart::from_all_others();
        let proxy = Plane { ports: RwLock::default(), reach, isolation, gates, changed, watched };
        proxy.set_ports(ports);
        Arc::new(proxy)
    }

    /// Replace the served ports. Open streams keep their backends. A backend that stays keeps its
    /// counters, and a port that stays keeps its format of the PROXY line (C tor's or ours).
    pub fn set_ports(&self, ports: Vec<PortConfig>) {
        let before = self.ports();
        let kept = before.iter().filter(|port| port.has_tor_line);
        self.set_ports_and_tor_lines(ports, &kept.map(|port| port.config.virtual_first).collect());
    }

    /// Like [`Plane::set_ports`]. The port ranges whose first port is in `tor_line_ports` write
    /// version 1 of the PROXY header as C tor does.
    #[doc(hidden)]
    pub fn set_ports_and_tor_lines(&self, ports: Vec<PortConfig>, tor_line_ports: &BTreeSet<u16>) {
        let mut current = self.ports.write().unwrap_or_else(PoisonError::into_inner);
        let port = |config: PortConfig| {
            let same: Vec<&Port> =
                current.iter().filter(|old| old.serves(config.virtual_first)).collect();
            let queue = same.first().map_or_else(Arc::default, |old| Arc::clone(&old.queue));
            let backend = |address: &BackendAddress| {
                let mut known = same.iter().flat_map(|old| &old.backends);
                match known.find(|known| known.backend.address() == address) {
                    Some(known) => Arc::clone(&known.backend),
                    None => Arc::new(Backend::new(address.clone(), &self.reach, self.isolation)),
                }
            };
            let has_tor_line = tor_line_ports.contains(&config.virtual_first);
            Port::new(config, has_tor_line, queue, backend)
        };
        let ports: Arc<[Port]> = ports.into_iter().map(port).collect();
        *current = ports;
        self.changed.send_replace(());
    }

    /// Set the service name that handlers see, from the next stream on.
    #[doc(hidden)]
    pub fn rename_service(&self, name: &str) {
        self.reach.handlers.rename_service(name);
    }

    /// Apply `command` to the backends with this address, at `port` or, if `None`, at every port.
    /// Returns the number of matching backends. The command outlasts a reload.
    pub fn set_order(&self, address: &str, port: Option<u16>, command: BackendCommand) -> usize {
        let ports = self.ports();
        let matching = ports.iter().filter(|range| port.is_none_or(|port| range.serves(port)));
        let backends = matching.flat_map(|port| &port.backends).map(|entry| &entry.backend);
        let of_address = |backend: &&Arc<Backend>| backend.address().to_string() == address;
        backends.filter(of_address).map(|backend| backend.set_command(command)).count()
    }

    /// Set the limits of every client circuit; they apply from the circuit's next stream on.
    pub fn set_circuit_limits(&self, limits: CircuitLimits) {
        self.gates.set_limits(limits);
    }

    /// Returns the limits of every client circuit.
    pub fn circuit_limits(&self) -> CircuitLimits {
        (*self.gates.limits()).clone()
    }

    /// The virtual ports that are served: the first and the last of each range.
    pub fn virtual_ports(&self) -> Vec<(u16, u16)> {
        let ports = self.ports();
        ports.iter().map(|port| (port.config.virtual_first, port.config.virtual_last)).collect()
    }

    /// Set the verdict on a client's circuit for `lifetime`; it applies from the circuit's next
    /// stream on. Returns `false` if the table of circuits is full of banned circuits.
    pub fn set_verdict(&self, circuit: CircuitId, verdict: Verdict, lifetime: Duration) -> bool {
        self.gates.set_verdict(circuit, verdict, lifetime)
    }

    /// Drop the state of a client's circuit that has closed, including its verdict.
    pub fn circuit_closed(&self, circuit: CircuitId) {
        self.gates.forget(circuit);
    }

    /// Whether a banned circuit is closed, rather than only its next streams refused.
    pub fn closes_circuits(&self) -> bool {
        self.gates.closes_circuits()
    }

    /// Returns the status of limits and verdicts.
    pub fn circuits(&self) -> CircuitsStatus {
        self.gates.status()
    }

    fn ports(&self) -> Arc<[Port]> {
        Arc::clone(&self.ports.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Serve one stream to its end, on the calling core, and return how it ended.
    ///
    /// Backends are tried one after another until one accepts, for
    /// [`limits::BACKEND_ATTEMPTS_SECONDS_MAX`] at most; only then is the stream accepted. The
    /// crate's documentation says which END a client gets otherwise.
    pub async fn serve(
        self: Arc<Plane>,
        incoming: impl IncomingStream,
        counters: &Arc<InstanceCounters>,
        instance: u16,
    ) -> StreamOutcome {
        self.serve_by::<Relayed, _>(incoming, counters, instance).await
    }

    /// Find the stream's port, apply its circuit's limits, and join it with a backend through `J`.
    async fn serve_by<J: Join<I::Stream>, I: IncomingStream>(
        &self,
        incoming: I,
        counters: &Arc<InstanceCounters>,
        instance: u16,
    ) -> StreamOutcome {
        let ports = self.ports();
        let virtual_port = incoming.virtual_port();
        match ports.iter().find(|port| port.serves(virtual_port)) {
            None => {
                let refused = self.gates.unknown_port();
                refuse_or_close(incoming, refused, EndReason::Done, counters).await
            }
            Some(Port { config: PortConfig { target: PortTarget::Hello, .. }, .. }) => {
                let Ok(client) = incoming.accept().await else { return StreamOutcome::ClientGone };
                let _open = counters.open_stream();
                hello::serve(client, counters, instance).await
            }
            Some(port) => {
                let circuit = incoming.circuit_id();
                match self.gates.enter(circuit, port.has_lane(Verdict::Banned)) {
                    Ok(pass) => {
                        self.serve_by_backend::<J, _>(ports, incoming, counters, pass).await
                    }
                    Err(refused) => {
                        refuse_or_close(incoming, refused, EndReason::ResourceLimit, counters).await
                    }
                }
            }
        }
    }

    /// Try backends until one accepts, waiting in the queue while all are full.
    async fn serve_by_backend<J: Join<I::Stream>, I: IncomingStream>(
        &self,
        mut ports: Arc<[Port]>,
        incoming: I,
        counters: &Arc<InstanceCounters>,
        pass: Pass,
    ) -> StreamOutcome {
        let circuit = incoming.circuit_id();
        let virtual_port = incoming.virtual_port();
        let until = time::now() + Duration::from_secs(limits::BACKEND_ATTEMPTS_SECONDS_MAX);
        let mut reason = EndReason::ConnectRefused;
        let (mut tried, mut waiting) = (Set::default(), None::<Waiting>);
        loop {
            let Some(port) = ports.iter().find(|port| port.serves(virtual_port)) else {
                return refuse(incoming, EndReason::ConnectRefused, counters).await;
            };
            let time_left = until.saturating_duration_since(time::now());
            let lane = port.lane(self.gates.verdict(circuit));
            // If the circuit's verdict has changed, the stream leaves its old lane of the queue.
            waiting = waiting.filter(|entry| entry.is_in(lane));
            // A new stream must not take a free slot from the streams that already wait.
            let is_new = waiting.is_none() && tried.is_empty();
            let chosen = match is_new && port.queue.is_for_others(lane) {
                true => Choice::Full,
                false => port.choose(circuit, lane, &tried),
            };
            match chosen {
                Choice::Take(index, mut slot) if !time_left.is_zero() => {
                    waiting = None;
                    let timeout = port.config.connect_timeout.min(time_left);
                    match slot.connect(J::WAY, timeout, circuit, virtual_port).await {
                        Ok(connection) => {
                            let preface = port.preface(index, circuit, virtual_port);
                            let timeouts = port.timeouts();
                            drop(ports);
                            let Ok(client) = incoming.accept().await else {
                                return StreamOutcome::ClientGone;
                            };
                            let held = StreamHold { _slot: slot, _open: counters.open_stream() };
                            let meter = Meter { counters: Arc::clone(counters), pass };
                            let setup = (preface, meter, timeouts);
                            return J::join(client, connection, setup, held).await;
                        }
                        Err(error) => {
                            let backend = slot.backend.address();
                            tracing::debug!(%backend, "backend: {error}");
                            reason = reason_of(&error);
                            tried.insert(index);
                        }
                    }
                }
                Choice::Full => {
                    let (length_max, timeout) = (port.config.queue_max, port.config.queue_timeout);
                    let party = incoming.party();
                    waiting =
                        waiting.or_else(|| port.queue.enter(party, lane, length_max, timeout));
                    let in_time = match &mut waiting {
                        Some(waiting) => waiting.wait(!tried.is_empty()).await,
                        None => false,
                    };
                    if !in_time {
                        return refuse(incoming, EndReason::ResourceLimit, counters).await;
                    }
                    // Forget which backends refused this stream: they are in back-off by now, or
                    // have recovered. If the stream skipped them, it would block the queue.
                    (ports, tried) = (self.ports(), Set::default());
                }
                Choice::Take(..) | Choice::None => return refuse(incoming, reason, counters).await,
            }
        }
    }

    /// Returns the status of every backend.
    pub fn status(&self) -> Vec<BackendStatus> {
        self.ports().iter().flat_map(Port::status).collect()
    }
}

/// The guards that a stream holds while it is open.
struct StreamHold {
    /// The connection slot at the backend.
    _slot: BackendSlot,
    /// Counts the stream as open.
    _open: OpenGuard,
}

/// The bytes that the backend gets first (the PROXY header), the byte counter, and the idle
/// timeouts.
type StreamSetup = (Option<Buffer>, Meter, IdleTimeouts);

/// A method of joining an accepted client with its backend.
trait Join<C: ClientStream>: Send + 'static {
    /// The kind of backend connection that this method needs.
    const WAY: Way;

    /// Carry bytes both ways until both sides are done.
    fn join(
        client: C,
        connection: net::Stream,
        setup: StreamSetup,
        held: StreamHold,
    ) -> impl Future<Output = StreamOutcome> + Send;
}

/// Joins a client whose bytes are in user space: a stream of a Tor circuit.
struct Relayed;

impl<C: ClientStream> Join<C> for Relayed {
    const WAY: Way = Way::Ring;

    async fn join(
        client: C,
        connection: net::Stream,
        (preface, meter, timeouts): StreamSetup,
        held: StreamHold,
    ) -> StreamOutcome {
        let _held = held;
        stream::relay(client, connection, preface, meter, timeouts).await
    }
}

/// Returns the END reason for a client whose last connection attempt failed with `error`.
fn reason_of(error: &ConnectError) -> EndReason {
    match error {
        ConnectError::Timeout => EndReason::Timeout,
        ConnectError::Exhausted(_) => EndReason::ResourceLimit,
        ConnectError::Refused(_) => EndReason::ConnectRefused,
    }
}

/// End the stream, or close its circuit, because the circuit has exceeded a limit, is banned, or
/// asks for a port that is not served.
async fn refuse_or_close(
    incoming: impl IncomingStream,
    refused: GateRefusal,
    reason: EndReason,
    counters: &InstanceCounters,
) -> StreamOutcome {
    if !refused.close {
        return refuse(incoming, reason, counters).await;
    }
    counters.note_stream_refused();
    incoming.close_circuit();
    StreamOutcome::Refused(reason)
}

/// End a stream that was not accepted.
async fn refuse(
    incoming: impl IncomingStream,
    reason: EndReason,
    counters: &InstanceCounters,
) -> StreamOutcome {
    counters.note_stream_refused();
    // An error means that the circuit has closed, which has ended the stream too.
    let _ = incoming.reject(reason).await;
    StreamOutcome::Refused(reason)
}

#[cfg(test)]
mod tests;
