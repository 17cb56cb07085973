//! The circuits of one core to one backend, without I/O: how many are wanted, which one a stream
//! gets, and when one is closed.
//!
//! ```text
//!   fresh --age--> outdated --no stream for a minute--> closed
//!     ^  \            |
//!     |   '-> silent <'        a BEGIN waits, and nothing comes
//!     '-------'  '--a minute--> closed
//! ```
//!
//! Only fresh circuits count towards the wanted number. An outdated one gets streams until it is
//! replaced, and a silent one gets none.

use std::time::{Duration, Instant};

use crate::limits;

/// What the pool asks a circuit.
pub(super) trait PoolCircuit: Clone {
    fn is_open(&self) -> bool;
}

pub(super) struct BackendPool<C> {
    circuits: Vec<PooledCircuit<C>>,
    last_serial: u64,
    /// The most circuits that are wanted.
    pub(super) circuits_max: usize,
    /// The attempts at a circuit that run and are not late.
    pub(super) timely_attempts: usize,
    /// The streams that wait for a circuit.
    pub(super) waiting: usize,
    /// When a stream last asked for a circuit.
    used_at: Instant,
    /// Whether the pool's task has ended. A stream then needs a new pool.
    pub(super) is_ended: bool,
}

struct PooledCircuit<C> {
    circuit: C,
    serial: u64,
    /// Open, or being opened.
    streams: usize,
    unanswered_begins: usize,
    /// When something last came from the service, or the oldest waiting BEGIN was sent.
    heard_at: Instant,
    received_cells: Option<u32>,
    /// The time that the last BEGIN took.
    round_trip: Duration,
    outdated_at: Instant,
    /// When the circuit last had a stream.
    used_at: Instant,
    /// Whether a BEGIN has failed without an answer, so that the next would too.
    is_spent: bool,
}

/// How long a stream has waited for a circuit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamWait {
    NotYet,
    Briefly,
    /// The stream takes a crowded circuit too.
    TooLong,
}

/// The answer to a stream that asks for a circuit.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PoolChoice<C> {
    Taken(TakenCircuit<C>),
    /// A less used circuit is expected soon.
    Crowded,
    None,
}

/// A circuit on which a stream may send its BEGIN.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TakenCircuit<C> {
    pub(super) circuit: C,
    pub(super) serial: u64,
    /// When to try another circuit too.
    pub(super) late_after: Duration,
}

impl<C: PoolCircuit> PooledCircuit<C> {
    fn late_after(&self) -> Duration {
        bounded_lateness(self.round_trip * limits::BACKEND_SILENT_ROUND_TRIPS)
    }

    /// Returns for how long a BEGIN has waited without a sign of the service.
    fn silence(&self, now: Instant) -> Duration {
        if self.unanswered_begins == 0 {
            return Duration::ZERO;
        }
        now.saturating_duration_since(self.heard_at)
    }

    fn is_usable(&self, now: Instant) -> bool {
        !self.is_spent && self.silence(now) < self.late_after() && self.circuit.is_open()
    }

    fn is_fresh(&self, now: Instant) -> bool {
        now < self.outdated_at && self.is_usable(now)
    }
}

/// Brings a time after which something counts as late into [`limits::BACKEND_LATE_MS`].
pub(super) fn bounded_lateness(time: Duration) -> Duration {
    let (least, most) = limits::BACKEND_LATE_MS.into_inner();
    time.clamp(Duration::from_millis(least), Duration::from_millis(most))
}

impl<C: PoolCircuit> BackendPool<C> {
    pub(super) fn new(now: Instant) -> BackendPool<C> {
        BackendPool {
            circuits: Vec::new(),
            last_serial: 0,
            circuits_max: *limits::BACKEND_CORE_CIRCUITS.start(),
            timely_attempts: 0,
            waiting: 0,
            used_at: now,
            is_ended: false,
        }
    }

    /// Whether another attempt should begin. `attempts` counts the running ones, also if late.
    pub(super) fn wants_attempt(&self, attempts: usize, now: Instant) -> bool {
        self.fresh_count(now) + self.timely_attempts < self.target(now)
            && self.circuits.len() + attempts < 2 * self.circuits_max
    }

    pub(super) fn add(&mut self, circuit: C, outdated_at: Instant, now: Instant) {
        self.last_serial += 1;
        self.circuits.push(PooledCircuit {
            circuit,
            serial: self.last_serial,
            streams: 0,
            unanswered_begins: 0,
            heard_at: now,
            received_cells: None,
            round_trip: Duration::ZERO,
            outdated_at,
            used_at: now,
            is_spent: false,
        });
    }

    pub(super) fn has_circuit(&self, now: Instant) -> bool {
        self.circuits.iter().any(|pooled| pooled.is_usable(now))
    }

