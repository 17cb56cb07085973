//! One virtual port: its backends, and the order in which they are chosen.
//!
//! A stream gets a backend from the first of these groups that has a backend which the stream has
//! not tried yet:
//!
//! 1. backends that are up
//! 2. backup backends that are up
//! 3. backends that are in back-off after a failed connection, as a last resort
//! 4. backup backends that are in back-off
//!
//! If no backend is up, every back-off is cut to one second, so that recovered backends soon share
//! the load again.
//!
//! A circuit has a *verdict*: the class (normal, preferred or banned) that the operator or the
//! embedding program has given it; see [`crate::gate`]. A *lane* is the set of backends for the
//! circuits of one verdict. A stream only gets a backend of its circuit's lane.
//!
//! A backend that health checks have marked down, or that the operator has disabled, is in no
//! group. When all backends of a group are at their connection limit, the stream waits.

use std::sync::Arc;

use rustbalance_types::circuit_number;
use rustbalance_types::stream::CircuitId;

use crate::backend::{Backend, BackendAvailability, BackendSlot};
use crate::buffers::Buffer;
use crate::config::{
    BackendAddress, BackendConfig, PortConfig, PortTarget, ProxyProtocol, ResolvedPort, Verdict,
};
use crate::idle::IdleTimeouts;
use crate::proxy_protocol;
use crate::queue::Queue;
use crate::select::{BackendSet, Selector};
use crate::status::{BackendCommand, BackendStatus};

/// A backend's shared state, and its settings at this port.
#[derive(Debug)]
pub(crate) struct PortBackend {
    pub(crate) backend: Arc<Backend>,
    config: BackendConfig,
}

/// One virtual port, or a range of them with the same backends.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) config: PortConfig,
    /// See [`ResolvedPort::has_tor_line`].
    has_tor_line: bool,
    /// See [`ResolvedPort::check_tls`].
    pub(crate) check_tls: bool,
    /// See [`ResolvedPort::check_status`].
    pub(crate) check_status: Option<u16>,
    /// The backends, in the order of the configuration; none if the port serves the built-in test
    /// page.
    pub(crate) backends: Vec<PortBackend>,
    selector: Selector,
    /// Streams that wait for a free backend.
    pub(crate) queue: Arc<Queue>,
}

/// The result of choosing a backend for a stream.
pub(crate) enum Choice {
    /// The backend's index, and a connection slot at that backend.
    Slot(usize, BackendSlot),
    /// All backends are at their connection limit.
    Full,
    /// No backend is left to try.
    None,
}

impl Port {
    /// Creates a port; `backend` returns the shared state of the backend at an address.
    pub(crate) fn new(
        port: ResolvedPort,
        queue: Arc<Queue>,
        backend: impl Fn(&BackendAddress) -> Arc<Backend>,
    ) -> Port {
        let ResolvedPort { config, has_tor_line, check_tls, check_status } = port;
        let configs: &[BackendConfig] = match &config.target {
            PortTarget::Backends(backends) => backends,
            PortTarget::Hello => &[],
        };
        let port_backend = |entry: &BackendConfig| PortBackend {
            backend: backend(&entry.address),
            config: entry.clone(),
        };
        let backends: Vec<PortBackend> = configs.iter().map(port_backend).collect();
        if config.check.is_none() {
            backends.iter().for_each(|entry| entry.backend.forget_checks());
        }
        let selector = Selector::new(config.balance, configs.iter().map(|entry| entry.weight));
        Port { config, has_tor_line, check_tls, check_status, backends, selector, queue }
    }

