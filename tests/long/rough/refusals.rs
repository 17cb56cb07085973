//! Guards that refuse CREATEs: a share of them as an overloaded relay does, or all of them as the
//! DoS defence does.

use nix::sys::signal::Signal;
use rustbalance_lab::open_loop::fetch_page;
use rustbalance_lab::wait_until;
use rustbalance_types::clock;
use support::rough::{Outcomes, RoughService, last_for};

/// Seconds in which the service may find out that a guard refuses everything.
const LEARNING: u64 = 15;
/// Seconds in which CREATEs are counted.
const COUNTING: u64 = 40;
/// CREATEs in that time at the rate that the DoS defence allows, and a quarter more.
const CREATES_MAX: u32 = 2 * COUNTING as u32 * 5 / 4;

/// Returns the CREATEs that each guard gets in [`COUNTING`] seconds from now.
fn count_creates(site: &RoughService) -> [u32; 2] {
    let received = || [0, 1].map(|guard| site.rough.guards()[guard].creates().received);
    let before = received();
    last_for(COUNTING);
    let after = received();
    [after[0] - before[0], after[1] - before[1]]
}

#[test]
fn guards_that_refuse_one_circuit_in_twenty_lose_at_most_one_client_in_a_hundred() {
    let site = RoughService::start();
    let guards = site.rough.guards();
    guards.iter().for_each(|guard| guard.refuse(50));
    let load = site.load();
    last_for(90);
    let outcomes = Outcomes::of(&load.finish(), ..);
    let creates: Vec<_> = guards.iter().map(|guard| guard.creates()).collect();
    println!("both guards refuse 5 %: {outcomes}; {creates:?}");
    assert!(creates.iter().all(|creates| creates.refused > 0), "{creates:?}");
    assert!(outcomes.is_full_service(), "{outcomes}\n{}", site.service.log());
    assert_eq!(site.relays_added(), [].into());
}

#[test]
fn a_guard_that_refuses_everything_is_spared_while_the_other_serves() {
    let site = RoughService::start();
    site.rough.guards()[0].refuse(1000);
    let load = site.load();
    last_for(LEARNING);
    let [refusing, healthy] = count_creates(&site);
    let outcomes = Outcomes::of(&load.finish(), ..);
    println!("one guard refuses all: {outcomes}; CREATEs in {COUNTING} s: {refusing}, {healthy}");
    assert!(refusing <= CREATES_MAX && 4 * refusing <= healthy, "{refusing} beside {healthy}");
    assert!(outcomes.is_full_service(), "{outcomes}\n{}", site.service.log());
    assert_eq!(site.relays_added(), [].into());
}

#[test]
fn two_guards_that_refuse_everything_get_about_two_creates_a_second_and_serve_afterwards() {
    let site = RoughService::start();
    let guards = site.rough.guards();
    guards.iter().for_each(|guard| guard.refuse(1000));
    let load = site.load();
    last_for(LEARNING);
    let creates = count_creates(&site);
    guards.iter().for_each(|guard| guard.refuse(0));
    let ended = clock::now();
    last_for(30);
    let requests = load.finish();
    let served = requests.iter().filter(|one| one.result.is_ok() && one.ended > ended);
    let first = served.map(|one| one.ended - ended).min();
    println!(
        "both refuse all: CREATEs in {COUNTING} s: {creates:?}; then a page after {first:.1?}"
    );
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
    wait_until("a page", 60, || fetch_page(&site.clients[0], &site.service.onion).ok())
        .unwrap_or_else(|error| panic!("{error}\n{}", site.service.log()));
}
