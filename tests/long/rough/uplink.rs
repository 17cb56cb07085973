//! The service's uplink drops packets. A guard then holds a link that the service has given up,
//! until its next retransmission; with a second link, its DoS defence marks a busy address.
//!
//! `RUSTBALANCE_OUTAGE_SECONDS` sets another length of the outage, such as 30 or 300.

use std::time::Instant;

use kit::{Visitors, clock, pause};
use support::rough::RoughService;

use super::first_page_after;
use crate::common::{launch_again, loses_at_most, outcomes, secs, variable_or};

/// Seconds of load before the outage, which empty the guards' buckets.
const BEFORE: u64 = 30;
/// Linux's longest time between two retransmissions, and a margin.
const DEAD_LINK_SECONDS_MAX: u64 = 130;

/// Returns the length of the outage. The default exceeds the service's 60 s and Linux's 120 s.
fn outage_seconds() -> u64 {
    variable_or("RUSTBALANCE_OUTAGE_SECONDS", 135)
}

/// Lets the load run from the outage's end until the guards have forgotten the dead links, and
/// checks the recovery.
fn recovers(site: &RoughService, load: Visitors, ended: Instant) {
    let mut links_most = 0;
    let mut second_link_until = 0;
    while clock::since(ended).as_secs() < (second_link_until + 20).clamp(60, DEAD_LINK_SECONDS_MAX)
    {
        let links = site.links_held().into_iter().max().unwrap_or_default();
        links_most = links_most.max(links);
        if links > 1 {
            second_link_until = clock::since(ended).as_secs();
        }
        pause(secs(1));
    }
    let settled = pause(secs(10));
    pause(secs(25));
    let visits = load.finish();
    let first = first_page_after(&visits, ended);
    let soon = outcomes(&visits, ended + secs(20)..settled);
    let at_last = outcomes(&visits, settled..);
    let refused =
        site.rough.all_guards().map(|guard| guard.circuits_refused().expect("a guard answers"));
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
    assert!(loses_at_most(&at_last, 1), "{at_last}\n{log}");
}

#[test]
fn dropped_packets_get_no_address_marked_and_clients_are_served_within_twenty_seconds() {
    let site = RoughService::start();
    let load = site.load();
    let begun = pause(secs(BEFORE));
    site.machine.drop_packets(true);
    let mut not_ready_after = None;
    while clock::since(begun).as_secs() < outage_seconds() {
        if site.service.status()["ready"] == false {
            not_ready_after.get_or_insert(clock::since(begun));
        }
        pause(secs(1));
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
    pause(secs(BEFORE));
    site.machine.drop_packets(true);
    site.service.kill();
    site.machine.forget_connections().expect("the kernel can destroy sockets");
    let ended = pause(secs(outage_seconds()));
    assert_eq!(site.links_held()[..2], [1, 1], "the guards have noticed the power cut");
    site.machine.drop_packets(false);
    launch_again(&site.machine.lab, &mut site.service);
    recovers(&site, load, ended);
}
