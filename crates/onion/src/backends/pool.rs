//! The circuits of one core to one backend, without I/O: how many are wanted, which one a stream
//! gets, and when one is closed.
//!
//! | a circuit is | if | it gets streams |
//! |---|---|---|
//! | fresh | it is none of the others | yes |
//! | outdated | it has reached its age | until it is replaced |
//! | replaced | it is outdated, and enough circuits are fresh or newer | only without another |
//! | doubted | another has fallen silent, and this one was not heard since | only without another |
//! | silent | a BEGIN waits, and nothing comes | no |
//!
//! Only fresh circuits count towards the wanted number. So when a backend freezes, the first silent
//! circuit starts the search for its successor, however many idle circuits there are.

use std::time::{Duration, Instant};

use crate::limits;

/// A circuit, as far as the pool knows it.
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
    /// When the last circuit to fall silent was asked.
    doubted_since: Option<Instant>,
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
    /// When something last came from the service.
    heard_at: Instant,
    /// When the BEGINs began to wait.
    asked_at: Instant,
    standing: CircuitStanding,
    received_cells: Option<u32>,
    /// The time that the last BEGIN took.
    round_trip: Duration,
    outdated_at: Instant,
    /// When the circuit last had a stream.
    used_at: Instant,
    /// Whether a BEGIN has failed without an answer, so that the next would too.
    is_spent: bool,
}

/// The state of a circuit at the last [`BackendPool::judge`], the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CircuitStanding {
    Fresh,
    Outdated,
    Replaced,
    Doubted,
    /// Silent, spent or closed.
    Unusable,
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
        now.saturating_duration_since(self.heard_at.max(self.asked_at))
    }

    fn is_silent(&self, now: Instant) -> bool {
        self.silence(now) >= self.late_after()
    }

    fn is_usable(&self, now: Instant) -> bool {
        !self.is_spent && !self.is_silent(now) && self.circuit.is_open()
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
            doubted_since: None,
            used_at: now,
            is_ended: false,
        }
    }

    /// Gives each circuit its standing. Call it before [`Self::wants_attempt`] and [`Self::take`].
    pub(super) fn judge(&mut self, now: Instant) {
        let silent = self.circuits.iter().filter(|pooled| pooled.is_silent(now));
        let asked_at = silent.map(|pooled| pooled.heard_at.max(pooled.asked_at)).max();
        self.doubted_since = self.doubted_since.max(asked_at);
        for pooled in &mut self.circuits {
            pooled.standing = if !pooled.is_usable(now) {
                CircuitStanding::Unusable
            } else if Some(pooled.heard_at) < self.doubted_since {
                CircuitStanding::Doubted
            } else if now >= pooled.outdated_at {
                CircuitStanding::Outdated
            } else {
                CircuitStanding::Fresh
            };
        }
        let missing = self.target(now).saturating_sub(self.fresh_count());
        let newest_first = self.circuits.iter_mut().rev();
        let outdated = newest_first.filter(|pooled| pooled.standing == CircuitStanding::Outdated);
        outdated.skip(missing).for_each(|pooled| pooled.standing = CircuitStanding::Replaced);
    }

    /// Whether another attempt should begin. `attempts` counts the running ones, also if late.
    pub(super) fn wants_attempt(&self, attempts: usize, now: Instant) -> bool {
        self.fresh_count() + self.timely_attempts < self.target(now)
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
            asked_at: now,
            standing: CircuitStanding::Fresh,
            received_cells: None,
            round_trip: Duration::ZERO,
            outdated_at,
            used_at: now,
            is_spent: false,
        });
    }

    /// Whether a circuit will most likely answer.
    pub(super) fn has_circuit(&self, now: Instant) -> bool {
        let is_trusted = |pooled: &&PooledCircuit<C>| Some(pooled.heard_at) >= self.doubted_since;
        self.circuits.iter().filter(is_trusted).any(|pooled| pooled.is_usable(now))
    }

    /// Chooses the circuit with the fewest streams, and then the fastest, for a stream that is
    /// counted in `waiting` and has `tried` these. The caller must then call
    /// [`Self::note_answer`], and [`Self::release`] when the stream ends.
    pub(super) fn take(&mut self, tried: &[u64], wait: StreamWait, now: Instant) -> PoolChoice<C> {
        self.used_at = now;
        let streams_max = self.streams_max(wait, now);
        // A stream does not spend all its BEGINs on circuits that are probably dead.
        let worst =
            if tried.len() < 2 { CircuitStanding::Doubted } else { CircuitStanding::Replaced };
        let usable = self.circuits.iter_mut();
        let usable = usable.filter(|of| of.standing <= worst && !tried.contains(&of.serial));
        let standing = |of: &PooledCircuit<C>| of.standing.max(CircuitStanding::Outdated);
        let Some(best) = usable.min_by_key(|of| (standing(of), of.streams, of.round_trip)) else {
            return PoolChoice::None;
        };
        if streams_max.is_some_and(|max| best.streams >= max) {
            return PoolChoice::Crowded;
        }
        if best.unanswered_begins == 0 {
            best.asked_at = now;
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
        self.judge(now);
        let has_ended = |pooled: &mut PooledCircuit<C>| {
            let has_lingered = pooled.streams == 0
                && now >= pooled.used_at + Duration::from_secs(limits::BACKEND_LINGER_SECONDS);
            // Without a count of cells, a circuit with downloads would look silent too.
            let is_dead = pooled.received_cells.is_some()
                && pooled.silence(now) >= Duration::from_secs(limits::BACKEND_SILENT_SECONDS_MAX);
            !pooled.circuit.is_open()
                || is_dead
                || has_lingered && pooled.standing >= CircuitStanding::Replaced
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

    /// Returns the number of streams from which a circuit is crowded for a further one; `None` if
    /// that stream is not to wait.
    fn streams_max(&self, wait: StreamWait, now: Instant) -> Option<usize> {
        let target = self.target(now);
        if self.fresh_count() >= target || self.circuits.len() >= 2 * self.circuits_max {
            return None;
        }
        let demand = self.demand();
        let share = demand.div_ceil(target);
        match wait {
            StreamWait::NotYet => (demand > limits::BACKEND_UNCROWDED_STREAMS)
                .then(|| share.max(limits::BACKEND_CROWDED_STREAMS)),
            StreamWait::Briefly => Some(share),
            StreamWait::TooLong => None,
        }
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

    fn fresh_count(&self) -> usize {
        self.circuits.iter().filter(|pooled| pooled.standing == CircuitStanding::Fresh).count()
    }

    fn find(&mut self, serial: u64) -> Option<&mut PooledCircuit<C>> {
        self.circuits.iter_mut().find(|pooled| pooled.serial == serial)
    }
}

#[cfg(test)]
mod tests;
