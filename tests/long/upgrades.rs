//! New processes take over while a client fetches on fresh circuits: no request fails.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::{IMPATIENT, fresh_user};
use rustbalance_lab::{Lab, Size, wait_until};
use rustbalance_types::clock;
use support::introducer::{Introducer, Meeting};
use support::service::{Service, Spec, echo, reaches, sum_of_instances};
use support::upgrading;

#[test]
fn ten_upgrades_in_a_row_lose_no_request() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    upgrading::upgrade_under_requests(&lab, 10);
}

/// Proves that clients lose nothing where a new process takes over while a flooded instance is out
/// of the descriptors, and the flood goes on.
#[test]
fn an_upgrade_while_a_flooded_instance_is_out_loses_no_request() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let spec = Spec {
        instances: 3,
        turbo_lines: "[hydra]\nstandby = 1\nmode = \"auto\"\nrate_floor = 1".to_owned(),
        top_lines: "drain_s = 5".to_owned(),
        ..Spec::default()
    };
    upgrading::upgrade_during(&lab, 1, &spec, |service, client| {
        let pace = Duration::from_millis(300);
        let flood = Introducer::start(&lab, client, &service.onion, Meeting::Nonsense, pace);
        wait_until("a flooded instance is out", 90, || {
            let hydra = service.service_status()["hydra"].clone();
            let is_out = hydra["out"].as_array().is_some_and(|out| !out.is_empty());
            (is_out && hydra["state"] != "swapping").then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}: {}\n{}", flood.failure(), service.log()));
        flood
    });
}

/// Proves that nearly every circuit serves a client where a rationed upgrade allows 1.4 a second,
/// and five clients come in a second that leave their rendezvous points after 4 s.
#[test]
fn the_circuits_of_an_upgrade_go_to_clients_that_still_wait() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let spec =
        Spec { backends: vec![echo()], top_lines: "drain_s = 300".into(), ..Spec::default() };
    let service = Service::start(&lab, &spec);
    let onion = &service.onion;
    // The old process drains, and so keeps its links, for as long as this stream is open.
    let holder = lab.client("holder").expect("a client starts");
    let _held = holder.stream(onion, 80, &fresh_user()).expect("it serves");
    service.configure(&lab, &upgrading::with_other_links(&spec));
    let new = upgrading::take_over(&lab, &service);
    // Until it drains, the old process keeps the larger part of the guards' allowance.
    service.signal(Signal::SIGTERM);
    service.wait_for_log("the old process takes no new clients", 90);
    let client = |name| lab.client_with(name, IMPATIENT).expect("a client starts");
    let clients = ["a", "b", "c"].map(client).map(|one| one.with_timeout(Duration::from_secs(30)));
    let (served, begun) = (AtomicU64::new(0), clock::now());
    let count = |name| sum_of_instances(&service.service_status(), name);
    let (built, served) = std::thread::scope(|scope| {
        for (turn, client) in (0..125).zip(clients.iter().cycle()) {
            let due = begun + Duration::from_millis(200) * turn;
            wait_until("its time", 1, || (clock::now() >= due).then_some(())).expect("it comes");
            scope.spawn(|| served.fetch_add(reaches(client, onion).into(), Ordering::Relaxed));
        }
        // Before the first client gives up for good.
        (count("rendezvous_total"), served.load(Ordering::Relaxed))
    });
    let throttled = count("rendezvous_braked_total");
    kill(upgrading::process(new), Signal::SIGKILL).expect("it runs");
    println!("{built} circuits, {served} clients served, {throttled} introductions without a turn");
    assert!(built >= 20 && throttled >= 50, "circuits were not rationed: {built}, {throttled}");
    assert!(10 * served >= 9 * built, "{served} of {built}\n{}", service.log());
}
