//! Days of publishing, driven by events and by a simulated clock: a publisher, points that come and
//! go, HSDirs that take, refuse or do not answer, a directory that changes every hour, hours
//! without one, and another process that takes over, and then goes on or fails.
//!
//! Nothing here waits or uses a network: the directory is arti's for tests, HSDirs are entries of a
//! map, counters and the list of published descriptors are files. The rng has a seed, which is
//! printed; with the same seed in `RUSTBALANCE_TEST_SEED` a run is repeated.

mod cluster;
mod frontend;
mod hsdirs;
mod protections;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rustbalance_vault::{Locked, ServiceKeys};

use self::world::{Begun, DAY, HOUR, MINUTE, QUIET, SECOND, STORM, World, seed};
use super::PublisherEvent;
use super::network_view::NetworkView;
use crate::limits;
use crate::service::permit::Reason;
use crate::status::{KeysState, PublisherStatus, ServiceState};

impl World {
    /// The rounds of each period of each process, in order.
    fn rounds(&self) -> BTreeMap<(usize, u64), Vec<Duration>> {
        let mut rounds: BTreeMap<_, Vec<Duration>> = BTreeMap::new();
        for Begun { at, process, period, .. } in &self.begun {
            rounds.entry((*process, *period)).or_default().push(*at);
        }
        rounds
    }

    /// Whether the first process may not publish for want of keys.
    fn lacks_keys(&self) -> bool {
        self.processes[&0].service.permit.is_withheld(Reason::NoKeys)
    }

    /// No period has more rounds than its bursts, and then so many a minute: one for changes, and
    /// two for losses.
    fn check_pacing(&self, a_minute: usize) {
        let burst = (limits::PUBLISH_ROUNDS_BURST + limits::LOSS_ROUNDS_BURST) as usize;
        for (whose, rounds) in self.rounds() {
            for (index, from) in rounds.iter().enumerate() {
                for (count, to) in rounds[index..].iter().enumerate() {
                    let minutes =
                        (*to - *from).as_secs() / limits::PUBLISH_ROUND_INTERVAL_SECONDS + 1;
                    let most = burst + a_minute * usize::try_from(minutes).expect("some days");
                    assert!(count < most, "{whose:?}: {} rounds from {from:?}", count + 1);
                }
            }
        }
    }
}

#[test]
fn while_nothing_changes_each_period_is_published_at_times_of_its_own() {
    let mut world = World::new(QUIET, seed());
    world.pass(DAY * 6);
    let periods: BTreeSet<u64> = world.begun.iter().map(|one| one.period).collect();
    assert!((6..=9).contains(&periods.len()), "{periods:?}");
    // A period's first round begins with the directory that begins the period.
    let apart = Duration::from_secs(limits::REPUBLISH_APART_SECONDS) - SECOND;
    for pair in world.begun.windows(2) {
        let [before, after] = pair else { continue };
        let scheduled = !before.first && !after.first && before.period != after.period;
        assert!(!scheduled || after.at - before.at >= apart, "at {:?}", after.at);
    }
    let times = Duration::from_secs(limits::REPUBLISH_SECONDS_MIN)
        ..=Duration::from_secs(limits::REPUBLISH_SECONDS_MAX) + SECOND;
    for ((_, period), rounds) in world.rounds() {
        for pair in rounds.windows(2) {
            assert!(times.contains(&(pair[1] - pair[0])), "{period}: {pair:?}");
        }
    }
    assert!(world.counts["answers"] >= 12, "an HSDir is asked every few hours: {:?}", world.counts);
    world.check_pacing(1);
}

