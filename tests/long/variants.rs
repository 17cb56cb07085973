//! Twelve instances of three points each: more than one descriptor holds. The HSDirs that clients
//! ask hold different ones, which name all twelve together, and clients that know no descriptor
//! reach all twelve.

use std::collections::BTreeSet;

use kit::{Client, Config, Json as _, Process, Value, clock};

use crate::common::{
    at_once, forget, full_lab, good_hsdirs, has_all_points, new_client, pause_until, secs,
};

const INSTANCES: usize = 12;
/// Clients, each with a tor of its own, and connections of each: 300 in all.
const CLIENTS: usize = 12;
/// See [`CLIENTS`].
const CONNECTIONS: usize = 25;
/// tor obeys NEWNYM, which makes it forget descriptors, once in ten seconds (`MAX_SIGNEWNYM_RATE`).
const NEW_IDENTITY_SECONDS: u64 = 11;

/// Returns the HSDirs, once every instance has its points and all HSDirs hold the newest. In a
/// network of 16 relays not every point finds a place: a document names no relay twice.
fn verified(service: &Process) -> Vec<Value> {
    service.wait_until("every HSDir holds the newest, with points of every instance", 300, || {
        (has_all_points(&service.main()) && service.aggregates(INSTANCES)).then_some(())?;
        // An HSDir that has the descriptor of a round begun meanwhile is "newest" as well.
        let is_of_this_round = |one: &Value| one["revision"] == one["expected_revision"];
        good_hsdirs(service).filter(|hsdirs| hsdirs.iter().all(is_of_this_round))
    })
}

/// Fetches with fresh descriptors. No request may fail.
fn connect(client: Client, service: &Process) {
    for _ in 0..CONNECTIONS {
        let next = clock::now() + secs(NEW_IDENTITY_SECONDS);
        forget(&client);
        service.serves(&client);
        pause_until(next);
    }
}

#[test]
fn twelve_instances_of_three_points_are_all_found_and_all_reached() {
    let lab = full_lab();
    let service = Config::new().instances(INSTANCES).service("intro_instances = 12").start(&lab);
    let hsdirs = verified(&service);
    for period in BTreeSet::from_iter(hsdirs.iter().map(|one| one["period"].number())) {
        let asked = hsdirs.iter().filter(|one| one["period"] == period && one["asked"] == true);
        let revisions = BTreeSet::from_iter(asked.clone().map(|one| one["revision"].number()));
        assert_eq!(revisions.len(), 1, "one counter for all documents: {hsdirs:#?}");
        let mut replicas = vec![BTreeSet::new(); INSTANCES];
        for one in asked {
            assert!((1..=16).contains(&one["intro_points"].number()), "{one:#}");
            for instance in one["points"].each("instance") {
                replicas[instance as usize].insert(one["replica"].as_u64());
            }
        }
        assert!(replicas.iter().all(|met| met.len() == 2), "{replicas:?}\n{hsdirs:#?}");
    }
    let descriptor = &service.main()["descriptors"][0];
    assert_eq!(descriptor["variants"], 6, "{descriptor:#}");
    assert!(descriptor["intro_points"].number() > 20, "{descriptor:#}");
    assert!(descriptor["size_bytes"].number() < 30_000, "{descriptor:#}");

    let clients = [(); CLIENTS].map(|()| new_client(&lab, "variants"));
    at_once(clients, |client| connect(client, &service));
    let introduced = service.counts("introductions_total");
    println!("introductions by instance: {introduced:?}");
    assert!(introduced.iter().sum::<u64>() >= (CLIENTS * CONNECTIONS) as u64, "{introduced:?}");
    // 25 each on average; fewer than 5 would be a chance of one in a million for each of them.
    assert!(introduced.iter().all(|count| *count >= 5), "{introduced:?}");
}
