//! Closes client circuits to make room: the least useful first, over all cores and services.
//!
//! The table lists the kinds of circuits in the order in which they are closed. The three middle
//! columns are levels of use of the memory budget: `Shortage::Short`, `Scarce` and `Full`. Their
//! entries say how long a circuit must have been in its state before it may be closed at that
//! level; a dash means never. The last column gives the order among circuits of one kind.
//!
//! | kind of circuit | from 75 % | from 90 % | from 100 % | first to close |
//! |---|---|---|---|---|
//! | `Unused`: never had a stream | 10 s | 10 s | 10 s | the oldest |
//! | `Idle`: its streams have ended | 60 to 120 s | 5 s | 0 s | the longest idle |
//! | `Young`: is new, and has no stream yet | - | 5 s | 5 s | the oldest |
//! | `Stuck`: a stream is blocked | - | 10 s | 10 s | the one with the most blocked bytes |
//! | `Quiet`: its streams transfer nothing | - | 60 to 120 s | 10 s | the longest quiet |
//! | `Moving`: its streams transfer bytes | - | - | 0 s | the one with the most queued bytes |
//!
//! The kinds are the variants of `EvictionRank`. `node::memory` calls this module once a
//! second. The memory that a circuit uses is estimated by `crate::open_circuits`. A busy download
//! is closed last, and only while memory is full.

use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::overload::Shortage;

use crate::instance_table::LocalInstance;
use crate::limits;
use crate::open_circuits::{Candidate, EvictionRank, now_ms};
use crate::service::Service;

/// Closes circuits without a stream until about `bytes` are freed, and also all circuits that have
/// been idle for 60 to 120 seconds. Returns the number of closed circuits.
pub fn evict_idle(services: &[Arc<Service>], shortage: Shortage, bytes: u64) -> u64 {
    let ranks = EvictionRank::Unused..=EvictionRank::Young;
    evict(&locals(services), now_ms(), shortage, ranks, bytes, 0)
}

/// Closes circuits that have open streams, and returns how many it closed. Circuits that transfer
/// nothing are closed until about `bytes` are freed. Circuits that still transfer data are closed
/// only until `excess` bytes are freed, which is the amount by which the process exceeds its
/// budget.
pub fn evict_holding(
    services: &[Arc<Service>],
    shortage: Shortage,
    (bytes, excess): (u64, u64),
) -> u64 {
    let ranks = EvictionRank::Stuck..=EvictionRank::Moving;
    evict(&locals(services), now_ms(), shortage, ranks, bytes, excess)
}

/// For an instance that is being removed, closes the *overdue* circuits: those that have been
/// without a stream for 60 to 120 seconds. Their clients reconnect to the remaining instances.
pub fn close_idle(local: &LocalInstance) {
    let overdue = local.circuits.candidates(now_ms(), Shortage::Short).into_iter();
    for candidate in overdue.filter(|candidate| candidate.overdue) {
        candidate.circuit.request_close();
    }
}

/// In the old process of an upgrade, closes the circuits that have been without a stream for
/// `time`. Their clients reconnect to the new process.
pub fn close_idle_for(service: &Service, time: Duration) {
    for local in service.table.local_instances().iter() {
        for candidate in local.circuits.candidates(now_ms(), Shortage::Full) {
            let Reverse(idle_ms) = candidate.order;
            if candidate.rank <= EvictionRank::Young && Duration::from_millis(idle_ms) >= time {
                candidate.circuit.request_close();
            }
        }
    }
}

/// On each core that is near its limit of circuits, closes circuits without a stream. If the core
/// will soon have to refuse clients (`Shortage::Scarce`), also closes circuits whose streams
/// transfer nothing. Returns how many were closed.
pub fn make_room(services: &[Arc<Service>]) -> u64 {
    make_room_at(services, now_ms())
}

/// Divides the memory budget of `bytes` evenly among the instances of each service. The budget is
/// not divided among the services: instances on the same core use the same memory.
pub fn share_memory(services: &[Arc<Service>], bytes: u64) {
    for locals in services.iter().map(|service| service.table.local_instances()) {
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
        let scarce_percent = limits::MEMORY_REFUSE_PERCENT;
        // Both counts are scaled by 10,000, because `Shortage::of` divides in whole numbers.
        let Some(shortage) = Shortage::of(open * 10_000, max * 10_000, scarce_percent) else {
            continue;
        };
        let target_circuits = max * limits::SHORT_GOAL_PERCENT / 100;
        let bytes = open.saturating_sub(target_circuits) * local.circuits.circuit_bytes();
        // A core can reach its circuit limit before memory is full, so circuits whose streams
        // transfer nothing may have to close here too.
        let last_rank =
            if shortage >= Shortage::Scarce { EvictionRank::Quiet } else { EvictionRank::Young };
        let ranks = EvictionRank::Unused..=last_rank;
        closed += evict(&[(service, local)], now_ms, shortage, ranks, bytes, 0);
    }
    closed
}

/// Returns the number of client circuits plus streams, including those that are still opening.
pub fn circuits_and_streams(services: &[Arc<Service>]) -> u64 {
    let count = |local: &LocalInstance| local.circuits_now() + local.circuits.streams() as u64;
    locals(services).iter().map(|(_, local)| count(local)).sum()
}

/// Returns every in-process instance, each with its service.
fn locals(services: &[Arc<Service>]) -> Vec<(&Service, Arc<LocalInstance>)> {
    let mut instances = Vec::new();
    for service in services {
        instances.extend(
            service.table.local_instances().iter().map(|local| (&**service, Arc::clone(local))),
        );
    }
    instances
}

/// Closes circuits of these instances whose kind (*rank*) is in `ranks`, until about `bytes` are
/// freed. Circuits that transfer data close only until `excess` bytes are freed. Overdue circuits
/// (see [`close_idle`]) close even if enough is freed. One call closes only a limited number of
/// circuits. Returns how many closed.
fn evict(
    locals: &[(&Service, Arc<LocalInstance>)],
    now_ms: u64,
    shortage: Shortage,
    ranks: RangeInclusive<EvictionRank>,
    bytes: u64,
    excess: u64,
) -> u64 {
    let mut closable: Vec<(&Service, Candidate)> = Vec::new();
    let mut open = 0;
    for (service, local) in locals {
        open += local.circuits.len();
        let candidates = local.circuits.candidates(now_ms, shortage).into_iter();
        let in_range = candidates.filter(|candidate| ranks.contains(&candidate.rank));
        closable.extend(in_range.map(|candidate| (*service, candidate)));
    }
    closable.sort_by_key(|(_, candidate)| (candidate.rank, candidate.order));
    let closed_max = (open / limits::EVICT_ONE_OF).max(limits::EVICT_AT_ONCE_MIN);
    let mut freed = 0;
    let mut closed = 0;
    for (service, candidate) in closable {
        if closed >= closed_max as u64 {
            break;
        }
        let bytes = if candidate.rank == EvictionRank::Moving { excess } else { bytes };
        let needs_more = freed < bytes;
        if (needs_more || candidate.overdue) && candidate.circuit.request_close() {
            freed += candidate.bytes;
            closed += 1;
            service.dispatcher.overload.note_closed(candidate.rank.reason());
        }
    }
    closed
}

#[cfg(test)]
mod tests;
