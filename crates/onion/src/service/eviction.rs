//! Closes client circuits to make room: the least useful first, over all cores and services.
//!
//! The table lists the kinds of circuits in the order in which they close. A time says how long a
//! circuit must have been in that state before it may close, when so much of the memory budget is
//! used. A dash means that the kind is not closed.
//!
//! | circuit | from 75 % | from 90 % | from 100 % | first to close |
//! |---|---|---|---|---|
//! | never had a stream | 10 s | 10 s | 10 s | the oldest |
//! | its streams have ended | 60 to 120 s | 5 s | 0 s | the longest idle |
//! | is new, and never had a stream | - | 5 s | 5 s | the oldest |
//! | has a blocked stream that transfers nothing | - | 10 s | 10 s | the most stuck bytes |
//! | its streams transfer nothing | - | 60 to 120 s | 10 s | the longest quiet |
//! | its streams transfer bytes | - | - | 0 s | the most queued bytes |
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

/// Closes circuits without a stream until about `bytes` are freed, and also all circuits that have
/// been idle for 60 to 120 seconds. Returns the number of closed circuits.
pub fn evict_idle(services: &[Arc<Service>], shortage: Shortage, bytes: u64) -> u64 {
    let ranks = EvictionRank::Unused..=EvictionRank::Young;
    evict(&locals(services), now_ms(), shortage, ranks, bytes, 0)
}

/// Closes circuits that are holding streams, until about `bytes` are freed. Circuits that still
/// transfer data are closed only until `excess` bytes, the amount above the budget, are freed.
/// Returns the number of closed circuits.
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
        candidate.circuit.request_close();
    }
}

/// On each core that is near its limit of circuits, closes circuits without a stream. If room is
/// scarce, also closes circuits whose streams transfer nothing. Returns how many were closed.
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
        let max = local.circuits.circuits_max();
        let scarce = limits::MEMORY_REFUSE_PERCENT;
        // Times 10,000, so that a percent is a whole number.
        let Some(shortage) = Shortage::of(open * 10_000, max * 10_000, scarce) else { continue };
        let goal = max * limits::SHORT_GOAL_PERCENT / 100;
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
/// Circuits that transfer data close only until `excess` bytes are freed. Returns how many closed.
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
        let of_range = candidates.filter(|candidate| ranks.contains(&candidate.rank));
        due.extend(of_range.map(|candidate| (*service, candidate)));
    }
    due.sort_by_key(|(_, candidate)| (candidate.rank, candidate.order));
    let closed_max = (open / limits::EVICT_ONE_OF).max(limits::EVICT_AT_ONCE_MIN);
    let mut freed = 0;
    let mut closed = 0;
    for (service, candidate) in due {
        if closed >= closed_max as u64 {
            break;
        }
        let bytes = if candidate.rank == EvictionRank::Moving { excess } else { bytes };
        let wanted = freed < bytes;
        if (wanted || candidate.overdue) && candidate.circuit.request_close() {
            freed += candidate.bytes;
            closed += 1;
            service.dispatcher.overload.note_closed(candidate.rank.reason());
        }
    }
    closed
}

#[cfg(test)]
mod tests;
