//! Relays that die one after another, guards and introduction points among them, while clients
//! fetch: RustBalance beside a C tor service under the same faults.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{Client, Config, Json as _, LabOptions, Process, Value, Visitors, pause};
use rustbalance_lab::measure;
use support::recovery::{served_again, whole_again};

use crate::common::{c_tor, has_all_points, new_client, own_lab, website};

/// How long each relay is away.
const AWAY: Duration = Duration::from_secs(25);
/// How long a client waits for an answer.
const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn relays_that_die_one_after_another_are_survived() {
    let lab = own_lab(LabOptions::default());
    let nginx = website(&lab, &[("index.html", &[7; 1000])]).address;
    let level = "warn,tor_circmgr=error,tor_netdir=error,rustbalance=debug";
    let service = Config::new().backends([nginx]).set("log.level", level).start(&lab);
    let peer = c_tor(&lab, nginx, "");
    // A client for each service, so that a client's dead guard counts for its own service only.
    let clients = ["ours", "theirs"].map(|name| new_client(&lab, name));
    peer.wait_reachable(&clients[1], 80).expect("C tor serves");
    let loads =
        [(&clients[0], &service.onion), (&clients[1], &peer.hostname)].map(|(client, onion)| {
            Visitors::with_backoff(&client.clone().with_timeout(PATIENCE), onion, 1)
        });
    for relay in lab.relays() {
        lab.stop_relay(relay).expect("the relay runs");
        pause(AWAY);
        lab.start_relay(relay).expect("the relay starts again");
    }
    let [ours, theirs] = loads.map(Visitors::finish);
    println!("{} relays away for {AWAY:?} each: {ours}\nC tor: {theirs}", lab.relays().len());
    let took = served_again(&clients[0], &service, 120);
    println!("after the last one: served again within {took:?}");
    println!("every point up within {:?}", whole_again(&service));
    assert!(ours.lost() * 2 < ours.len(), "{}", service.log());
}

/// The relays at which a service's only instance has its three points, as a client finds them.
fn points_in_use(client: &Client, service: &Process) -> BTreeSet<String> {
    let mut tor = client.control().expect("tor answers");
    let mut points = BTreeSet::new();
    service.wait_until("every point is used", 120, || {
        let fetch = || client.fetch_fresh(&service.onion, 80, "/").map(drop);
        // A request that fails may have gone over a relay that is gone.
        points.extend(tor.introduction_point(fetch).ok());
        points.len() == 3
    });
    points
}

#[test]
fn a_lost_introduction_point_is_replaced_and_published_again() {
    let lab = own_lab(LabOptions::default());
    let client = new_client(&lab, "intro");
    let service = Config::new().instances(1).start(&lab);
    let revision = |main: &Value| main["descriptors"].each("revision").into_iter().max();
    service.wait_for_main("three points", 30, has_all_points);
    let points = points_in_use(&client, &service);
    let before = revision(&service.main());
    // Preferably not an authority; relays to which we have a link come last: such a relay is our
    // guard, or was asked for the directory.
    let linked = measure::connections_to_relays(service.pid(), lab.relays());
    let relays = lab.relays().iter().filter(|relay| points.contains(&relay.nickname));
    let relay = relays
        .min_by_key(|relay| (linked.contains_key(&relay.nickname), relay.v3ident.is_some()))
        .expect("points are at relays");
    lab.stop_relay(relay).expect("the relay runs");
    service.wait_for_main("three points again, published", 120, |main| {
        // On every HSDir but the relay that is gone: a later client may ask any of them.
        let published = main["descriptors"].list().iter().all(|one| {
            one["intro_points"] == 3
                && one["hsdirs_ok"].number() + 1 >= one["hsdirs_total"].number()
        });
        has_all_points(main) && published && revision(main) > before
    });
    service.serves(&client);
    // A client that begins now has no older descriptor.
    let points = points_in_use(&new_client(&lab, "later"), &service);
    assert!(!points.contains(&relay.nickname), "{} is gone: {points:?}", relay.nickname);
}
