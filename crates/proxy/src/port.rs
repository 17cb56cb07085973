//! One virtual port: its backends, and the order in which they are chosen.
//!
//! A stream gets an endpoint (one address of a backend) with the best [`Preference`] among those
//! that it has not tried yet. Within one preference, backup backends come last. The backend is
//! chosen first, by its weight, and then one of its endpoints.
//!
//! If no backend is up, every back-off is cut to one second, so that recovered backends soon share
//! the load again.
//!
//! A circuit has a verdict; see [`crate::gate`]. A stream only gets a backend of its circuit's
//! lane.
//!
//! When the best backends are all at their connection limit, the stream waits. The last quarter of
//! each limit is reserved: a *greedy* circuit, which holds several slots already, gets none of it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_status::BackendStatus;
use rustbalance_types::circuit_number;
use rustbalance_types::stream::CircuitId;

use crate::backend::{Backend, BackendAvailability, BackendSlot, ConnectError};
use crate::check_record::CheckRecord;
use crate::config::{BackendAddress, BackendConfig, Balance, PortConfig, Verdict};
use crate::endpoint::{CheckRule, Endpoint, Preference};
use crate::idle::IdleTimeouts;
use crate::limits::{BACKEND_RESERVE_DIVISOR, BACKENDS_PER_PORT_MAX};
use crate::proxy_protocol;
use crate::queue::{Queue, QueueLane};
use crate::select::{BackendSet, Selector, stable_hash};
use crate::status::BackendCommand;

/// A backend's shared state, and its settings at this port.
#[derive(Debug)]
pub(crate) struct PortBackend {
    pub(crate) backend: Arc<Backend>,
    pub(crate) config: BackendConfig,
    pub(crate) check_rule: CheckRule,
}

impl PortBackend {
    /// Returns the number of connections at which the backend is full for the streams of `lane`.
    fn slots_max(&self, lane: QueueLane) -> Option<u32> {
        let max = self.config.connections_max?;
        Some(if lane.is_greedy { max - max / BACKEND_RESERVE_DIVISOR } else { max })
    }
}

/// One virtual port, or a range of them with the same backends.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) config: PortConfig,
    /// Whether a backend has a connection limit, so that each circuit's slots are counted.
    pub(crate) has_reserve: bool,
    /// The backends, in the order of the configuration; none if the port serves the built-in test
    /// page.
    pub(crate) backends: Vec<PortBackend>,
    selector: Selector,
    /// Streams that wait for a free backend.
    pub(crate) queue: Arc<Queue>,
}

/// A stream that needs a backend.
pub(crate) struct StreamNeeds {
    pub(crate) circuit: CircuitId,
    pub(crate) lane: QueueLane,
    /// The endpoints at which the stream has failed.
    pub(crate) tried: Vec<Arc<Endpoint>>,
    /// The keys of the backends at which it has timed out. Their other addresses may be as dead, so
    /// other backends come first.
    timed_out: Vec<u64>,
}

impl StreamNeeds {
    pub(crate) fn new(circuit: CircuitId) -> StreamNeeds {
        StreamNeeds {
            circuit,
            lane: QueueLane::default(),
            tried: Vec::new(),
            timed_out: Vec::new(),
        }
    }

    pub(crate) fn note_failure(&mut self, slot: &BackendSlot, error: &ConnectError) {
        self.tried.push(Arc::clone(&slot.endpoint));
        if matches!(error, ConnectError::Timeout) {
            self.timed_out.push(slot.backend.key);
        }
    }
}

/// How well an endpoint suits a stream. The lowest is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EndpointRank {
    preference: Preference,
    is_backup: bool,
    /// Whether the endpoint is in its slow start, or is newer than a circuit that keeps its server.
    /// The stream gets such an endpoint rather than wait.
    is_spared: bool,
    /// When an endpoint joined that is newer than the circuit. A circuit that has only such
    /// endpoints stays with the oldest when more join.
    joined_ms: Option<u64>,
}

/// The result of choosing a backend for a stream.
pub(crate) enum Choice {
    Slot(BackendSlot),
    /// All backends are at their connection limit.
    Full,
    /// No backend is left to try.
    None,
}

impl Port {
    /// Creates a port; `backend` returns the shared state of a configured backend.
    pub(crate) fn new(
        config: PortConfig,
        queue: Arc<Queue>,
        backend: impl Fn(&BackendConfig) -> Arc<Backend>,
    ) -> Port {
        let configs = config.target.configs();
        let port_backend = |entry: &BackendConfig| PortBackend {
            backend: backend(entry),
            config: entry.clone(),
            check_rule: match config.check.as_ref().filter(|_| !entry.skips_check) {
                None => CheckRule::None,
                Some(check) if check.is_strict => CheckRule::Strict,
                Some(_) => CheckRule::Lenient,
            },
        };
        let backends: Vec<PortBackend> = configs.iter().map(port_backend).collect();
        for entry in backends.iter().filter(|entry| entry.check_rule == CheckRule::None) {
            entry.backend.update_checks(|checks| *checks = CheckRecord::default());
        }
        let weights = backends.iter().map(|entry| (entry.backend.key, entry.config.weight));
        let selector = Selector::new(config.balance, weights);
        let has_reserve = configs.iter().any(|entry| entry.connections_max.is_some());
        Port { config, has_reserve, backends, selector, queue }
    }

