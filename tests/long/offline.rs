//! A node with credentials for three time periods and no master key serves clients of tor and of
//! arti over two changes of the period (8 minutes each in the lab), tells of the end, and publishes
//! at once with new credentials.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::{Lab, Size, wait_until};
use rustbalance_types::clock;
use serde_json::Value;
use support::arti_client::{ArtiClient, new_user};
use support::offline::{Master, put};
use support::service::{Service, Spec};

/// Clients may ask for the next period so long before it begins by our clock.
const MARGIN: Duration = Duration::from_secs(45);

/// The periods that are published.
fn periods(status: &Value) -> impl Iterator<Item = u64> {
    let all = status["descriptors"].as_array().expect("a list").iter();
    all.filter_map(|one| one["period"].as_u64())
}

#[test]
fn a_window_of_three_periods_is_served_to_its_end_and_renewed() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let client = lab.client("offline").expect("a client starts");
    let master = Master::new(&lab);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("main.periods");
    put(&master.derive("main.periods", "3", clock::wall()), &file);
    let spec = Spec { service_lines: format!("credentials = {file:?}"), ..Spec::default() };
    let service = Service::start_in(&lab, &spec, dir);
    let arti = ArtiClient::start(&lab);
    let status = service.service_status();
    let until = status["vault"]["until"].as_str().expect("credentials have an end");
    let until = humantime::parse_rfc3339(until).expect("it is a time");

    let (mut seen, mut fetched, mut failed) = (BTreeSet::new(), 0, Vec::new());
    while clock::wall() + MARGIN < until {
        fetched += 1;
        if let Err(error) = client.fetch_fresh(&service.onion, 80, "/") {
            failed.push(format!("tor, {:?}: {error:#}", clock::wall()));
        }
        if let Err(error) = arti.fetch(&service.onion, "/", new_user()) {
            failed.push(format!("arti, {:?}: {error}", clock::wall()));
        }
        seen.extend(periods(&service.service_status()));
    }
    println!("{fetched} requests of each client, periods {seen:?}");
    assert!(failed.is_empty(), "{failed:#?}\n{}", service.log());
    assert!(seen.len() >= 3, "two changes: {seen:?}");
    assert!(fetched > 50, "{fetched}");

    let ended = wait_until("the end", 120, || {
        Some(service.service_status()).filter(|status| status["vault"]["state"] == "expired")
    });
    let ended = ended.unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert_eq!(ended["state"], "degraded", "{ended:#}");
    put(&master.derive("next.periods", "30", clock::wall()), &file);
    let renewed = clock::now();
    service.signal(Signal::SIGHUP);
    wait_until("every period is published", 5, || {
        (periods(&service.service_status()).count() == 2).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    println!("published {:?} after the reload", clock::since(renewed));
    client.fetch_fresh(&service.onion, 80, "/").expect("it is served again");
}
