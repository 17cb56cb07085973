//! New processes take over while a client fetches on fresh circuits: no request fails.

use std::time::Duration;

use kit::{Config, Json as _, Request, Signal, Visitors, echo, fresh_user, reaches};
use rustbalance_lab::client::IMPATIENT;
use support::introducer::{Introducer, Meeting};
use support::upgrading::{OTHER_LINKS, upgrade_under_requests};

use crate::common::{full_lab, new_client, offer, secs, small_lab};

#[test]
fn ten_upgrades_in_a_row_lose_no_request() {
    let lab = small_lab();
    let client = new_client(&lab, "upgrades");
    upgrade_under_requests(&Config::new().with("drain_s = 5").start(&lab), &client, 10);
}

/// Proves that clients lose nothing where a new process takes over while a flooded instance is out
/// of the descriptors, and the flood goes on.
#[test]
fn an_upgrade_while_a_flooded_instance_is_out_loses_no_request() {
    let lab = full_lab();
    let client = new_client(&lab, "upgrades");
    let lines = "drain_s = 5\nhydra = { standby = 1, mode = 'auto', rate_floor = 1 }";
    let service = Config::new().instances(3).with(lines).start(&lab);
    let pace = Duration::from_millis(300);
    let _flood = Introducer::start(&lab, &client, &service.onion, Meeting::Nonsense, pace);
    service.wait_for_main("a flooded instance is out", 90, |main| {
        !main["hydra"]["out"][0].is_null() && main["hydra"]["state"] != "swapping"
    });
    upgrade_under_requests(&service, &client, 1);
}

/// Proves that nearly every circuit serves a client where a rationed upgrade allows 1.4 a second,
/// and five clients come in a second that leave their rendezvous points after 4 s.
#[test]
fn the_circuits_of_an_upgrade_go_to_clients_that_still_wait() {
    let lab = small_lab();
    let service = Config::new().backends([echo()]).with("drain_s = 300").start(&lab);
    let onion = service.onion.clone();
    // The old process drains, and so keeps its links, for as long as this stream is open.
    let _held = service.expect(new_client(&lab, "holder").stream(&onion, 80, &fresh_user()));
    service.configure(&service.config.clone().with(OTHER_LINKS));
    service.take_over();
    // Until it drains, the old process keeps the larger part of the guards' allowance.
    service.signal(Signal::SIGTERM);
    service.wait_for_log("the old process takes no new clients", 90);
    let client = |name| lab.client_with(name, IMPATIENT).expect("a client starts");
    let clients = ["a", "b", "c"].map(client).map(|one| one.with_timeout(secs(30)));
    let visitors = Visitors::every(Duration::from_millis(200), move |number, due| {
        let is_served = || reaches(&clients[number % 3], &onion).then_some(());
        Request::timed(due, || is_served().ok_or_else(|| anyhow::anyhow!("no echo")))
    });
    offer(&visitors, 125, 60);
    // Before the first client gives up for good.
    let count = |field| service.main()["instances"].sum(field);
    let (built, served) = (count("rendezvous_total"), visitors.take_ended().times().len() as u64);
    visitors.finish();
    let throttled = count("rendezvous_braked_total");
    println!("{built} circuits, {served} clients served, {throttled} introductions held back");
    assert!(built >= 20 && throttled >= 50, "circuits were not rationed: {built}, {throttled}");
    assert!(10 * served >= 9 * built, "{served} of {built}\n{}", service.log());
}