#[test]
fn an_upload_that_waits_for_a_circuit_sends_the_newest_descriptor() {
    let mut world = World::new(QUIET, seed());
    world.turn_wait = Some(SECOND * 30);
    for instance in 0..3 {
        world.pass(SECOND * 5);
        world.set_points(0, instance, 3);
    }
    // The turns of the first round, and the longest upload.
    world.pass(SECOND * 40);
    assert_eq!(world.begun.len(), 8, "four rounds of two periods");
    assert_eq!(world.uploaded.len(), 2, "one of each period is sent");
    let status = world.processes[&0].publisher.status.borrow().clone();
    assert!(status.descriptors.iter().all(|one| one.hsdirs_ok == one.hsdirs_total), "{status:?}");
    let hsdirs: usize = status.descriptors.iter().map(|one| one.hsdirs_total).sum();
    assert_eq!(world.counts["uploads"], hsdirs);
}

/// Proves that a machine which has slept for hours publishes as soon as it has a directory again:
/// HSDirs have forgotten its descriptors.
#[test]
fn what_expires_while_the_machine_sleeps_is_published_anew() {
    let mut world = World::new(QUIET, seed());
    world.pass(HOUR * 2);
    let period = loop {
        world.pass(MINUTE * 5);
        let last = world.begun.last().expect("it has published");
        let newest = world.begun.iter().map(|one| one.period).max();
        // The next directory comes within an hour, and the next round would not.
        let minute = (world.at + MINUTE * 9).as_secs() / 60 % 60;
        if last.at + MINUTE * 5 >= world.at
            && Some(last.period) == newest
            && (10..50).contains(&minute)
        {
            break last.period;
        }
    };
    let slept_at = world.at;
    world.start.wall += HOUR * 3;
    world.pass(MINUTE * 51);
    let is_new = |one: &Begun| one.period == period && one.at > slept_at;
    assert!(world.begun.iter().any(is_new));
}

/// Proves that HSDirs have a descriptor at any time (the world checks this every hour), also where
/// no counter can be written: but no more of them than that needs.
#[test]
fn with_a_full_disk_only_what_would_run_out_is_published() {
    let mut world = World::new(QUIET, seed());
    world.pass(HOUR);
    // No file can be made, as on a full disk.
    let new = world.state.path().join("revisions-0.json.new");
    std::fs::create_dir(&new).expect("a new directory");
    let before = world.begun.len();
    world.set_points(0, 1, 3);
    world.pass(MINUTE * 30);
    assert!(world.begun[before..].iter().all(|one| one.first), "counters are kept first");
    world.pass(HOUR * 8);
    let longest = Duration::from_secs(limits::REPUBLISH_SECONDS_MAX);
    let rounds = world.begun.len() - before;
    assert!((6..=12).contains(&rounds), "{rounds}");
    for rounds in world.rounds().into_values() {
        let late = |pair: &&[Duration]| pair[0] > HOUR * 3 && pair[1] - pair[0] < longest;
        assert_eq!(rounds.windows(2).find(late), None);
    }
    // A change that waits for room: the first one was published with a renewal long ago.
    world.set_points(0, 1, 2);
    world.pass(SECOND * 5);
    std::fs::remove_dir(&new).expect("it is there");
    let before = world.begun.len();
    world.pass(MINUTE * 2);
    assert!(world.begun.len() > before, "there is room again");
}

/// Proves that what a process has published that took over and died is replaced, also where that
/// took less time than the publisher sleeps.
#[test]
fn after_a_hand_over_that_fails_at_once_this_process_publishes_again() {
    let mut world = World::new(QUIET, seed());
    world.pass(HOUR);
    let before = world.begun.len();
    let permit = &world.processes[&0].service.permit;
    permit.withhold(Reason::HandedOver, None);
    permit.clear(Reason::HandedOver);
    world.apply_all(|| PublisherEvent::Tick);
    world.pass(SECOND);
    assert_eq!(world.begun.len(), before + 2, "one for each period");
}

