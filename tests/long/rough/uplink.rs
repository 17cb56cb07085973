//! The service's uplink drops packets. A guard then holds a link that the service has given up,
//! until its next retransmission; with a second link, its DoS defence marks a busy address.
//!
//! `RUSTBALANCE_OUTAGE_SECONDS` sets another length of the outage, such as 30 or 300.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rustbalance_lab::open_loop::OpenLoop;
use rustbalance_types::clock;
use support::rough::{Outcomes, RoughService, last_for};
use support::service::Service;

/// Seconds of load before the outage, which empty the guards' buckets.
const BEFORE: u64 = 30;
/// Linux's longest time between two retransmissions, and a margin.
const DEAD_LINK_SECONDS_MAX: u64 = 130;

/// Returns the length of the outage. The default exceeds the service's 60 s and Linux's 120 s.
fn outage_seconds() -> u64 {
    let asked = std::env::var("RUSTBALANCE_OUTAGE_SECONDS");
    asked.map_or(135, |seconds| seconds.parse().expect("the variable is a number"))
}

/// Lets the load run from the outage's end until the guards have forgotten the dead links, and
/// checks the recovery.
fn recovers(site: &RoughService, load: OpenLoop, ended: Instant) {
    let mut links_most = 0;
    let mut second_link_until = 0;
    while clock::since(ended).as_secs() < (second_link_until + 20).clamp(60, DEAD_LINK_SECONDS_MAX)
    {
        let links = site.links_held().into_iter().max().unwrap_or_default();
        links_most = links_most.max(links);
        if links > 1 {
            second_link_until = clock::since(ended).as_secs();
        }
        last_for(1);
    }
    let settled = last_for(10);
    last_for(25);
    let requests = load.finish();
    let served = requests.iter().filter(|one| one.result.is_ok() && one.ended > ended);
    let first = served.map(|one| one.ended - ended).min();
    let soon = Outcomes::of(&requests, ended + Duration::from_secs(20)..settled);
    let at_last = Outcomes::of(&requests, settled..);
    let refused = site.rough.all_guards().map(|guard| guard.circuits_refused().expect("it tells"));
    let refused: u64 = refused.sum();
    println!(
        "after {} s of outage: first page after {first:.1?}; from 20 s on {soon}; at last \
         {at_last}; a guard held up to {links_most} links, a second one until {second_link_until} \
         s; marked by {:?}; {refused} circuits refused; relays added: {:?}",
        outage_seconds(),
        site.marked_by(),
        site.relays_added()
    );
    let log = site.service.log();
    assert!(site.marked_by().is_empty() && refused == 0, "the address was marked\n{log}");
    assert!(first.is_some_and(|time| time.as_secs() < 20), "first page: {first:?}\n{log}");
    assert!(at_last.is_full_service(), "{at_last}\n{log}");
}

#[test]
fn dropped_packets_get_no_address_marked_and_clients_are_served_within_twenty_seconds() {
    let site = RoughService::start();
    let load = site.load();
    last_for(BEFORE);
    site.machine.drop_packets(true);
    let begun = clock::now();
    let mut not_ready_after = None;
    while clock::since(begun).as_secs() < outage_seconds() {
        if site.service.status()["ready"] == false {
            not_ready_after.get_or_insert(clock::since(begun));
        }
        last_for(1);
    }
    site.machine.drop_packets(false);
    println!("not ready after {not_ready_after:.1?}");
    recovers(&site, load, clock::now());
    assert!(not_ready_after.is_some(), "the service was ready without a network");
    assert_eq!(site.service.status()["ready"], true);
}

#[test]
fn a_restart_after_a_power_cut_gets_no_address_marked() {
    let mut site = RoughService::start();
    let load = site.load();
    last_for(BEFORE);
    site.machine.drop_packets(true);
    site.service.signal(Signal::SIGKILL);
    site.service.wait(30);
    site.machine.forget_connections().expect("the kernel can destroy sockets");
    let ended = last_for(outage_seconds());
    assert_eq!(site.links_held()[..2], [1, 1], "the guards have noticed the power cut");
    site.machine.drop_packets(false);
    site.service = Service::start_closed(&site.machine.lab, &site.spec, site.service.take_dir());
    recovers(&site, load, ended);
}
