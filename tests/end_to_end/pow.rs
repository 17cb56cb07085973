//! Proof of work: under a flood, stock clients solve the puzzle and are served.

use std::time::Duration;

use kit::cluster::{Cluster, Keys, agreed, publisher_of};
use kit::{Json as _, Process, Value, fresh_user, reaches};
use support::arti_client::ArtiClient;
use support::descriptors::{RENEWAL, wait_for_renewal};
use support::introducer::{Introducer, Meeting};

use crate::scene::{
    Steps as _, at_once, client, echoing, is_uploaded, lab, newcomer, start, timed,
};

/// Requests of each kind of client.
const REQUESTS: u64 = 10;

/// The flood is of 30 introductions a second at most. A slow machine sends a tenth of that.
pub(crate) const PACE: Duration = Duration::from_millis(200);

/// A queue's rate that lies below every flood's: at 5, a slow machine's flood forms no queue. No
/// assertion depends on the rate, and a lower one leaves paying clients fewer places. With less
/// than 2, a client that has paid would wait for a second, and raise the effort.
pub(crate) const RATE: u32 = 2;

/// Returns the table, for a queue that so many leave in a second.
pub(crate) fn table(rate: u32) -> String {
    format!("[service.pow]\nenabled = true\nqueue_rate = {rate}\nqueue_burst = {rate}\n")
}

/// Returns a number in the status of proof of work.
fn pow(service: &Process, field: &str) -> u64 {
    service.main()["pow"][field].number()
}

/// Waits until such a number is as wanted.
#[track_caller]
pub(crate) fn wait_for(service: &Process, field: &str, is: impl Fn(u64) -> bool) {
    service.wait_until(field, 200, || is(pow(service, field)));
}

/// Makes [`REQUESTS`] requests, of which a lab may lose one.
#[track_caller]
fn assert_served(service: &Process, who: &str, is_served: impl Fn() -> bool + Sync) {
    let request = || is_served().then_some(()).ok_or_else(|| anyhow::anyhow!("not served"));
    let tally = at_once(REQUESTS as usize, 1, request);
    println!("{who}: {tally}");
    assert!(tally.lost() <= 1, "{}", service.report());
}

#[test]
fn clients_that_solve_the_puzzle_are_served_in_a_flood_and_a_solution_works_once() {
    let service = start(&echoing().with(table(RATE)));
    let onion = &service.onion;
    assert!(reaches(client(), onion), "{}", service.log());
    assert_eq!((pow(&service, "suggested_effort"), pow(&service, "verified_total")), (0, 0));
    let relays = || service.main()["roulette"]["relays_today"].as_u64();
    let relays_before = relays();

    let replays = Introducer::start(lab(), client(), onion, Meeting::Replayed, PACE);
    let (tor, arti) = (newcomer("pow"), ArtiClient::start(lab()));
    wait_for(&service, "replayed_total", |replayed| replayed >= 12);
    drop(replays);
    assert_eq!((pow(&service, "verified_total"), pow(&service, "invalid_total")), (1, 0));

    let before = service.revisions();
    let flood = Introducer::following(lab(), client(), onion, Meeting::Nowhere, PACE);
    wait_for(&service, "queue", |queue| queue > 5);
    timed("from the queue until HSDirs have the effort", || {
        wait_for(&service, "suggested_effort", |effort| effort > 0);
        let is_new =
            |one: &Value| is_uploaded(one) && !before.values().any(|it| one["revision"] == *it);
        service.wait_for_main("new descriptors", 60, |main| {
            main["descriptors"].list().iter().all(is_new)
        });
        wait_for_renewal(&service, 1);
    });
    // Both have no descriptor yet.
    assert_served(&service, "C tor", || reaches(&tor, onion));
    let of_tor = pow(&service, "verified_total");
    assert!(of_tor >= REQUESTS, "{of_tor}");
    assert_served(&service, "arti", || arti.echo(onion, b"hello").is_ok());
    assert!(pow(&service, "verified_total") >= of_tor + REQUESTS - 1);
    wait_for(&service, "expired_total", |expired| expired > 0);
    println!("{} sent: {}", flood.sent(), service.main()["pow"]);
    assert_eq!(pow(&service, "invalid_total"), 0);
    drop(flood);
    wait_for(&service, "suggested_effort", |effort| effort == 0);
    assert_eq!(relays(), relays_before, "the points were renewed at their relays");
    assert_eq!(service.logged(RENEWAL), 1);
}

#[test]
fn nodes_share_their_rates_the_seed_and_the_effort_of_one_of_them() {
    // Only the second node gets a queue. The founder publishes, and tells it what HSDirs have.
    let nodes = Cluster::start_with(lab(), 2, Keys::Copied, |number, _, config| {
        config.with(table([1000, 1][number]))
    });
    publisher_of(&nodes, 6);
    let onion = &nodes[0].onion;
    let _flood = Introducer::following(lab(), client(), onion, Meeting::Nowhere, PACE);
    agreed(&nodes, "the founder takes the clients beyond the second node's rate", || {
        nodes[1].total("handed_to_nodes_total") >= 10
    });
    // A tightened node refers no client, so its queue fills.
    nodes[1].ask("admission tighten --rate 1 --effort 8 --for 600");
    nodes.iter().for_each(|node| wait_for(node, "suggested_effort", |effort| effort > 0));
    wait_for_renewal(&nodes[1], 1);
    let tor = newcomer("pow-nodes");
    agreed(&nodes, "each node has verified a solution", || {
        // The client may have fetched a descriptor before the effort was in it.
        tor.control().ok()?.fetch_descriptor(onion).ok()?;
        tor.stream(onion, 80, &fresh_user()).ok()?;
        nodes.iter().all(|node| pow(node, "verified_total") > 0).then_some(())
    });
    assert!(nodes.iter().all(|node| pow(node, "invalid_total") == 0));
}
