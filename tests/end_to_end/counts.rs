//! The status counts the visits that were made, also across a reload, Turbo and an upgrade.

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::wait_until;
use serde_json::Value;
use support::instances::{order, serves_with};
use support::upgrading::{process, take_over};

use crate::service::{Service, Spec, sum_of_instances};

/// The service `main` with these lines, and a second one behind it.
fn spec(lines: &str) -> Spec {
    let second = "[[service]]\nname = 'second'\n[[service.port]]\nvirtual = 80\nhello = true";
    Spec {
        service_lines: format!("allow_unknown_ports = true\n{lines}"),
        port_lines: second.to_owned(),
        ..Spec::default()
    }
}

fn wait(service: &Service, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    wait_until(what, 60, || service.try_status().filter(&is_so))
        .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()))
}

/// Waits until the status has these figures of the last five minutes. A rendezvous may fail
/// unnoticed by its client, so `failed` is only a minimum.
fn counts(service: &Service, served: u64, refused: u64) -> Value {
    wait(service, &format!("{served} served and {refused} refused"), |status| {
        let recent = &status["recent"];
        recent["served"] == served
            && recent["refused"] == refused
            && recent["failed"].as_u64() >= Some(refused)
    })
}

#[test]
fn the_counts_outlast_a_reload_a_change_of_turbo_and_an_upgrade() {
    let (lab, client) = crate::lab();
    let service = Service::start(lab, &spec(""));
    let user = fresh_user();
    let visit = |user: &str| drop(client.fetch(&service.onion, 80, "/", user).expect("it serves"));
    visit(&user);
    for _ in 0..10 {
        assert!(client.stream(&service.onion, 81, &user).is_err(), "the port is not served");
    }
    let before = counts(&service, 1, 10);

    service.configure(lab, &spec("[service.pow]\nenabled = true"));
    service.signal(Signal::SIGHUP);
    wait(&service, "the service is renewed", |status| {
        let main = &status["services"][0];
        assert_eq!(main["name"], "main");
        main["pow"].is_object() && main["state"] == "ready"
    });
    let after = counts(&service, 1, 10);
    let [before, after] = [&before, &after].map(|status| &status["services"][0]);
    assert!(after["uploads"]["taken_total"].as_u64() > before["uploads"]["taken_total"].as_u64());
    assert_eq!(sum_of_instances(after, "streams_refused_total"), 10);

    // This circuit belongs to the older generation.
    visit(&user);
    let status = counts(&service, 2, 10);
    assert_eq!(sum_of_instances(&status["services"][0], "streams_total"), 2);

    order(&service, &["off"]);
    serves_with(&service, 1);
    let user = fresh_user();
    visit(&user);
    counts(&service, 3, 10);

    let new = take_over(lab, &service);
    assert_eq!(counts(&service, 3, 10)["pid"], new);
    // The first circuit belongs to the old process.
    visit(&user);
    visit(&fresh_user());
    counts(&service, 5, 10);
    kill(process(new), Signal::SIGTERM).expect("it runs");
}
