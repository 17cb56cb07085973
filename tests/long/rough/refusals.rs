//! Guards that refuse CREATEs: a share of them as an overloaded relay does, or all of them as the
//! DoS defence does.

use kit::{Signal, clock, fetch_page, pause};
use support::rough::RoughService;

use super::{assert_full_service, count_creates, first_page_after};
use crate::common::{outcomes, secs};

/// Seconds in which the service may find out that a guard refuses everything.
const LEARNING: u64 = 15;
/// Seconds in which CREATEs are counted.
const COUNTING: u64 = 40;
/// CREATEs in that time at the rate that the DoS defence allows, and a quarter more.
const CREATES_MAX: u32 = 2 * COUNTING as u32 * 5 / 4;

#[test]
fn guards_that_refuse_one_circuit_in_twenty_lose_at_most_one_client_in_a_hundred() {
    let site = RoughService::start();
    let guards = site.rough.guards();
    guards.iter().for_each(|guard| guard.refuse(50));
    let load = site.load();
    pause(secs(90));
    let clients = outcomes(&load.finish(), ..);
    let creates = Vec::from_iter(guards.iter().map(|guard| guard.creates()));
    println!("both guards refuse 5 %: {clients}; {creates:?}");
    assert!(creates.iter().all(|creates| creates.refused > 0), "{creates:?}");
    assert_full_service(&site, &clients);
}

#[test]
fn a_guard_that_refuses_everything_is_spared_while_the_other_serves() {
    let site = RoughService::start();
    site.rough.guards()[0].refuse(1000);
    let load = site.load();
    pause(secs(LEARNING));
    let creates = count_creates(site.rough.guards(), COUNTING);
    let clients = outcomes(&load.finish(), ..);
    println!("one guard refuses all: {clients}; CREATEs in {COUNTING} s: {creates:?}");
    assert!(creates[0] <= CREATES_MAX && 4 * creates[0] <= creates[1], "{creates:?}");
    assert_full_service(&site, &clients);
}

#[test]
fn two_guards_that_refuse_everything_get_about_two_creates_a_second_and_serve_afterwards() {
    let site = RoughService::start();
    let guards = site.rough.guards();
    guards.iter().for_each(|guard| guard.refuse(1000));
    let load = site.load();
    pause(secs(LEARNING));
    let creates = count_creates(guards, COUNTING);
    guards.iter().for_each(|guard| guard.refuse(0));
    let ended = clock::now();
    pause(secs(30));
    let first = first_page_after(&load.finish(), ended);
    println!("both refuse all: CREATEs in {COUNTING} s: {creates:?}; a page after {first:.1?}");
    assert!(creates[0] + creates[1] <= CREATES_MAX, "{creates:?}");
    assert!(first.is_some(), "no client was served afterwards\n{}", site.service.log());
    assert_eq!(site.relays_added(), [].into());
}

#[test]
fn a_new_process_that_gets_no_circuit_ends_with_the_reason_and_the_old_one_serves() {
    let site = RoughService::start();
    let guards = site.rough.guards();
    guards.iter().for_each(|guard| guard.refuse(1000));
    let begun = clock::now();
    site.service.signal(Signal::SIGUSR2);
    for line in ["this process continues", "no introduction point within 20 s: the guards refuse"] {
        site.service.wait_for_log(line, 60);
    }
    println!("the upgrade has failed after {:.1?}", clock::since(begun));
    guards.iter().for_each(|guard| guard.refuse(0));
    let RoughService { service, clients, .. } = &site;
    service.wait_until("a page", 60, || fetch_page(&clients[0], &service.onion).ok());
}