    pub(crate) fn serves(&self, virtual_port: u16) -> bool {
        (self.config.virtual_first..=self.config.virtual_last).contains(&virtual_port)
    }

    /// Whether this range and that of `other` share a port.
    pub(crate) fn overlaps(&self, other: &PortConfig) -> bool {
        self.config.virtual_first <= other.virtual_last
            && other.virtual_first <= self.config.virtual_last
    }

    /// Whether there is a backend for circuits with this verdict.
    pub(crate) fn has_lane(&self, lane: Verdict) -> bool {
        self.backends.iter().any(|entry| entry.config.lane == lane)
    }

    /// Returns the lane for a circuit with this verdict. Preferred circuits use the normal lane if
    /// the port has no backends for them.
    pub(crate) fn lane(&self, verdict: Verdict) -> Verdict {
        match verdict {
            Verdict::Preferred if !self.has_lane(Verdict::Preferred) => Verdict::Normal,
            verdict => verdict,
        }
    }

    /// Chooses an endpoint for a stream.
    pub(crate) fn choose(&self, stream: &StreamNeeds) -> Choice {
        let is_sticky = self.config.balance == Balance::Circuit;
        let sticky = is_sticky.then(|| circuit_number::of(stream.circuit));
        let rank_of = |entry: &PortBackend, endpoint: &Arc<Endpoint>| {
            let mut preference = endpoint.preference(entry.check_rule)?;
            if stream.timed_out.contains(&entry.backend.key) || endpoint.is_obsolete_for(sticky) {
                preference = preference.max(Preference::InBackOff);
            }
            if is_sticky && preference == Preference::Up {
                endpoint.note_joined();
            }
            let joined_ms = sticky.and_then(|number| endpoint.joined_after(number));
            let is_spared =
                joined_ms.is_some() || !endpoint.passes_slow_start(self.config.slow_start, sticky);
            let is_backup = entry.config.backup;
            let rank = EndpointRank { preference, is_backup, is_spared, joined_ms };
            (!endpoint.is_among(&stream.tried)).then_some(rank)
        };
        let best_rank = |entry: &PortBackend| {
            entry.backend.endpoints().iter().filter_map(|endpoint| rank_of(entry, endpoint)).min()
        };
        let ranks = &mut [None; BACKENDS_PER_PORT_MAX][..self.backends.len()];
        for (index, entry) in self.ready(stream.lane.verdict) {
            ranks[index] = best_rank(entry);
        }
        let open = |index: usize| self.backends[index].backend.open_now();
        // Once a backend is found full, the stream waits rather than take a worse rank than this.
        let mut rank_max = None;
        while let Some(best) = ranks.iter().flatten().copied().min()
            && rank_max.is_none_or(|rank_max| best <= rank_max)
        {
            let candidates = BackendSet::matching(ranks.len(), |index| ranks[index] == Some(best));
            let Some(index) = self.selector.pick(&candidates, stream.circuit, open) else { break };
            let entry = &self.backends[index];
            let last_resort = best.preference >= Preference::InBackOff;
            if last_resort {
                self.shorten_back_offs(stream.lane.verdict);
            }
            let slots_max = entry.slots_max(stream.lane);
            let endpoint = self.pick_endpoint(entry, stream.circuit, rank_of);
            let take =
                |endpoint| entry.backend.take_slot(&endpoint, slots_max, &self.queue, last_resort);
            if let Some(slot) = endpoint.and_then(take) {
                return Choice::Slot(slot);
            }
            if slots_max.is_some_and(|max| open(index) >= u64::from(max)) {
                rank_max =
                    Some(EndpointRank { is_spared: true, joined_ms: Some(u64::MAX), ..best });
                ranks[index] = None;
            } else {
                // Another core has changed the backend, as by beginning the endpoint's trial.
                ranks[index] = best_rank(entry);
            }
        }
        if rank_max.is_some() { Choice::Full } else { Choice::None }
    }