#[test]
fn whatever_happens_counters_grow_rounds_are_bounded_and_every_hsdir_has_a_descriptor() {
    let mut world = World::new(STORM, seed());
    world.pass(DAY * 3);
    world.check_pacing(3);
    for what in ["failed uploads", "lost receipts", "refusals", "outages", "hand-overs"] {
        assert!(world.counts.contains_key(what), "{what} are part of it: {:?}", world.counts);
    }
    let keys: BTreeSet<_> = world.uploaded.keys().map(|(key, _)| key).collect();
    assert!((3..=6).contains(&keys.len()), "{} blinded keys", keys.len());
}

/// Proves with machines that share nothing but the key and what they announce: counters grow over
/// all of them, every HSDir has a descriptor, and no machine takes another's for a thief's.
#[test]
fn nodes_that_take_turns_publish_as_one() {
    let mut world = World::new(QUIET, seed());
    world.found_cluster(3);
    world.pass(DAY);
    let publishers: BTreeSet<usize> = world.begun.iter().map(|one| one.process).collect();
    assert_eq!(publishers.len(), 3);
    assert!(world.counts["turns"] > 50 && world.counts["answers"] > 0, "{:?}", world.counts);
    assert!(!world.counts.contains_key("refusals"), "{:?}", world.counts);
    let ready = world.processes.values().map(|one| one.publisher.status.borrow().clone());
    let ready: Vec<_> = ready.map(|status| (status.state, status.by_another)).collect();
    let count = |by_another| {
        let wanted = (ServiceState::Ready, by_another);
        ready.iter().filter(|one| **one == wanted).count()
    };
    assert_eq!((count(true), count(false)), (2, 1), "{ready:?}");
}

/// Proves that clients find a descriptor at any time (the world checks this every hour), and that
/// machines that have lost each other do not fight for the HSDirs.
#[test]
fn nodes_that_have_lost_each_other_publish_in_turns_and_only_what_is_missing() {
    let mut world = World::new(QUIET, seed());
    world.found_cluster(3);
    world.pass(HOUR * 3);
    world.lose_each_other();
    let before = world.begun.len();
    world.pass(MINUTE * 90);
    // A period that begins meanwhile has none yet.
    let early = &world.begun[before..];
    let is_new = early.iter().any(|one| one.first);
    assert!(early.is_empty() || is_new, "the descriptor that is there lives");
    assert!(early.len() <= 4, "each period once, or by two that have looked at the same time");
    world.pass(DAY);
    // Two periods, each published every two hours and some, and once when it begins; now and then
    // by both, where they have looked at the same time (100 seeds: 22 to 35 rounds). A fight
    // would make hundreds.
    let rounds = world.begun.len() - before;
    assert!((2 * 8..=2 * 20).contains(&rounds), "{rounds} rounds: {:?}", world.counts);
}

/// Proves that nodes which have lost the majority leave its descriptor alone, but where HSDirs had
/// none yet; that no check takes another side's descriptor for a thief's; and that one descriptor
/// is left soon after they are back. `RUSTBALANCE_TEST_ISLANDS` says how many clusters there are.
#[test]
fn nodes_that_have_lost_the_majority_do_not_fight_it() {
    let clusters = std::env::var("RUSTBALANCE_TEST_ISLANDS").ok();
    let clusters: u64 = clusters.and_then(|text| text.parse().ok()).unwrap_or(1);
    let first = seed();
    for number in 0..clusters {
        println!("cluster {number}");
        let nodes = [3, 5, 7][usize::try_from(number % 3).expect("it is small")];
        let mut world = World::new(QUIET, first.wrapping_add(number));
        world.found_cluster(nodes);
        world.pass(HOUR * 3);
        let few = world.cut_off(nodes / 2);
        let before = world.begun.len();
        world.pass(DAY);
        let (theirs, others): (Vec<&Begun>, Vec<&Begun>) =
            world.begun[before..].iter().partition(|one| few.contains(&one.process));
        assert!(others.len() > 50, "the majority takes its turns: {}", others.len());
        for one in &theirs {
            let is_soon = |other: &&&Begun| other.at >= one.at && other.at - one.at < HOUR;
            let of_it = |other: &&&Begun| other.period == one.period;
            let rounds = theirs.iter().filter(is_soon).filter(of_it).count();
            assert!(rounds <= few.len(), "{rounds} rounds within an hour from {:?}", one.at);
        }
        assert!(theirs.len() <= 2 * few.len(), "{} rounds in a day", theirs.len());
        world.find_each_other();
        world.pass(SECOND * 30);
        assert!(world.holds_one(), "HSDirs have several descriptors");
    }
}

