//! Both guards are flooded with handshakes: a CREATE waits or is refused, and all other cells pass.

use kit::{assert_lacks, pause};
use rustbalance_lab::rough::FLOODED;
use support::rough::RoughService;

use super::{assert_full_service, count_creates};
use crate::common::{outcomes, secs};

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
    let load = site.load();
    pause(secs(10));
    // A frozen relay would not count its circuits.
    layer[0].cannot_extend(true);
    let learned = pause(secs(LEARNING));
    let circuits = count_creates(layer, COUNTING);
    let visits = load.finish();
    let (all, clients) = (outcomes(&visits, ..), outcomes(&visits, learned..));
    println!("{all}; from {LEARNING} s on {clients}; circuits of the layer: {circuits:?}");
    assert!(20 * circuits[0] < circuits.iter().sum(), "{circuits:?}");
    assert_full_service(&site, &clients);
}

#[test]
fn slow_guards_that_refuse_half_of_the_circuits_hold_no_client_back() {
    let site = start_with_slow_guards();
    let guards = site.rough.guards();
    guards.iter().for_each(|guard| guard.refuse(500));
    let load = site.load();
    pause(secs(LEARNING + COUNTING));
    let clients = outcomes(&load.finish(), ..);
    let creates = Vec::from_iter(guards.iter().map(|guard| guard.creates()));
    let throttled: u64 = site.service.counts("rendezvous_braked_total").iter().sum();
    println!("{clients}; {throttled} held back; {creates:?}");
    assert!(creates.iter().all(|creates| creates.refused > 20), "{creates:?}");
    assert_eq!(throttled, 0, "{}", site.service.log());
    assert_lacks(&site.service.log(), &["a guard refuses circuits"]);
    assert_full_service(&site, &clients);
    assert_eq!(site.marked_by(), [""; 0]);
}