    /// Picks one of a backend's endpoints with the lowest rank, by the port's way of balancing.
    fn pick_endpoint(
        &self,
        entry: &PortBackend,
        circuit: CircuitId,
        rank_of: impl Fn(&PortBackend, &Arc<Endpoint>) -> Option<EndpointRank>,
    ) -> Option<Arc<Endpoint>> {
        let endpoints = entry.backend.endpoints();
        let ranked =
            endpoints.iter().filter_map(|endpoint| Some((rank_of(entry, endpoint)?, endpoint)));
        let cost = |endpoint: &Endpoint| match self.config.balance {
            Balance::RoundRobin => 0,
            Balance::LeastConnections | Balance::RandomTwo => endpoint.open.load(Ordering::Relaxed),
            Balance::Circuit => stable_hash((circuit, endpoint.key)),
        };
        let last_turn = |endpoint: &Endpoint| endpoint.last_turn.load(Ordering::Relaxed);
        let (_, endpoint) =
            ranked.min_by_key(|(rank, endpoint)| (*rank, cost(endpoint), last_turn(endpoint)))?;
        if endpoints.len() > 1 {
            let turn = entry.backend.turns.fetch_add(1, Ordering::Relaxed) + 1;
            endpoint.last_turn.store(turn, Ordering::Relaxed);
        }
        Some(Arc::clone(endpoint))
    }

    /// Returns the backends of `lane` that the operator has not taken out, with their indexes.
    fn ready(&self, lane: Verdict) -> impl Iterator<Item = (usize, &PortBackend)> {
        self.backends.iter().enumerate().filter(move |(_, entry)| {
            entry.config.lane == lane && entry.backend.command() == BackendCommand::Ready
        })
    }

    /// Returns the best preference in `lane`; `None` if no endpoint may get a stream.
    pub(crate) fn best_preference(&self, lane: Verdict) -> Option<Preference> {
        let best = |(_, entry): (usize, &PortBackend)| {
            let endpoints = entry.backend.endpoints();
            endpoints.iter().filter_map(|endpoint| endpoint.preference(entry.check_rule)).min()
        };
        self.ready(lane).filter_map(best).min()
    }

    /// Counts a refused stream at each host name of `lane` that has no address.
    pub(crate) fn report_unresolved(&self, lane: Verdict) {
        for (_, entry) in self.ready(lane).filter(|(_, entry)| entry.backend.endpoints().is_empty())
        {
            let unknown = io::Error::new(io::ErrorKind::NotFound, "the name is unknown");
            entry.backend.report_failure(&ConnectError::Refused(unknown));
        }
    }

    /// If no backend of `lane` is up, shortens every back-off there.
    fn shorten_back_offs(&self, lane: Verdict) {
        if self.best_preference(lane) >= Some(Preference::InBackOff) {
            for (_, entry) in self.ready(lane) {
                entry.backend.endpoints().iter().for_each(|endpoint| endpoint.shorten_back_off());
            }
        }
    }

    /// Returns the idle timeouts of this port's streams.
    pub(crate) fn timeouts(&self) -> IdleTimeouts {
        IdleTimeouts { idle: self.config.idle_timeout, half_close: self.config.half_close_timeout }
    }

    /// Returns the PROXY header, if any, that `backend` gets before a client's first byte.
    pub(crate) fn preface(
        &self,
        backend: &Backend,
        circuit: CircuitId,
        port: u16,
    ) -> Option<Vec<u8>> {
        let version = self.config.proxy_protocol?;
        match backend.address {
            BackendAddress::Handler(_) => None,
            _ => Some(proxy_protocol::header(version, circuit, port)),
        }
    }

    /// Returns the state of the best backend for circuits without a verdict.
    pub(crate) fn state(&self) -> BackendAvailability {
        let normal = self.backends.iter().filter(|entry| entry.config.lane == Verdict::Normal);
        normal
            .map(|entry| entry.backend.port_state(entry.check_rule))
            .min()
            .unwrap_or(BackendAvailability::Open)
    }

    /// Whether each backend is down, or has passed no check for `span` although one was due.
    pub(crate) fn is_in_doubt(&self, span: Duration) -> bool {
        // The pause between two checks varies, and the check itself takes time.
        let longest_gap = self.config.check.as_ref().map(|check| check.interval * 5 / 4);
        let span = span.max(longest_gap.unwrap_or_default());
        let is_sound = |entry: &PortBackend| {
            entry.backend.port_state(entry.check_rule) != BackendAvailability::Closed
                && (entry.check_rule == CheckRule::None
                    || entry.backend.endpoints().iter().any(|end| end.has_passed_within(span)))
        };
        let mut normal = self.backends.iter().filter(|entry| entry.config.lane == Verdict::Normal);
        !self.backends.is_empty() && !normal.any(is_sound)
    }

    pub(crate) fn status(&self) -> impl Iterator<Item = BackendStatus> + '_ {
        self.backends.iter().map(|entry| {
            let mut status = entry.backend.status(entry.check_rule);
            status.virtual_port = self.config.virtual_first;
            status.virtual_last =
                Some(self.config.virtual_last).filter(|last| *last != status.virtual_port);
            status.queued = self.queue.waiting();
            status.queue_refused_total = self.queue.refused_total();
            status
        })
    }
}
