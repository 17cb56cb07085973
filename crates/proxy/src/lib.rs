//! The proxy: joins clients' streams with backends. A [`ServiceProxy`] is the proxy of one service.
//!
//! ```text
//!   IncomingStream --> gate --> port: choose a backend --connect--> stream::relay --> end
//!        |               |        |-- refused: try another backend
//!        |               |        |-- all full: wait in the queue
//!        |               |        '-- none left: END
//!        |               '-- banned, or over a limit: END, or the circuit closes
//!        '-- unknown port: the circuit closes
//! ```
//!
//! The *gate* applies a circuit's limits and its verdict.
//!
//! Other programs, such as C tor, can bring clients to a [`listener`] socket. These clients take
//! the same path, except that `forward` joins their socket with the backend's. On the control core,
//! `health::watch` marks backends up or down.
//!
//! All cores share a service's proxy; each stream is served on the core that carries its circuit.
//! The proxy knows nothing of the onion service protocol, and relaying bytes takes no lock.
//!
//! **END reasons.** The table shows the reason with which a stream is refused, and how a C tor
//! client reports it (see its `stream_end_reason_to_socks5_response`). That client never retries a
//! stream to an onion service.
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
//! set. Closing makes a port scan cost one circuit for each port. C tor
//! (`HiddenServiceAllowUnknownPorts 0`) and arti do the same, and clients see the same DESTROY,
//! with reason NONE.
//!
//! Two reasons are avoided: clients report EXITPOLICY as "not allowed by ruleset", and abandon the
//! circuit after INTERNAL.

mod activity;
mod backend;
pub mod buffers;
mod check_record;
mod circuit;
pub mod config;
mod delivery;
mod ending;
mod endpoint;
mod forward;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod gate;
pub mod handler;
pub mod health;
mod hello;
mod idle;
mod idle_limit;
mod inherit;
pub mod limits;
pub mod listener;
mod meter;
mod name;
mod open_streams;
pub mod passed;
mod pipes;
mod port;
mod proxy_protocol;
mod queue;
pub mod reach;
mod select;
mod settings;
pub mod status;
mod stream;
mod waiting_client;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use rustbalance_runtime::{net, time};
use rustbalance_status::{AnswersStatus, BackendStatus, CircuitsStatus};
use rustbalance_types::counters::{InstanceCounters, OpenGuard};
use rustbalance_types::stream::{Apart, CircuitId, EndReason, IncomingStream, Party};
use rustbalance_types::sync::RwLock;
use tokio::sync::watch;

pub use self::activity::RequestCounts;
use self::activity::{ServiceAnswers, StreamWatch};
pub use self::backend::BackendAvailability;
use self::backend::{Backend, BackendSlot, ConnectError};
use self::config::{BackendConfig, CircuitLimits, OverLimit, PortConfig, PortTarget, Verdict};
use self::ending::Cut;
pub use self::ending::StreamOutcome;
use self::gate::{Gates, StreamPermit};
use self::idle::IdleTimeouts;
pub use self::idle_limit::IdleLimit;
pub use self::listener::handoff;
use self::meter::Meter;
use self::port::{Choice, Port, PortBackend, StreamNeeds};
use self::queue::{QueueEntry, QueueLane};
use self::reach::{Reach, SocketKind};
pub use self::settings::ProxySettings;
use self::status::{BackendCommand, TakenOutBackend};
use self::waiting_client::{WaitingClient, refuse_or_close};
use crate::buffers::Buffer;

/// The proxy of one service: its ports, their backends, and the limits of its circuits.
#[derive(Debug)]
pub struct ServiceProxy {
    /// The ports, in the order of the configuration. A stream works with a snapshot of this list.
    ports: RwLock<Arc<[Port]>>,
    /// Connects to backends that are not sockets: handlers (backends inside an embedding program)
    /// and onion services.
    reach: Reach,
    /// Isolates this proxy's circuits to onion backends from those of other proxies.
    isolation: Apart,
    /// The limits and verdicts of circuits.
    gates: Arc<Gates>,
    /// Notifies the health-check task when the backends change or the proxy is dropped.
    backends_changed: watch::Sender<()>,
    /// Whether a health-check task runs.
    has_health_task: AtomicBool,
    /// Counts the streams that got an answer, and those that got none.
    answers: Arc<ServiceAnswers>,
}

impl ServiceProxy {
    /// A proxy for these ports. `reach` leads to the backends that are not sockets.
    pub fn new(ports: Vec<PortConfig>, reach: Reach) -> Arc<ServiceProxy> {
        let proxy = ServiceProxy {
            ports: RwLock::default(),
            reach,
            isolation: Apart::from_all_others(),
            gates: Gates::new(CircuitLimits::default()),
            backends_changed: watch::Sender::default(),
            has_health_task: AtomicBool::new(false),
            answers: Arc::default(),
        };
        proxy.set_ports(ports);
        Arc::new(proxy)
    }