    pub(crate) fn serves(&self, virtual_port: u16) -> bool {
        (self.config.virtual_first..=self.config.virtual_last).contains(&virtual_port)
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

    /// Chooses a backend of `lane` for a stream of `circuit`, skipping the backends in `tried`.
    pub(crate) fn choose(&self, circuit: CircuitId, lane: Verdict, tried: &BackendSet) -> Choice {
        let usable = BackendSet::matching(self.backends.len(), |index| {
            let backend = &self.backends[index].backend;
            self.backends[index].config.lane == lane
                && backend.command() == BackendCommand::Ready
                && !backend.is_checked_down()
        });
        // The four groups, in the order of the list at the top of this file.
        for (backup, last_resort) in [(false, false), (true, false), (false, true), (true, true)] {
            if last_resort && !backup {
                self.shorten_back_offs(&usable);
            }
            let group = BackendSet::matching(self.backends.len(), |index| {
                let entry = &self.backends[index];
                usable.contains(index)
                    && !tried.contains(index)
                    && entry.config.backup == backup
                    && (last_resort || entry.backend.is_up())
            });
            if group.is_empty() {
                continue;
            }
            match self.choose_from(group, circuit, last_resort) {
                // When a back-off is over, only one stream at first may try the backend. Other
                // streams are making that trial at every backend of this group, so try the next
                // group.
                Choice::None => {}
                chosen => return chosen,
            }
        }
        Choice::None
    }

    /// If none of the `usable` backends is up, shorten the back-off of each.
    fn shorten_back_offs(&self, usable: &BackendSet) {
        let usable = || (0..self.backends.len()).filter(|index| usable.contains(*index));
        if !usable().any(|index| self.backends[index].backend.is_up()) {
            usable().for_each(|index| self.backends[index].backend.shorten_back_off());
        }
    }

    /// Chooses a backend of `group`. A backend that has recently recovered gets its share of
    /// streams back gradually (*slow start*): it is skipped at random, unless no other backend is
    /// free. With `last_resort`, back-offs are ignored.
    fn choose_from(&self, mut group: BackendSet, circuit: CircuitId, last_resort: bool) -> Choice {
        let slow_start = self.config.slow_start;
        let mut warmed_up = BackendSet::matching(self.backends.len(), |index| {
            group.contains(index) && self.backends[index].backend.passes_slow_start(slow_start)
        });
        let open = |index: usize| self.backends[index].backend.open_now();
        let mut is_any_full = false;
        loop {
            let first = self.selector.pick(&warmed_up, circuit, open);
            let Some(index) = first.or_else(|| self.selector.pick(&group, circuit, open)) else {
                return if is_any_full { Choice::Full } else { Choice::None };
            };
            let PortBackend { backend, config } = &self.backends[index];
            if let Some(slot) = backend.take_slot(config.connections_max, &self.queue, last_resort)
            {
                return Choice::Slot(index, slot);
            }
            is_any_full |= config.connections_max.is_some_and(|max| open(index) >= u64::from(max));
            group.remove(index);
            warmed_up.remove(index);
        }
    }

    /// Returns the idle timeouts of this port's streams.
    pub(crate) fn timeouts(&self) -> IdleTimeouts {
        IdleTimeouts { idle: self.config.idle_timeout, half_close: self.config.half_close_timeout }
    }

    /// Returns the PROXY header, if any, that backend `index` gets before a client's first byte.
    pub(crate) fn preface(&self, index: usize, circuit: CircuitId, port: u16) -> Option<Buffer> {
        let version = self.config.proxy_protocol?;
        match self.backends[index].config.address {
            BackendAddress::Handler(_) => None,
            _ if version == ProxyProtocol::V1 && self.has_tor_line => {
                let line = proxy_protocol::tor_line(circuit_number::of(circuit), port);
                Some(Buffer::from_bytes(&line))
            }
            _ => Some(Buffer::from_bytes(&proxy_protocol::header(version, circuit, port))),
        }
    }

    /// Returns the state of the best backend for circuits without a verdict.
    pub(crate) fn state(&self) -> BackendAvailability {
        let normal = self.backends.iter().filter(|entry| entry.config.lane == Verdict::Normal);
        normal.map(|entry| entry.backend.port_state()).min().unwrap_or(BackendAvailability::Open)
    }

    pub(crate) fn status(&self) -> impl Iterator<Item = BackendStatus> + '_ {
        self.backends.iter().map(|entry| {
            let mut status = entry.backend.status(self.config.virtual_first);
            status.queued = self.queue.waiting();
            status.queue_refused_total = self.queue.refused_total();
            status
        })
    }
}