    /// Chooses the circuit with the fewest streams, and then the fastest, for a stream that is
    /// counted in `waiting` and has `tried` these. The caller must then call
    /// [`Self::note_answer`], and [`Self::release`] when the stream ends.
    pub(super) fn take(&mut self, tried: &[u64], wait: StreamWait, now: Instant) -> PoolChoice<C> {
        self.used_at = now;
        let (fresh, target) = (self.fresh_count(now), self.target(now));
        let share = self.demand().div_ceil(target);
        let streams_max = match wait {
            _ if fresh >= target || self.circuits.len() >= 2 * self.circuits_max => usize::MAX,
            StreamWait::NotYet if self.demand() <= limits::BACKEND_UNCROWDED_STREAMS => usize::MAX,
            StreamWait::NotYet => share.max(limits::BACKEND_CROWDED_STREAMS),
            StreamWait::Briefly => share,
            StreamWait::TooLong => usize::MAX,
        };
        let usable = self.circuits.iter_mut();
        let usable = usable.filter(|of| of.is_usable(now) && !tried.contains(&of.serial));
        let is_replaced = |of: &PooledCircuit<C>| fresh >= target && now >= of.outdated_at;
        let Some(best) = usable.min_by_key(|of| (is_replaced(of), of.streams, of.round_trip))
        else {
            return PoolChoice::None;
        };
        if best.streams >= streams_max {
            return PoolChoice::Crowded;
        }
        if best.unanswered_begins == 0 {
            best.heard_at = now;
        }
        best.unanswered_begins += 1;
        best.streams += 1;
        let late_after = best.late_after();
        PoolChoice::Taken(TakenCircuit {
            circuit: best.circuit.clone(),
            serial: best.serial,
            late_after,
        })
    }

    /// Records the end of a BEGIN, and its `round_trip` if the service has answered.
    pub(super) fn note_answer(&mut self, serial: u64, round_trip: Option<Duration>, now: Instant) {
        let Some(pooled) = self.find(serial) else { return };
        pooled.unanswered_begins -= 1;
        match round_trip {
            Some(round_trip) => (pooled.round_trip, pooled.heard_at) = (round_trip, now),
            None => pooled.is_spent = true,
        }
    }

    /// Records the end of a stream.
    pub(super) fn release(&mut self, serial: u64, now: Instant) {
        if let Some(pooled) = self.find(serial) {
            pooled.streams -= 1;
            pooled.used_at = now;
        }
    }

    /// Returns each circuit with its serial number.
    pub(super) fn circuits(&self) -> Vec<(u64, C)> {
        self.circuits.iter().map(|pooled| (pooled.serial, pooled.circuit.clone())).collect()
    }

    /// Records a circuit's count of received cells.
    pub(super) fn note_cells(&mut self, serial: u64, cells: Option<u32>, now: Instant) {
        let Some(pooled) = self.find(serial) else { return };
        if std::mem::replace(&mut pooled.received_cells, cells).unwrap_or(0) != cells.unwrap_or(0) {
            pooled.heard_at = now;
        }
    }

    /// Removes the circuits that are to be closed, and ends a pool that is no longer used.
    pub(super) fn review(&mut self, now: Instant) -> Vec<C> {
        let is_replaced = self.fresh_count(now) >= self.target(now);
        let has_ended = |pooled: &mut PooledCircuit<C>| {
            let has_lingered = pooled.streams == 0
                && now >= pooled.used_at + Duration::from_secs(limits::BACKEND_LINGER_SECONDS);
            !pooled.circuit.is_open()
                || pooled.silence(now) >= Duration::from_secs(limits::BACKEND_SILENT_SECONDS_MAX)
                || has_lingered && (pooled.is_spent || is_replaced && now >= pooled.outdated_at)
        };
        let ended = self.circuits.extract_if(.., has_ended).map(|pooled| pooled.circuit).collect();
        self.is_ended = self.circuits.is_empty() && self.target(now) == 0;
        ended
    }

    /// Ends the pool, and returns its circuits.
    pub(super) fn end(&mut self) -> Vec<C> {
        self.is_ended = true;
        self.circuits.drain(..).map(|pooled| pooled.circuit).collect()
    }

    /// Returns the number of fresh circuits that the load calls for.
    fn target(&self, now: Instant) -> usize {
        let is_idle = now >= self.used_at + Duration::from_secs(limits::BACKEND_IDLE_SECONDS);
        if is_idle && self.waiting == 0 {
            return 0;
        }
        let circuits = self.demand() / limits::BACKEND_CIRCUIT_STREAMS + 1;
        circuits.next_power_of_two().min(self.circuits_max)
    }

    fn demand(&self) -> usize {
        self.waiting + self.circuits.iter().map(|pooled| pooled.streams).sum::<usize>()
    }

    fn fresh_count(&self, now: Instant) -> usize {
        self.circuits.iter().filter(|pooled| pooled.is_fresh(now)).count()
    }

    fn find(&mut self, serial: u64) -> Option<&mut PooledCircuit<C>> {
        self.circuits.iter_mut().find(|pooled| pooled.serial == serial)
    }
}

#[cfg(test)]
mod tests;