#[test]
fn a_publisher_that_the_cluster_refuses_uploads_nothing_and_tells_why() {
    let mut world = World::new(QUIET, seed());
    world.found_cluster(1);
    world.pass(HOUR);
    let (uploads, process) =
        (world.counts["uploads"], *world.processes.keys().next().expect("one"));
    let told = |world: &World| world.processes[&process].publisher.obstacle.clone();
    assert_eq!(told(&world), None);
    world.fence(true);
    world.pass(HOUR * 2);
    assert_eq!(world.counts["uploads"], uploads, "{:?}", world.counts);
    let reason = told(&world).expect("rounds were due");
    assert!(reason.contains("refuses") && reason.contains("its token is old"), "{reason}");
    world.fence(false);
    world.pass(MINUTE);
    assert!(world.counts["uploads"] > uploads && told(&world).is_none());
}

#[test]
fn a_clock_that_is_proven_to_be_fast_stops_rounds_until_it_is_set() {
    let mut world = World::new(QUIET, seed());
    world.pass(HOUR * 3);
    let before = world.begun.len();
    world.view.clock_skew_ms = Some(-400_000);
    world.view.proof_of_fast_clock = Some("3 relays tell".to_owned());
    world.apply_all(|| PublisherEvent::Tick);
    let reason = world.processes[&0].publisher.obstacle.clone().expect("it is in the way");
    assert!(reason.contains("400 s fast, as 3 relays tell"), "{reason}");
    world.pass(HOUR * 2);
    assert_eq!(world.begun.len(), before, "nothing is published");
    world.view = NetworkView { netdir: Some(world.directory()), ..NetworkView::default() };
    world.apply_all(|| PublisherEvent::Tick);
    world.pass(MINUTE);
    assert!(world.begun.len() >= before + 2, "what was due in between is made up for");
}

#[test]
fn credentials_are_published_with_until_they_end_and_new_ones_at_once() {
    let mut world = World::new(QUIET, seed());
    let master = Arc::clone(&world.keys.borrow());
    world.pass(HOUR);
    let window = world.derive(&master, 3);
    let status = |world: &World| -> PublisherStatus {
        world.processes[&0].publisher.status.borrow().clone()
    };
    assert_eq!(status(&world).state, ServiceState::Ready);
    world.pass(DAY + HOUR);
    let near = status(&world);
    assert!(near.is_up && near.keys.state == KeysState::Open, "{near:?}");
    assert_eq!(near.state, ServiceState::Degraded, "less than two days are left");

    // The last period is published until half a day after its end, and no other.
    world.pass(DAY * 3);
    let last = world.begun.iter().map(|one| one.period).max().expect("it has published");
    assert_eq!(last, window.last_number());
    let ended = status(&world);
    assert_eq!((ended.state, ended.keys.state), (ServiceState::Degraded, KeysState::Expired));
    let reason = ended.reason.expect("there is one");
    assert!(reason.contains("ended at") && reason.contains("key derive"), "{reason}");
    let before = world.begun.len();
    world.pass(DAY);
    assert_eq!(world.begun.len(), before, "there is nothing to publish with");

    world.derive(&master, 30);
    world.pass(SECOND * 2);
    assert_eq!(world.begun.len(), before + 2, "both live periods");
    world.pass(MINUTE);
    assert_eq!(status(&world).state, ServiceState::Ready);
}

