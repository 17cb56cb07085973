//! One of the four second hops is slow, or takes circuits and cannot extend them.

use kit::{Tally, pause};
use rustbalance_lab::rough::{RoughRelay, SLOW};
use support::rough::RoughService;

use super::{assert_full_service, count_creates};
use crate::common::{outcomes, secs};

/// Seconds of load in which the service may find the fault.
const LEARNING: u64 = 20;
/// Seconds of load in which clients and circuits are counted.
const COUNTING: u64 = 70;

/// Gives a second hop a fault, and checks that no relay is added and hardly a client lost. Returns
/// the clients' outcomes, and that hop's percentage of the layer's circuits, once it can be known.
fn under_load(name: &str, fault: impl Fn(&RoughRelay)) -> (Tally, f64) {
    let site = RoughService::start();
    let layer = site.rough.vanguards(2);
    fault(&layer[0]);
    let load = site.load();
    let learned = pause(secs(LEARNING));
    let circuits = count_creates(layer, COUNTING);
    let visits = load.finish();
    let (all, clients) = (outcomes(&visits, ..), outcomes(&visits, learned..));
    println!("{name}: {all}; from {LEARNING} s on {clients}; circuits of the layer: {circuits:?}");
    assert_full_service(&site, &all);
    let total: u32 = circuits.iter().sum();
    assert!(2 * total as usize > clients.len(), "the service has other vanguards");
    (clients, 100.0 * f64::from(circuits[0]) / f64::from(total))
}

#[test]
fn a_slow_vanguard_is_on_the_circuits_of_under_five_clients_in_a_hundred() {
    let (clients, _) = under_load("a slow vanguard", |relay| relay.slow(SLOW));
    let slow = clients.iter().filter(|client| client.is_slow()).count();
    println!("{slow} clients were on a slow circuit");
    assert!(20 * slow < clients.len(), "{clients}");
}

#[test]
fn a_vanguard_that_cannot_extend_gets_under_five_circuits_in_a_hundred() {
    let (_, percent) = under_load("a vanguard cannot extend", |relay| relay.cannot_extend(true));
    assert!(percent < 5.0, "the vanguard has {percent:.1} % of the circuits");
}
