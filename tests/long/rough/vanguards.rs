//! One of the four second hops is slow, or takes circuits and cannot extend them.

use rustbalance_lab::rough::{RoughRelay, SLOW};
use support::rough::{Outcomes, RoughService, last_for};

/// Seconds of load in which the service may find the fault.
const LEARNING: u64 = 20;
/// Seconds of load in which clients and circuits are counted.
const COUNTING: u64 = 70;

/// Gives a second hop a fault, and checks that no relay is added and hardly a client lost. Returns
/// the clients' outcomes, and that hop's percentage of the layer's circuits, once it can be known.
fn under_load(name: &str, fault: impl Fn(&RoughRelay)) -> (Outcomes, f64) {
    let site = RoughService::start();
    let layer = site.rough.vanguards(2);
    let received = || layer.iter().map(|relay| relay.creates().received).collect::<Vec<_>>();
    fault(&layer[0]);
    let load = site.load();
    let learned = last_for(LEARNING);
    let before = received();
    last_for(COUNTING);
    let circuits: Vec<u32> = received().iter().zip(before).map(|(now, then)| now - then).collect();
    let requests = load.finish();
    let all = Outcomes::of(&requests, ..);
    let outcomes = Outcomes::of(&requests, learned..);
    println!("{name}: {all}; from {LEARNING} s on {outcomes}; circuits of the layer: {circuits:?}");
    assert!(all.is_full_service(), "{all}\n{}", site.service.log());
    assert_eq!(site.relays_added(), [].into());
    let total: u32 = circuits.iter().sum();
    assert!(2 * total as usize > outcomes.offered, "the service has other vanguards");
    (outcomes, 100.0 * f64::from(circuits[0]) / f64::from(total))
}

#[test]
fn a_slow_vanguard_is_on_the_circuits_of_under_five_clients_in_a_hundred() {
    let (outcomes, _) = under_load("a slow vanguard", |relay| relay.slow(SLOW));
    assert!(20 * outcomes.slow < outcomes.offered, "{outcomes}");
}

#[test]
fn a_vanguard_that_cannot_extend_gets_under_five_circuits_in_a_hundred() {
    let (_, percent) = under_load("a vanguard cannot extend", |relay| relay.cannot_extend(true));
    assert!(percent < 5.0, "the vanguard has {percent:.1} % of the circuits");
}