    /// A proxy for these ports, all of whose backends are sockets.
    #[cfg(test)]
    fn for_tests(ports: Vec<PortConfig>) -> Arc<ServiceProxy> {
        ServiceProxy::new(ports, Reach::default())
    }

    /// Replace the served ports. Open streams keep their backends. A backend that is still
    /// configured keeps its counters.
    pub fn set_ports(&self, ports: Vec<PortConfig>) {
        let mut current = self.ports.write();
        *current = ports.into_iter().map(|port| self.build_port(port, &current)).collect();
        self.backends_changed.send_replace(());
    }

    /// Makes a port that takes over the queue and the backends of the `current` ports it overlaps.
    fn build_port(&self, config: PortConfig, current: &[Port]) -> Port {
        let old_ports: Vec<&Port> = current.iter().filter(|old| old.overlaps(&config)).collect();
        let queue = old_ports.first().map_or_else(Arc::default, |old| Arc::clone(&old.queue));
        Port::new(config, queue, |BackendConfig { address, client_key, .. }| {
            let mut old_backends = old_ports.iter().flat_map(|old| &old.backends);
            let backend = match old_backends.find(|old| old.backend.address == *address) {
                Some(old) => Arc::clone(&old.backend),
                None => Arc::new(Backend::new(
                    address.clone(),
                    &self.reach,
                    self.isolation,
                    &self.answers,
                )),
            };
            backend.endpoints().iter().for_each(|of| of.path.set_client_key(client_key.as_deref()));
            backend
        })
    }

    /// Set the service name that handlers see, from the next stream on.
    pub fn rename_service(&self, name: &str) {
        self.reach.handlers.rename_service(name);
    }

    /// Apply `command` to the backends with this address, at `port` or, if `None`, at every port.
    /// Returns the number of matching backends. The command outlasts a reload.
    pub fn set_backend_command(
        &self,
        address: &str,
        port: Option<u16>,
        command: BackendCommand,
    ) -> usize {
        let ports = self.ports();
        let mut found = 0;
        for range in ports.iter().filter(|range| port.is_none_or(|port| range.serves(port))) {
            for entry in &range.backends {
                if entry.backend.address.to_string() == address {
                    self.command_backend(entry, command);
                    found += 1;
                }
            }
        }
        found
    }

    /// Returns the backends whose last command was not [`BackendCommand::Ready`].
    pub fn taken_out(&self) -> Vec<TakenOutBackend> {
        let mut taken_out = Vec::new();
        for range in self.ports().iter() {
            for PortBackend { backend, .. } in &range.backends {
                let command = backend.command();
                if command != BackendCommand::Ready {
                    let address = backend.address.to_string();
                    let port = range.config.virtual_first;
                    taken_out.push(TakenOutBackend { address, port, command });
                }
            }
        }
        taken_out
    }

