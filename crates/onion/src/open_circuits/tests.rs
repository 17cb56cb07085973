//! Which circuit closes first, and what is recorded of streams.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_types::overload::Shortage;
use tokio::sync::Semaphore;

use rustbalance_tor::engine::Delivery;

use super::{EvictionRank, Flow, ListedCircuit, OpenCircuits, now_ms};
use crate::limits;

/// A circuit that opened at this time, on which so many streams are served.
fn enter(list: &OpenCircuits, serial: u32, opened_ms: u64, streams: usize) -> ListedCircuit<'_> {
    let free = Arc::new(Semaphore::new(5));
    let held = free.try_acquire_many(u32::try_from(streams).expect("a few")).expect("there are 5");
    held.forget();
    let place = list.enter(serial, free, 5, opened_ms);
    if streams > 0 {
        place.circuit.note_used(opened_ms);
    }
    place
}

/// The turns and serials, in the order of closing.
fn turns(
    list: &OpenCircuits,
    places: &[ListedCircuit<'_>],
    now_ms: u64,
    shortage: Shortage,
) -> Vec<(EvictionRank, u32)> {
    let mut all = list.candidates(now_ms, shortage);
    all.sort_by_key(|candidate| (candidate.rank, candidate.order));
    let serial = |candidate: &super::Candidate| {
        let place = places.iter().find(|place| Arc::ptr_eq(&place.circuit, &candidate.circuit));
        place.expect("it is one of them").serial
    };
    all.iter().map(|candidate| (candidate.rank, serial(candidate))).collect()
}

/// A stream whose client takes what is sent, after a wait.
fn download(flow: &Flow, bytes: usize) {
    flow.note_outward(Some(bytes));
    flow.note_outward(None);
}

#[test]
fn who_never_had_a_stream_goes_first_then_the_longest_idle_and_the_busiest_last() {
    use Shortage::{Full, Scarce, Short};
    let list = OpenCircuits::default();
    let begun = 1_000_000;
    let places = [
        enter(&list, 0, begun, 4),
        enter(&list, 1, begun + 1_000, 0),
        enter(&list, 2, begun, 0),
        enter(&list, 3, begun, 0),
        enter(&list, 4, begun, 0),
        enter(&list, 5, begun, 1),
        enter(&list, 6, begun, 1),
    ];
    // These circuits had streams.
    places[3].circuit.note_used(begun + 3_000);
    places[4].circuit.note_used(begun + 2_000);
    let busy: Vec<_> = (0..4).map(|_| places[0].circuit.open_flow()).collect();
    let stuck = places[5].circuit.open_flow();
    let silent = places[6].circuit.open_flow();
    busy.iter().chain([&stuck, &silent]).for_each(|flow| download(flow, 1000));
    silent.note_outward(Some(0));
    let at = |ms, shortage| turns(&list, &places, begun + ms, shortage);
    // The first poll of streams. The last bytes of those that have ended are on their way.
    assert_eq!(at(4_000, Scarce), []);
    let first = at(2_000 + limits::CIRCUIT_ENDED_MS, Scarce);
    assert_eq!(first[..2], [(EvictionRank::Idle, 4), (EvictionRank::Young, 2)]);
    assert_eq!(at(4_000, Full)[..2], [(EvictionRank::Idle, 4), (EvictionRank::Idle, 3)]);
    assert_eq!(at(9_000, Short), []);
    busy.iter().for_each(|flow| download(flow, 1000));
    let now = limits::CIRCUIT_UNUSED_MS + 500;
    assert_eq!(at(now, Short), [(EvictionRank::Unused, 2)]);
    let idle = [
        (EvictionRank::Unused, 2),
        (EvictionRank::Idle, 4),
        (EvictionRank::Idle, 3),
        (EvictionRank::Young, 1),
    ];
    assert_eq!(at(now, Scarce), idle);
    let now = 4_000 + limits::STREAM_STUCK_MS;
    let unused = [(EvictionRank::Unused, 2), (EvictionRank::Unused, 1)];
    assert_eq!(at(now, Short), unused);
    let idle = [(EvictionRank::Idle, 4), (EvictionRank::Idle, 3)];
    let scarce = [&unused[..], &idle, &[(EvictionRank::Stuck, 5)]].concat();
    assert_eq!(at(now, Scarce), scarce);
    busy.iter().for_each(|flow| download(flow, 1000));
    let full = [&scarce[..], &[(EvictionRank::Quiet, 6), (EvictionRank::Moving, 0)]].concat();
    assert_eq!(at(now, Full), full);
    // After a while all of them have been idle for longer than they may.
    let late = now + limits::CIRCUIT_IDLE_MS_MAX;
    busy.iter().for_each(|flow| download(flow, 1000));
    let scarce = at(late, Scarce);
    assert!(
        scarce.contains(&(EvictionRank::Quiet, 6)),
        "a stream that moves nothing keeps none: {scarce:?}"
    );
    assert!(
        scarce.iter().all(|(_, serial)| *serial != 0),
        "the busy one is left alone: {scarce:?}"
    );
    assert_eq!(at(late, Short), [&unused[..], &idle].concat());
    assert!(list.candidates(begun + late, Short).iter().all(|candidate| candidate.overdue));
}

#[test]
fn a_stream_is_stuck_only_while_it_could_move_and_does_not() {
    let list = OpenCircuits::default();
    let place = enter(&list, 0, 1, 1);
    let flow = place.circuit.open_flow();
    let mut now = 1;
    let places = [place];
    let mut stuck = |flow: &Flow, note: fn(&Flow)| {
        note(flow);
        let _ = turns(&list, &places, now, Shortage::Scarce);
        now += limits::STREAM_STUCK_MS;
        !turns(&list, &places, now, Shortage::Scarce).is_empty()
    };
    assert!(!stuck(&flow, |_| {}), "nothing waits");
    assert!(stuck(&flow, |flow| flow.note_outward(None)), "its client takes nothing");
    assert!(!stuck(&flow, |flow| flow.note_outward(Some(9))), "it has taken all");
    assert!(stuck(&flow, |flow| flow.note_inward(Some(9))), "its backend takes nothing");
    assert!(!stuck(&flow, |flow| flow.note_inward(None)), "its backend has taken all");
    assert!(!stuck(&flow, |flow| flow.note_inward(Some(0))), "its client is done");
}

#[test]
fn streams_that_wait_for_a_backend_keep_no_circuit_for_ever() {
    let list = OpenCircuits::default();
    let places = [enter(&list, 0, 1, 1)];
    let at = |now_ms| turns(&list, &places, now_ms, Shortage::Scarce);
    assert_eq!(at(limits::CIRCUIT_IDLE_MS_MIN), []);
    assert_eq!(at(limits::CIRCUIT_IDLE_MS_MAX + 1), [(EvictionRank::Quiet, 0)]);
}

#[test]
fn a_circuit_is_told_once_and_leaves_the_list_when_it_ends() {
    let list = OpenCircuits::default();
    let places = [enter(&list, 0, 1, 0), enter(&list, 1, 1, 0)];
    let closing = |place: &ListedCircuit<'_>| place.circuit.next_request().now_or_never().is_some();
    assert!(list.has(0) && !list.has(4));
    assert!(list.close(0) && !list.close(4));
    assert!(closing(&places[0]) && !closing(&places[1]));
    assert!(!places[0].circuit.request_close());
    let left = turns(&list, &places, 100_000, Shortage::Full);
    assert_eq!(left, [(EvictionRank::Unused, 1)]);
    list.close_all();
    assert!(closing(&places[1]));
    assert_eq!(list.len(), 2);
    drop(places);
    assert_eq!(list.len(), 0);
}

#[test]
fn streams_that_are_gone_take_no_room() {
    let list = OpenCircuits::default();
    let place = enter(&list, 0, 1, 1);
    let _kept = place.circuit.open_flow();
    (0..10_000).for_each(|_| drop(place.circuit.open_flow()));
    let flows = place.circuit.flows.lock().len();
    assert!(flows < 10, "{flows}");
}

#[test]
fn native_circuits_are_bounded_by_the_cores_share_of_the_memory() {
    let circuits = super::OpenCircuits::default();
    let most = |bytes| {
        circuits.set_memory_share(bytes);
        circuits.circuits_max()
    };
    assert_eq!(most(1_200_000_000), 8192);
    circuits.set_native();
    assert_eq!([0, 1_200_000_000, u64::MAX].map(most), [8192, 100_000, 250_000]);
}

#[tokio::test]
async fn a_circuit_is_not_idle_before_its_last_cells_are_acknowledged() {
    let list = OpenCircuits::default();
    let places = [enter(&list, 1, now_ms(), 0)];
    let cells = Cell::new(62);
    let progress = || Delivery { unacknowledged_cells: cells.get(), ..Delivery::default() };
    let mut delivery = Box::pin(places[0].circuit.wait_for_delivery(progress));
    let mut later_ms = now_ms();
    for (left, expected) in [
        (62, vec![]),
        (31, vec![]),
        (31, vec![(EvictionRank::Stuck, 1)]),
        (0, vec![(EvictionRank::Idle, 1)]),
    ] {
        cells.set(left);
        let _ = tokio::time::timeout(Duration::from_secs(1), &mut delivery).await;
        later_ms += 2 * limits::CIRCUIT_ENDED_MS.max(limits::STREAM_STUCK_MS);
        assert_eq!(turns(&list, &places, later_ms, Shortage::Scarce), expected, "{left}");
        assert_eq!(list.is_delivering(Duration::ZERO), left > 0);
    }
}

#[tokio::test]
async fn an_ended_stream_is_awaited_beside_other_streams_but_their_cells_are_not() {
    let list = OpenCircuits::default();
    let place = enter(&list, 1, now_ms(), 1);
    let acknowledged = Cell::new(u32::MAX - 30);
    let progress = || Delivery {
        acknowledged_cells: acknowledged.get(),
        unacknowledged_cells: 62,
        open_streams: 1,
    };
    let mut first = Box::pin(place.circuit.wait_for_delivery(progress));
    let mut is_delivering_after = async |cells: u32| {
        acknowledged.set(acknowledged.get().wrapping_add(cells));
        let _ = tokio::time::timeout(Duration::from_secs(1), &mut first).await;
        list.is_delivering(Duration::ZERO)
    };
    assert!(is_delivering_after(0).await);
    assert!(is_delivering_after(31).await);
    place.circuit.wait_for_delivery(progress).await;
    assert!(is_delivering_after(31).await, "a second stream has ended meanwhile");
    assert!(!is_delivering_after(62).await);
}

#[test]
fn a_circuit_leaves_a_silent_backend_unless_it_has_an_answer_or_an_upload() {
    let list = OpenCircuits::default();
    for (request_bytes, answer_bytes, closes) in
        [(500, 0, true), (500, 1, false), (1 << 20, 0, false)]
    {
        let place = enter(&list, 0, 0, 2);
        place.circuit.open_flow().note_outward(Some(1000));
        let open = place.circuit.open_flow();
        open.note_inward(Some(request_bytes));
        open.note_outward(Some(answer_bytes));
        list.close_if_only_waiting(0);
        assert_eq!(place.circuit.next_request().now_or_never().is_some(), closes);
    }
}