#[test]
fn credentials_that_begin_later_are_missing_until_then() {
    let mut world = World::new(QUIET, seed());
    let master = Arc::clone(&world.keys.borrow());
    world.pass(HOUR);
    let before = world.begun.len();
    world.derive_from(&master, world.now().wall + DAY * 3, 10);
    let status = world.processes[&0].publisher.status.borrow().clone();
    assert_eq!((status.state, status.keys.state), (ServiceState::Degraded, KeysState::Missing));
    let reason = status.reason.expect("there is one");
    assert!(reason.contains("begin at") && reason.contains("--from"), "{reason}");
    world.pass(HOUR * 4);
    assert_eq!(world.begun.len(), before, "there is nothing to publish with");
    world.pass(DAY * 3);
    assert!(world.begun.len() > before);
    assert_eq!(world.processes[&0].publisher.status.borrow().state, ServiceState::Ready);
}

#[test]
fn while_keys_are_locked_live_periods_are_published_and_a_new_one_waits() {
    let mut world = World::new(QUIET, seed());
    let open = Arc::clone(&world.keys.borrow());
    let status = |world: &World| -> PublisherStatus {
        world.processes[&0].publisher.status.borrow().clone()
    };
    let lock = |world: &mut World, all: bool| {
        let (address, since) = (open.onion_address(), world.now().wall);
        let locked = Locked { address, kind: open.kind(), since, all, stored: None };
        world.keys.send_replace(Arc::new(ServiceKeys::Locked(locked)));
        world.apply_all(|| PublisherEvent::Keys);
    };
    world.pass(HOUR);
    let live = |world: &World| world.begun.iter().map(|one| one.period).max().expect("published");
    let last = live(&world);
    lock(&mut world, false);
    let now = status(&world);
    assert_eq!((now.state, now.keys.state), (ServiceState::Ready, KeysState::Locked));
    let mut hours = 0;
    while status(&world).state == ServiceState::Ready {
        world.pass(HOUR);
        hours += 1;
        assert!(hours <= 24, "a period begins every day");
    }
    let before = world.begun.len();
    world.pass(HOUR * 4);
    assert!(world.begun.len() > before, "what is live is published again");
    assert_eq!(live(&world), last, "there are no credentials for the next period");
    let now = status(&world);
    assert_eq!((now.state, now.keys.state), (ServiceState::Degraded, KeysState::Locked));
    let reason = now.reason.expect("there is one");
    let expected = format!("time period {}", last + 1);
    assert!(reason.contains(&expected) && reason.contains("vault unlock"), "{reason}");

    world.keys.send_replace(Arc::clone(&open));
    world.apply_all(|| PublisherEvent::Keys);
    world.pass(MINUTE);
    assert_eq!((live(&world), status(&world).state), (last + 1, ServiceState::Ready));
    assert!(!world.lacks_keys());

    lock(&mut world, true);
    let before = world.begun.len();
    world.pass(HOUR * 4);
    assert_eq!(world.begun.len(), before, "nothing is left to publish with");
    assert!(world.lacks_keys());

    // What was kept apart from the keys publishes for as many periods.
    let live = status(&world).live.expect("there is a directory");
    let stored = open.excerpt(live.lasting(3).expect("it is in range"));
    let stored = stored.expect("any key can be blinded").map(Arc::new);
    let until = stored.as_ref().expect("there are periods").window();
    let (address, since) = (open.onion_address(), world.now().wall);
    let locked = Locked { address, kind: open.kind(), since, all: true, stored };
    world.keys.send_replace(Arc::new(ServiceKeys::Locked(locked)));
    world.apply_all(|| PublisherEvent::Keys);
    world.pass(DAY);
    let now = status(&world);
    assert_eq!((now.state, now.keys.state), (ServiceState::Ready, KeysState::Locked));
    world.pass(DAY * 4);
    let last = world.begun.iter().map(|one| one.period).max().expect("it has published");
    assert_eq!(last, until.last_number());
    assert_eq!(status(&world).state, ServiceState::Degraded);
}
