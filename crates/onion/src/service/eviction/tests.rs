//! How many circuits close, of which services, and for which reason.

use std::sync::Arc;

use futures::FutureExt as _;
use rustbalance_types::overload::{ClosedFor, Overload, Shortage};
use tokio::sync::Semaphore;

use super::{EvictionRank, evict, locals, make_room_at};
use crate::{Service, ServiceSettings, limits};

/// A service with two instances.
fn service(overload: &Arc<Overload>) -> Arc<Service> {
    let settings = ServiceSettings::for_tests("main");
    Service::for_tests(settings, 2, Vec::new(), Arc::clone(overload))
}

/// The streams that a circuit may have.
const STREAMS: usize = 8;

/// The permits of a circuit without a stream.
fn streams() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(STREAMS))
}

/// Circuits that opened at time 0 are old by then.
const LATER_MS: u64 = limits::CIRCUIT_UNUSED_MS + 1000;

#[test]
fn as_many_close_as_give_back_what_is_wanted_the_oldest_first_and_not_all_at_once() {
    let overload = Arc::new(Overload::default());
    let services = [service(&overload), service(&overload)];
    let locals = locals(&services);
    let place = |serial: u32| {
        let local = &locals[serial as usize % locals.len()].1;
        local.circuits.enter(serial, streams(), STREAMS, 1000 - u64::from(serial))
    };
    let places: Vec<_> = (0..400).map(place).collect();
    let closed =
        || places.iter().map(|place| place.circuit.next_request().now_or_never().is_some());
    let unused = EvictionRank::Unused..=EvictionRank::Young;
    let wanted = 3 * limits::CIRCUIT_BYTES - 1;
    let close = |now_ms, bytes| evict(&locals, now_ms, Shortage::Short, unused.clone(), bytes, 0);
    assert_eq!(close(LATER_MS, wanted), 3);
    assert_eq!(closed().collect::<Vec<_>>()[397..], [true; 3]);
    assert_eq!(closed().filter(|closed| *closed).count(), 0, "each is told once");
    assert_eq!(close(LATER_MS, u64::MAX), 400 / limits::EVICT_ONE_OF as u64);
    // All of them have been idle for too long, so they close even if no bytes are wanted.
    let late = LATER_MS + limits::CIRCUIT_IDLE_MS_MAX;
    assert_eq!(close(late, 0), 400 / limits::EVICT_ONE_OF as u64);
    let counted = [ClosedFor::Unused, ClosedFor::Idle, ClosedFor::Bytes];
    assert_eq!(counted.map(|reason| overload.closed_total(reason)), [103, 0, 0]);
}

#[test]
fn a_core_that_has_nearly_as_many_circuits_as_it_may_makes_room_for_new_clients() {
    let overload = Arc::new(Overload::default());
    let services = [service(&overload)];
    let local = &services[0].table.local_instances()[0];
    let most = u32::try_from(limits::RENDEZVOUS_OPEN_MAX).expect("a few thousand");
    let open: Vec<_> = (0..most)
        .map(|serial| {
            (local.counters.open_rendezvous(), local.circuits.enter(serial, streams(), STREAMS, 0))
        })
        .collect();
    assert_eq!(make_room_at(&services, LATER_MS), u64::from(most) / limits::EVICT_ONE_OF as u64);
    drop(open);
    assert_eq!(make_room_at(&services, LATER_MS), 0);
}

#[test]
fn what_moves_closes_only_for_what_is_above_the_budget() {
    let overload = Arc::new(Overload::default());
    let services = [service(&overload)];
    let locals = locals(&services);
    let places: Vec<_> = (0..4)
        .map(|serial| {
            let free = streams();
            let place = locals[0].1.circuits.enter(serial, Arc::clone(&free), STREAMS, 0);
            free.try_acquire().expect("there are 8").forget();
            place.circuit.note_used(1);
            let flow = place.circuit.open_flow();
            flow.note_outward(Some(1));
            flow.note_outward(None);
            (place, flow)
        })
        .collect();
    let holding = || EvictionRank::Stuck..=EvictionRank::Moving;
    let close = |ms, excess| evict(&locals, ms, Shortage::Full, holding(), u64::MAX, excess);
    // The bytes of one of them move all the time.
    assert_eq!(close(1000, 0), 0);
    places[2].1.note_outward(Some(1));
    let later = 1000 + limits::STREAM_STUCK_MS;
    assert_eq!(close(later, 0), 3);
    assert_eq!(close(later, 1), 1);
    assert_eq!(overload.closed_total(ClosedFor::Bytes), 4);
}