    fn command_backend(&self, entry: &PortBackend, command: BackendCommand) {
        if entry.backend.set_command(command, entry.check_rule) {
            // The checks start over at once, and those that began earlier are dropped.
            self.backends_changed.send_replace(());
        }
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

    /// End the streams that a client's circuit has open or waiting, and return their number. The
    /// circuit stays.
    pub fn end_streams(&self, circuit: CircuitId) -> usize {
        self.gates.open_streams.end(circuit)
    }

    /// Count a stream that never reaches the proxy, because its instance has refused it at
    /// `streams_per_circuit_max`.
    pub fn note_stream_limit(&self) {
        self.gates.note_stream_limit();
    }

    /// Drop the state of a client's circuit that has closed, including its verdict.
    pub fn circuit_closed(&self, circuit: CircuitId) {
        self.gates.forget(circuit);
    }

    /// Whether a banned circuit is closed, rather than only its next streams refused.
    pub fn closes_circuits(&self) -> bool {
        self.gates.limits().over == OverLimit::Close
    }

    /// Returns the counters of circuit limits and verdicts.
    pub fn circuits(&self) -> CircuitsStatus {
        self.gates.status()
    }

    /// Returns the number of open streams of each circuit that has come through a listener.
    pub fn listener_streams(&self) -> BTreeMap<CircuitId, u64> {
        let first = CircuitId { instance: limits::LISTEN_INSTANCE_FIRST, serial: 0 };
        self.gates.open_streams.counts_from(first)
    }

    /// Returns the verdict on a client's circuit.
    pub fn verdict(&self, circuit: CircuitId) -> Verdict {
        self.gates.verdict(circuit)
    }

    fn ports(&self) -> Arc<[Port]> {
        Arc::clone(&self.ports.read())
    }

    /// Serve one stream to its end, on the calling core, and return how it ended.
    ///
    /// Backends are tried one after another until one accepts, for
    /// [`limits::BACKEND_ATTEMPTS_SECONDS_MAX`] at most; only then is the stream accepted, unless
    /// it goes to an onion service that answers. The crate's documentation says which END a client
    /// gets otherwise.
    pub async fn serve(
        self: Arc<ServiceProxy>,
        incoming: impl IncomingStream,
        counters: &Arc<InstanceCounters>,
        instance: u16,
    ) -> StreamOutcome {
        let opened = self.open(incoming, SocketKind::Ring, counters, instance).await;
        let ConnectedStream { client, backend, preface, meter, timeouts, guards: _guards } =
            match opened {
                Ok(connected) => connected,
                Err(outcome) => return outcome,
            };
        stream::relay(client, backend, preface, meter, timeouts).await
    }

    /// Find the stream's port, apply its circuit's limits, and connect to a backend with a socket
    /// of this `kind`.
    ///
    /// # Errors
    /// The outcome of a stream that has ended without a backend: it was refused, its client has
    /// left, or it got the built-in page.
    async fn open<I: IncomingStream>(
        &self,
        incoming: I,
        kind: SocketKind,
        counters: &Arc<InstanceCounters>,
        instance: u16,
    ) -> Result<ConnectedStream<I::Stream>, StreamOutcome> {
        let ports = self.ports();
        let virtual_port = incoming.virtual_port();
        let Some(port) = ports.iter().find(|port| port.serves(virtual_port)) else {
            let refusal = self.gates.refuse_unknown_port();
            return Err(refuse_or_close(incoming, refusal, EndReason::Done, counters).await);
        };
        if port.config.target == PortTarget::Hello {
            let Ok(client) = incoming.accept().await else { return Err(StreamOutcome::ClientGone) };
            let _open = counters.open_stream();
            let outcome = hello::serve(client, counters, instance).await;
            match outcome {
                StreamOutcome::Done => self.answers.note_answered(),
                StreamOutcome::Idle => self.answers.note_cut(Cut::Timeout),
                _ => {}
            }
            return Err(outcome);
        }
        let circuit = incoming.circuit_id();
        match self.gates.enter(circuit, port.has_lane(Verdict::Banned)) {
            Ok(permit) => self.connect(ports, incoming, kind, counters, permit).await,
            Err(refusal) => {
                Err(refuse_or_close(incoming, refusal, EndReason::ResourceLimit, counters).await)
            }
        }
    }

    /// Try backends until one accepts, waiting in the queue while all are full. Then accept the
    /// client's stream. The errors are those of [`ServiceProxy::open`].
    async fn connect<I: IncomingStream>(
        &self,
        mut ports: Arc<[Port]>,
        incoming: I,
        kind: SocketKind,
        counters: &Arc<InstanceCounters>,
        mut permit: StreamPermit,
    ) -> Result<ConnectedStream<I::Stream>, StreamOutcome> {
        let circuit = incoming.circuit_id();
        let virtual_port = incoming.virtual_port();
        let party = incoming.party();
        let mut client = WaitingClient::Begun(incoming);
        let deadline =
            time::cached_now() + Duration::from_secs(limits::BACKEND_ATTEMPTS_SECONDS_MAX);
        let mut reason = EndReason::ConnectRefused;
        let mut stream = StreamNeeds::new(circuit);
        let mut waiting = None::<QueueEntry>;
        let mut queued_at = None;
        loop {
            let Some(port) = ports.iter().find(|port| port.serves(virtual_port)) else {
                return Err(client.refuse(EndReason::ConnectRefused, counters).await);
            };
            let time_left = deadline.saturating_duration_since(time::cached_now());
            let lane = self.queue_lane(port, circuit, party, &mut permit);
            stream.lane = lane;
            // If the circuit's verdict or greed has changed, the stream leaves its old lane.
            waiting = waiting.filter(|entry| entry.is_in_lane(lane));
            // A new stream must not take a free slot from the streams that already wait.
            let is_new = waiting.is_none() && stream.tried.is_empty();
            let must_queue = is_new && port.queue.has_waiting_streams(lane);
            let chosen = if must_queue { Choice::Full } else { port.choose(&stream) };
            let mut slot = match chosen {
                Choice::Slot(slot) if !time_left.is_zero() => slot,
                Choice::Slot(..) | Choice::None => {
                    port.report_unresolved(lane.verdict);
                    return Err(client.refuse(reason, counters).await);
                }
                Choice::Full => {
                    let PortConfig { queue_max, queue_timeout, .. } = port.config;
                    let now = time::cached_now();
                    let timeout = queue_timeout.saturating_sub(now - *queued_at.get_or_insert(now));
                    waiting = waiting.or_else(|| port.queue.enter(party, lane, queue_max, timeout));
                    let yields_turn = lane.is_greedy || !stream.tried.is_empty();
                    if !wait_for_turn(waiting.as_mut(), yields_turn, &mut permit).await {
                        return Err(client.refuse(EndReason::ResourceLimit, counters).await);
                    }
                    // Forget which backends refused this stream: by now they are in back-off or
                    // have recovered. A stream that kept skipping them would block the queue.
                    stream = StreamNeeds::new(circuit);
                    ports = self.ports();
                    continue;
                }
            };
            permit.set_has_slot(port.has_reserve);
            waiting = None;
            if slot.accepts_client_first() {
                client = WaitingClient::Accepted(client.accept().await?);
            }
            let timeout = port.config.connect_timeout.min(time_left);
            let backend = match slot.connect(kind, timeout, circuit, virtual_port).await {
                Ok(connection) => connection,
                Err(error) => {
                    tracing::debug!(backend = %slot.backend.address, "backend: {error}");
                    reason = end_reason_for(&error);
                    permit.set_has_slot(false);
                    stream.note_failure(&slot, &error);
                    continue;
                }
            };
            let preface = port.preface(&slot.backend, circuit, virtual_port);
            let preface = preface.as_deref().map(Buffer::from_bytes);
            let timeouts = port.timeouts();
            drop(ports);
            let client = client.accept().await?;
            let watch = StreamWatch::new(&slot.backend.activity);
            let guards = (slot, counters.open_stream());
            let meter = Meter { counters: Arc::clone(counters), permit, watch };
            return Ok(ConnectedStream { client, backend, preface, meter, timeouts, guards });
        }
    }

    /// Returns the lane of a stream at this moment. Preferred circuits are never greedy, and
    /// neither are the clients of a listener that gets no circuit IDs.
    fn queue_lane(
        &self,
        port: &Port,
        circuit: CircuitId,
        party: Party,
        permit: &mut StreamPermit,
    ) -> QueueLane {
        let verdict = self.gates.verdict(circuit);
        let is_counted =
            port.has_reserve && verdict != Verdict::Preferred && party == Party::Circuit(circuit);
        if is_counted {
            self.gates.attach(permit, circuit);
        }
        QueueLane { verdict: port.lane(verdict), is_greedy: is_counted && permit.is_greedy() }
    }

    /// Returns the first port of each range, and whether its backends can serve a stream.
    pub fn port_states(&self) -> Vec<(u16, BackendAvailability)> {
        self.ports().iter().map(|port| (port.config.virtual_first, port.state())).collect()
    }

    /// Whether each backend is down, or has passed no health check for `span` although one was due.
    pub fn are_backends_in_doubt(&self, span: Duration) -> bool {
        let ports = self.ports();
        !ports.is_empty() && ports.iter().all(|port| port.is_in_doubt(span))
    }

    /// Returns the status of every backend.
    pub fn status(&self) -> Vec<BackendStatus> {
        self.ports().iter().flat_map(Port::status).collect()
    }

    /// Returns the counts that show whether the backends are silent.
    pub fn request_counts(&self) -> RequestCounts {
        self.answers.request_counts()
    }

    /// Returns how many streams got an answer, and when the last one did.
    pub fn answers(&self) -> AnswersStatus {
        self.answers.status()
    }
}

/// An accepted stream with its connection to a backend, before any bytes are carried.
struct ConnectedStream<C> {
    client: C,
    backend: net::Stream,
    /// The PROXY header that the backend gets first.
    preface: Option<Buffer>,
    meter: Meter,
    timeouts: IdleTimeouts,
    /// Until they are dropped, these hold the backend's slot and count the stream as open.
    guards: (BackendSlot, OpenGuard),
}

/// Waits in the queue, if the stream has found a place there. Returns whether the stream may try
/// the backends again.
async fn wait_for_turn(
    waiting: Option<&mut QueueEntry>,
    yields_turn: bool,
    permit: &mut StreamPermit,
) -> bool {
    let Some(waiting) = waiting else { return false };
    tokio::select! {
        biased;
        _ = poll_fn(|cx| permit.poll_revoked(cx)) => false,
        may_retry = waiting.wait(yields_turn) => may_retry,
    }
}

/// Returns the END reason for a client whose last connection attempt failed with `error`.
fn end_reason_for(error: &ConnectError) -> EndReason {
    match error {
        ConnectError::Timeout => EndReason::Timeout,
        ConnectError::Exhausted(_) => EndReason::ResourceLimit,
        ConnectError::Refused(_) => EndReason::ConnectRefused,
    }
}

#[cfg(test)]
mod tests;
