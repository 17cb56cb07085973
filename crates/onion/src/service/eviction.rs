//! Closes client circuits to make room: the least useful first, over all cores and services. The
//! drawing lists the kinds of circuits in the order in which they close. Each line starts at the
//! share of the memory budget from which it applies; "..." continues the line above with a shorter
//! time.
//!
//! ```text
//!   held    75 %               90 %            100 %
//!   --------+------------------+---------------+-------------->
//!           never had a stream, for 10 s; the oldest first
//!           without a stream for 60 to 120 s ...
//!                              ... or for 5 s; the longest first
//!                                               ... or at all
//!                              never had a stream, for 5 s
//!                              bytes that do not move; the most first
//!                              streams that move nothing for 60 to 120 s ...
//!                                               ... or for 10 s; the longest first
//!                                               last of all the most bytes
//! ```
//!
//! `components::memory` calls this module once a second. A circuit's memory is an estimate
//! (`crate::open_circuits`). A busy download is closed last, and only while memory is full.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rustbalance_types::overload::Shortage;

use crate::limits;
use crate::open_circuits::{Candidate, EvictionRank, now_ms};
use crate::service::Service;
use crate::table::LocalInstance;

/// Closes circuits without a stream until about `bytes` are freed, and also circuits that have been
/// idle for longer than a shortage allows. Returns the number of closed circuits.
pub fn evict_idle(services: &[Arc<Service>], shortage: Shortage, bytes: u64) -> u64 {
    let ranks = EvictionRank::Unused..=EvictionRank::Young;
    evict(&locals(services), now_ms(), shortage, ranks, bytes, 0)
}

/// Closes circuits with streams until about `bytes` are freed. Circuits whose bytes move are closed
/// only until `excess` bytes are freed. Returns the number of closed circuits.
pub fn evict_holding(
    services: &[Arc<Service>],
    shortage: Shortage,
    (bytes, excess): (u64, u64),
) -> u64 {
    let ranks = EvictionRank::Stuck..=EvictionRank::Moving;
    evict(&locals(services), now_ms(), shortage, ranks, bytes, excess)
}

/// For an instance that is being removed, closes the circuits that have been without a stream for
/// 60 to 120 seconds. Their clients reconnect to the remaining instances.
pub fn close_idle(local: &LocalInstance) {
    let overdue = local.circuits.candidates(now_ms(), Shortage::Short).into_iter();
    for candidate in overdue.filter(|candidate| candidate.overdue) {
        candidate.circuit.tell_to_close();
    }
}

/// On each core that is near its limit of circuits, closes circuits without a stream. If room is
/// scarce, also closes circuits whose streams move nothing. Returns the number of closed circuits.
pub fn make_room(services: &[Arc<Service>]) -> u64 {
    make_room_at(services, now_ms())
}

/// Gives each instance its share of the memory budget. Services on the same core share that memory,
/// as they share the core.
pub fn share_memory(services: &[Arc<Service>], bytes: u64) {
    for locals in services.iter().map(|service| service.local_instances()) {
        locals
            .iter()
            .for_each(|local| local.circuits.set_memory_share(bytes / locals.len() as u64));
    }
}

fn make_room_at(services: &[Arc<Service>], now_ms: u64) -> u64 {
    let mut closed = 0;
    for (service, local) in locals(services) {
        let open = local.circuits_now();
        let most = local.circuits.most();
        let scarce = limits::MEMORY_REFUSE_PERCENT;
        // Times 10,000, so that a percent is a whole number.
        let Some(shortage) = Shortage::of(open * 10_000, most * 10_000, scarce) else { continue };
        let goal = most * limits::SHORT_GOAL_PERCENT / 100;
        let bytes = open.saturating_sub(goal) * local.circuits.circuit_bytes();
        // A core can reach its circuit limit before memory is full, so quiet circuits close as
        // well.
        let last =
            if shortage >= Shortage::Scarce { EvictionRank::Quiet } else { EvictionRank::Young };
        let ranks = EvictionRank::Unused..=last;
        closed += evict(&[(service, local)], now_ms, shortage, ranks, bytes, 0);
    }
    closed
}

/// Returns the number of client circuits plus streams, including those that are still opening.
pub fn circuits_and_streams(services: &[Arc<Service>]) -> u64 {
    let count = |local: &LocalInstance| local.circuits_now() + local.circuits.streams() as u64;
    locals(services).iter().map(|(_, local)| count(local)).sum()
}

fn locals(services: &[Arc<Service>]) -> Vec<(&Service, Arc<LocalInstance>)> {
    let mut instances = Vec::new();
    for service in services {
        instances
            .extend(service.local_instances().iter().map(|local| (&**service, Arc::clone(local))));
    }
    instances
}

/// Closes circuits of these instances whose rank is in `ranks`, until about `bytes` are freed.
/// Circuits whose bytes move close only until `excess` bytes are freed. Returns how many closed.
fn evict(
    locals: &[(&Service, Arc<LocalInstance>)],
    now_ms: u64,
    shortage: Shortage,
    ranks: RangeInclusive<EvictionRank>,
    bytes: u64,
    excess: u64,
) -> u64 {
    let mut due: Vec<(&Service, Candidate)> = Vec::new();
    let mut open = 0;
    for (service, local) in locals {
        open += local.circuits.len();
        let candidates = local.circuits.candidates(now_ms, shortage).into_iter();
        let of_range = candidates.filter(|candidate| ranks.contains(&candidate.turn));
        due.extend(of_range.map(|candidate| (*service, candidate)));
    }
    due.sort_by_key(|(_, candidate)| (candidate.turn, candidate.order));
    let at_once = (open / limits::EVICT_ONE_OF).max(limits::EVICT_AT_ONCE_MIN);
    let mut freed = 0;
    let mut closed = 0;
    for (service, candidate) in due {
        if closed >= at_once as u64 {
            break;
        }
        let bytes = if candidate.turn == EvictionRank::Moving { excess } else { bytes };
        let wanted = freed < bytes;
        if (wanted || candidate.overdue) && candidate.circuit.tell_to_close() {
            freed += candidate.bytes;
            closed += 1;
            service.dispatcher.overload.note_closed(candidate.turn.reason());
        }
    }
    closed
}

#[cfg(test)]
mod tests;
