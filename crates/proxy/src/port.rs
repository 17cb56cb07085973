//! One virtual port: its backends, and the order in which they are chosen.
//!
//! A stream goes through four groups in this order, and gets a backend of the first group that has
//! one that the stream has not tried yet:
//!
//! 1. backends that are up
//! 2. backup backends that are up
//! 3. backends that refused lately: a try is better than refusing the client. Where there are only
//!    such backends, none of them is left alone for more than a second, so that those that come
//!    back share the load again
//! 4. backup backends that refused lately
//!
//! All of them are of the lane of the stream's circuit, see [`crate::gate`].
//!
//! A backend that is down by its health checks, or that the operator has taken out, is in no group.
//! When all backends of a group have as many connections as they may, the stream waits.

use std::sync::Arc;

use rustbalance_types::circuit_number;
use rustbalance_types::stream::CircuitId;

use crate::backend::{Backend, BackendPlace};
use crate::buffers::Buffer;
use crate::config::{
    BackendAddress, BackendConfig, PortConfig, PortTarget, ProxyProtocol, Verdict,
};
use crate::idle::Patience;
use crate::proxy_protocol;
use crate::queue::Queue;
use crate::select::{Selector, Set};
use crate::status::{BackendCommand, BackendStatus};

/// A backend as this port uses it.
#[derive(Debug)]
pub(crate) struct PortBackend {
    pub(crate) backend: Arc<Backend>,
    /// See [`BackendConfig::backup`].
    backup: bool,
    /// See [`BackendConfig::connections_max`].
    connections_max: Option<u32>,
    /// See [`BackendConfig::lane`].
    lane: Verdict,
}

/// One virtual port, or a range of them with the same backends.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) config: PortConfig,
    /// Whether a header of version 1 is C tor's line, byte for byte.
    pub(crate) has_tor_line: bool,
    /// The backends, in order; none for the built-in page.
    pub(crate) backends: Vec<PortBackend>,
    selector: Selector,
    /// Streams that wait for one of them.
    pub(crate) queue: Arc<Queue>,
}

/// What a stream gets.
pub(crate) enum Choice {
    /// This backend, by its index, and a place there.
    Take(usize, BackendPlace),
    /// None now: all have as many connections as they may.
    Full,
    None,
}

impl Port {
    /// A port whose backends come from `backend`.
    pub(crate) fn new(
        config: PortConfig,
        has_tor_line: bool,
        queue: Arc<Queue>,
        backend: impl Fn(&BackendAddress) -> Arc<Backend>,
    ) -> Port {
        let configs: &[BackendConfig] = match &config.target {
            PortTarget::Backends(backends) => backends,
            PortTarget::Hello => &[],
        };
        let port_backend = |one: &BackendConfig| PortBackend {
            backend: backend(&one.address),
            backup: one.backup,
            connections_max: one.connections_max,
            lane: one.lane,
        };
        let backends: Vec<PortBackend> = configs.iter().map(port_backend).collect();
        if config.check.is_none() {
            backends.iter().for_each(|one| one.backend.forget_checks());
        }
        let selector = Selector::new(config.balance, configs.iter().map(|one| one.weight));
        Port { config, has_tor_line, backends, selector, queue }
    }

    pub(crate) fn serves(&self, virtual_port: u16) -> bool {
        (self.config.virtual_first..=self.config.virtual_last).contains(&virtual_port)
    }

    /// Whether there is a backend for circuits with this verdict.
    pub(crate) fn has_lane(&self, lane: Verdict) -> bool {
        self.backends.iter().any(|one| one.lane == lane)
    }

    /// The lane of a circuit with this verdict.
    pub(crate) fn lane(&self, said: Verdict) -> Verdict {
        match said {
            Verdict::Preferred if !self.has_lane(Verdict::Preferred) => Verdict::Normal,
            said => said,
        }
    }

    /// A backend of this lane for a stream of this circuit that has `tried` some already.
    pub(crate) fn choose(&self, circuit: CircuitId, lane: Verdict, tried: &Set) -> Choice {
        let usable = Set::of(self.backends.len(), |index| {
            let backend = &self.backends[index].backend;
            self.backends[index].lane == lane
                && backend.command() == BackendCommand::Ready
                && !backend.is_checked_down()
        });
        let fit = usable.without(tried);
        for (backup, last_resort) in [(false, false), (true, false), (false, true), (true, true)] {
            if last_resort && !backup {
                self.shorten_waits(&usable);
            }
            let group = Set::of(self.backends.len(), |index| {
                let one = &self.backends[index];
                fit.has(index) && one.backup == backup && (last_resort || one.backend.is_up())
            });
            if group.is_empty() {
                continue;
            }
            match self.choose_from(group, circuit, last_resort) {
                // Other streams are trying all of this group: the next group may have one.
                Choice::None => {}
                chosen => return chosen,
            }
        }
        Choice::None
    }

    /// Where none of these backends is up, shorten the time that each is left alone.
    fn shorten_waits(&self, usable: &Set) {
        let usable = || (0..self.backends.len()).filter(|index| usable.has(*index));
        if !usable().any(|index| self.backends[index].backend.is_up()) {
            usable().for_each(|index| self.backends[index].backend.shorten_wait());
        }
    }

    /// A backend of this group.
    fn choose_from(&self, mut group: Set, circuit: CircuitId, last_resort: bool) -> Choice {
        let slow_start = self.config.slow_start;
        let mut eager = Set::of(self.backends.len(), |index| {
            group.has(index) && self.backends[index].backend.takes_share(slow_start)
        });
        let open = |index: usize| self.backends[index].backend.open_now();
        let mut full = false;
        loop {
            let first = self.selector.pick(&eager, circuit, open);
            let Some(index) = first.or_else(|| self.selector.pick(&group, circuit, open)) else {
                return if full { Choice::Full } else { Choice::None };
            };
            let PortBackend { backend, connections_max, .. } = &self.backends[index];
            match backend.take_place(*connections_max, &self.queue, last_resort) {
                Some(place) => return Choice::Take(index, place),
                None => full |= connections_max.is_some_and(|most| open(index) >= u64::from(most)),
            }
            group.remove(index);
            eager.remove(index);
        }
    }

    /// How long its streams may be without bytes.
    pub(crate) fn patience(&self) -> Patience {
        Patience { idle: self.config.idle_timeout, half_close: self.config.half_close_timeout }
    }

    /// The bytes that this backend gets before a client's first byte.
    pub(crate) fn preface(&self, index: usize, circuit: CircuitId, port: u16) -> Option<Buffer> {
        let version = self.config.proxy_protocol?;
        match self.backends[index].backend.address() {
            BackendAddress::Handler(_) => None,
            _ if version == ProxyProtocol::V1 && self.has_tor_line => {
                Some(Buffer::holding(&proxy_protocol::tor_line(circuit_number::of(circuit), port)))
            }
            _ => Some(Buffer::holding(&proxy_protocol::header(version, circuit, port))),
        }
    }

    pub(crate) fn status(&self) -> impl Iterator<Item = BackendStatus> + '_ {
        self.backends.iter().map(|one| {
            let mut status = one.backend.status(self.config.virtual_first);
            status.queued = self.queue.waiting();
            status.queue_refused_total = self.queue.refused_total();
            status
        })
    }
}
