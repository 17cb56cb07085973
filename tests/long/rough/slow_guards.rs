//! Both guards are flooded with handshakes: a CREATE waits or is refused, and all other cells pass.

use rustbalance_lab::rough::FLOODED;
use support::rough::{Outcomes, RoughService, last_for};
use support::service::sum_of_instances;

/// Seconds of load in which the service may find a fault, as in `vanguards`.
const LEARNING: u64 = 20;
/// Seconds of load in which clients and circuits are counted.
const COUNTING: u64 = 40;

fn start_with_slow_guards() -> RoughService {
    let site = RoughService::start();
    site.rough.guards().iter().for_each(|guard| guard.delay_creates(FLOODED));
    site
}

#[test]
fn a_vanguard_that_hangs_behind_slow_guards_gets_under_five_circuits_in_a_hundred() {
    let site = start_with_slow_guards();
    let layer = site.rough.vanguards(2);
    let received = || Vec::from_iter(layer.iter().map(|relay| relay.creates().received));
    let load = site.load();
    last_for(10);
    // A frozen relay would not count its circuits.
    layer[0].cannot_extend(true);
    let learned = last_for(LEARNING);
    let before = received();
    last_for(COUNTING);
    let circuits = Vec::from_iter(received().iter().zip(before).map(|(now, then)| now - then));
    let requests = load.finish();
    let all = Outcomes::of(&requests, ..);
    let outcomes = Outcomes::of(&requests, learned..);
    println!("{all}; from {LEARNING} s on {outcomes}; circuits of the layer: {circuits:?}");
    assert!(20 * circuits[0] < circuits.iter().sum(), "{circuits:?}");
    assert!(outcomes.is_full_service(), "{outcomes}\n{}", site.service.log());
    assert_eq!(site.relays_added(), [].into());
}

#[test]
fn slow_guards_that_refuse_half_of_the_circuits_hold_no_client_back() {
    let site = start_with_slow_guards();
    let guards = site.rough.guards();
    guards.iter().for_each(|guard| guard.refuse(500));
    let load = site.load();
    last_for(LEARNING + COUNTING);
    let outcomes = Outcomes::of(&load.finish(), ..);
    let creates = Vec::from_iter(guards.iter().map(|guard| guard.creates()));
    let throttled = sum_of_instances(&site.service.service_status(), "rendezvous_braked_total");
    println!("{outcomes}; {throttled} held back; {creates:?}");
    assert!(creates.iter().all(|creates| creates.refused > 20), "{creates:?}");
    let log = site.service.log();
    assert!(throttled == 0 && !log.contains("a guard refuses circuits"), "{throttled}\n{log}");
    assert!(outcomes.is_full_service(), "{outcomes}\n{log}");
    assert_eq!(site.relays_added(), [].into());
    assert_eq!(site.marked_by(), [""; 0]);
}
