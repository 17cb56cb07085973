//! Closes client circuits to make room: the least useful first, over all cores and services.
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
//! `components::memory` calls it once a second. What a circuit holds is an estimate
//! (`super::open`). A busy download, whose bytes move, comes last: only while memory is full.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rustbalance_types::overload::Shortage;

use crate::limits;
use crate::open_circuits::{Candidate, EvictionRank, now_ms};
use crate::service::Service;
use crate::table::LocalInstance;

/// Close circuits without a stream until about so many bytes are given back, and all those that
/// have been without a stream for longer than is allowed while memory is short; how many.
pub fn evict_idle(services: &[Arc<Service>], shortage: Shortage, bytes: u64) -> u64 {
    let turns = EvictionRank::Unused..=EvictionRank::Young;
    evict(&locals(services), now_ms(), shortage, turns, bytes, 0)
}

/// Close circuits whose streams hold the most until about so many bytes are given back, `excess` of
/// them from circuits whose bytes move; how many.
pub fn evict_holding(
    services: &[Arc<Service>],
    shortage: Shortage,
    (bytes, excess): (u64, u64),
) -> u64 {
    let turns = EvictionRank::Stuck..=EvictionRank::Moving;
    evict(&locals(services), now_ms(), shortage, turns, bytes, excess)
}

/// Close the circuits of an instance that leaves which have been without a stream for 60 to 120
/// seconds: their clients make new ones, to the instances that stay.
pub fn close_idle(local: &LocalInstance) {
    let overdue = local.circuits.candidates(now_ms(), Shortage::Short).into_iter();
    for candidate in overdue.filter(|candidate| candidate.overdue) {
        candidate.circuit.tell_to_close();
    }
}

/// On each core that has nearly as many circuits as it may: close circuits without a stream, and,
/// when room is scarce, those whose streams move nothing.
pub fn make_room(services: &[Arc<Service>]) -> u64 {
    make_room_at(services, now_ms())
}

/// Give each instance its share of the memory budget. Services share it, as they share the core.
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
        // A core can be full of circuits before memory is: those that move nothing close as well.
        let last =
            if shortage >= Shortage::Scarce { EvictionRank::Quiet } else { EvictionRank::Young };
        let turns = EvictionRank::Unused..=last;
        closed += evict(&[(service, local)], now_ms, shortage, turns, bytes, 0);
    }
    closed
}

/// How many client circuits and streams there are, together; with those that are still opening.
pub fn circuits_and_streams(services: &[Arc<Service>]) -> u64 {
    let of = |local: &LocalInstance| local.circuits_now() + local.circuits.streams() as u64;
    locals(services).iter().map(|(_, local)| of(local)).sum()
}

fn locals(services: &[Arc<Service>]) -> Vec<(&Service, Arc<LocalInstance>)> {
    let mut all = Vec::new();
    for service in services {
        all.extend(service.local_instances().iter().map(|local| (&**service, Arc::clone(local))));
    }
    all
}

/// Close circuits of these instances whose rank is in `turns`, until about `bytes` are given back;
/// circuits whose bytes move close only until `excess`. Returns how many.
fn evict(
    locals: &[(&Service, Arc<LocalInstance>)],
    now_ms: u64,
    shortage: Shortage,
    turns: RangeInclusive<EvictionRank>,
    bytes: u64,
    excess: u64,
) -> u64 {
    let mut due: Vec<(&Service, Candidate)> = Vec::new();
    let mut open = 0;
    for (service, local) in locals {
        open += local.circuits.len();
        let candidates = local.circuits.candidates(now_ms, shortage).into_iter();
        let of_range = candidates.filter(|candidate| turns.contains(&candidate.turn));
        due.extend(of_range.map(|candidate| (*service, candidate)));
    }
    due.sort_by_key(|(_, candidate)| (candidate.turn, candidate.order));
    let at_once = (open / limits::EVICT_ONE_OF).max(limits::EVICT_AT_ONCE_MIN);
    let mut given_back = 0;
    let mut closed = 0;
    for (service, candidate) in due {
        if closed >= at_once as u64 {
            break;
        }
        let bytes = if candidate.turn == EvictionRank::Moving { excess } else { bytes };
        let wanted = given_back < bytes;
        if (wanted || candidate.overdue) && candidate.circuit.tell_to_close() {
            given_back += candidate.bytes;
            closed += 1;
            service.dispatcher.overload.note_closed(candidate.turn.reason());
        }
    }
    closed
}

#[cfg(test)]
mod tests;
