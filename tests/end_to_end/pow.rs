//! Proof of work: under a flood, stock clients solve the puzzle and are served.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use rustbalance_lab::client::fresh_user;
use rustbalance_lab::wait_until;
use rustbalance_types::clock;
use serde_json::Value;
use support::renewal::{RENEWAL, wait_for_renewal};

use crate::arti_client::ArtiClient;
use crate::introducer::{Introducer, Meeting};
use crate::nodes::{Keys, agreed, cluster_by, publisher_of};
use crate::service::{Service, Spec, echo, reaches, state_dir};

/// Requests of each kind of client.
const REQUESTS: u64 = 10;

/// The flood is of 30 introductions a second at most.
pub(crate) const PACE: Duration = Duration::from_millis(200);

/// The table, for a queue that so many leave in a second.
pub(crate) fn table(rate: u32) -> String {
    format!("[service.pow]\nenabled = true\nqueue_rate = {rate}\nqueue_burst = {rate}\n")
}

/// A number in the status of proof of work.
fn pow(service: &Service, field: &str) -> u64 {
    service.service_status()["pow"][field].as_u64().expect("a number")
}

/// Wait until such a number is as wanted.
pub(crate) fn wait_for(service: &Service, field: &str, is_so: impl Fn(u64) -> bool) {
    wait_until(field, 200, || is_so(pow(service, field)).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
}

/// The revision counter of each of its descriptors, and whether all its HSDirs have it.
fn revisions(service: &Service) -> BTreeMap<u64, bool> {
    let status = service.service_status();
    let all = status["descriptors"].as_array().expect("a list").iter();
    let revision = |one: &Value| one["revision"].as_u64().expect("a number");
    all.map(|one| (revision(one), one["hsdirs_ok"] == one["hsdirs_total"])).collect()
}

/// How many requests succeed; prints their times.
fn served(who: &str, request: impl Fn() -> bool) -> u64 {
    let timed = |_| {
        let begun = clock::now();
        request().then(|| clock::since(begun).as_millis())
    };
    let times: Vec<u128> = (0..REQUESTS).filter_map(timed).collect();
    println!("{who}: {} of {REQUESTS} served, in {times:?} ms", times.len());
    times.len() as u64
}

#[test]
fn clients_that_solve_the_puzzle_are_served_in_a_flood_and_a_solution_works_once() {
    let (lab, client) = crate::lab();
    let spec = Spec { backends: vec![echo()], service_lines: table(5), ..Spec::default() };
    let service = Service::start(lab, &spec);
    let onion = &service.onion;
    assert!(reaches(client, onion), "{}", service.log());
    assert_eq!((pow(&service, "suggested_effort"), pow(&service, "verified_total")), (0, 0));
    let relays_before = service.service_status()["roulette"]["relays_today"].as_u64();
    let silent = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let nowhere = silent.local_addr().expect("it is bound");

    let replays = Introducer::start(lab, client, onion, Meeting::Replayed(nowhere), PACE);
    wait_for(&service, "replayed_total", |replayed| replayed >= 12);
    drop(replays);
    assert_eq!((pow(&service, "verified_total"), pow(&service, "invalid_total")), (1, 0));

    let (tor, arti) = (lab.client_with("pow", "").expect("it starts"), ArtiClient::start(lab));
    let flood = Introducer::following(lab, client, onion, Meeting::Nowhere(nowhere), PACE);
    wait_for(&service, "queue", |queue| queue > 5);
    let (begun, before) = (clock::now(), revisions(&service));
    wait_for(&service, "suggested_effort", |effort| effort > 0);
    wait_until("HSDirs have the effort", 60, || {
        let is_new = |(revision, is_taken)| is_taken && !before.contains_key(&revision);
        revisions(&service).into_iter().all(is_new).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    wait_for_renewal(&service, 1);
    println!("HSDirs have the effort {:?} after the queue began", clock::since(begun));
    // Both have no descriptor yet. A lab may lose a request of each.
    assert!(served("C tor", || reaches(&tor, onion)) >= REQUESTS - 1, "{}", service.log());
    let of_tor = pow(&service, "verified_total");
    assert!(of_tor >= REQUESTS, "{of_tor}");
    assert!(served("arti", || arti.echo(onion, b"hello").is_ok()) >= REQUESTS - 1);
    assert!(pow(&service, "verified_total") >= of_tor + REQUESTS - 1);
    wait_for(&service, "expired_total", |expired| expired > 0);
    println!(
        "{} sent in {:?}: {}",
        flood.sent(),
        clock::since(begun),
        service.service_status()["pow"]
    );
    assert_eq!(pow(&service, "invalid_total"), 0);
    drop(flood);
    wait_for(&service, "suggested_effort", |effort| effort == 0);
    let relays = service.service_status()["roulette"]["relays_today"].as_u64();
    assert_eq!(relays, relays_before, "the points were renewed at their relays");
    assert_eq!(service.log().matches(RENEWAL).count(), 1);
}

#[test]
fn nodes_share_their_rates_the_seed_and_the_effort_of_one_of_them() {
    let (lab, client) = crate::lab();
    // Only the second node gets a queue. The founder publishes, and tells it what HSDirs have.
    let rates = std::cell::Cell::new(1000);
    let more = |_| Spec { turbo_lines: table(rates.replace(1)), ..Spec::default() };
    let (nodes, _key) = cluster_by(lab, &[Vec::new(), Vec::new()], Keys::Copied, &more);
    publisher_of(&nodes, 6);
    let silent = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let nowhere = Meeting::Nowhere(silent.local_addr().expect("it is bound"));
    let onion = &nodes[0].service.onion;
    let _flood = Introducer::following(lab, client, onion, nowhere, PACE);
    agreed(&nodes, "the founder takes the clients beyond the second node's rate", || {
        let status = nodes[1].service.service_status();
        (status["instances"][0]["handed_to_nodes_total"].as_u64()? >= 10).then_some(())
    });
    // A tightened node refers no client, so its queue fills.
    let mut tighten = Command::new(support::binary());
    tighten.args(["admission", "tighten", "--rate", "1", "--effort", "8", "--for", "600"]);
    tighten.arg("--socket").arg(state_dir(&nodes[1].service).join("admin.sock"));
    assert!(tighten.status().expect("the binary was built").success());
    nodes.iter().for_each(|node| wait_for(&node.service, "suggested_effort", |effort| effort > 0));
    wait_for_renewal(&nodes[1].service, 1);
    let tor = lab.client_with("pow-nodes", "").expect("it starts");
    agreed(&nodes, "each node has verified a solution", || {
        // The client may have fetched a descriptor before the effort was in it.
        tor.control().ok()?.fetch_descriptor(onion).ok()?;
        tor.stream(onion, 80, &fresh_user()).ok()?;
        nodes.iter().all(|node| pow(&node.service, "verified_total") > 0).then_some(())
    });
    assert!(nodes.iter().all(|node| pow(&node.service, "invalid_total") == 0));
}
