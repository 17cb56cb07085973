//! The status counts the visits that were made, also across a reload, Turbo and an upgrade.

use kit::{Config, Json as _, Process, Value, fresh_user};
use support::descriptors::serves_with;

use crate::scene::{POW, SECOND, Steps as _, start};

/// Waits until the status has so many served clients of the last five minutes, and ten refusals.
/// A rendezvous may fail unnoticed by its client, so `failed` is only a minimum.
#[track_caller]
fn counts(service: &Process, served: u64) -> Value {
    service.wait_for(&format!("{served} served and 10 refused"), 60, |status| {
        let recent = &status["recent"];
        recent["served"] == served
            && recent["refused"] == 10
            && recent["failed"].as_u64() >= Some(10)
    })
}

#[test]
fn the_counts_outlast_a_reload_a_change_of_turbo_and_an_upgrade() {
    let config = Config::new().service("allow_unknown_ports = true").with(SECOND);
    let service = start(&config);
    let user = fresh_user();
    service.page(&user, 80, "/");
    for _ in 0..10 {
        service.open_as(&user, 81).expect_err("the port is not served");
    }
    let uploads = |status: Value| status["services"][0]["uploads"]["taken_total"].number();
    let before = uploads(counts(&service, 1));

    service.reload(&config.with(POW));
    service.wait_for_main("the service is renewed", 60, |main| {
        assert_eq!(main["name"], "main");
        main["pow"].is_object() && main["state"] == "ready"
    });
    assert!(uploads(counts(&service, 1)) > before);
    assert_eq!(service.total("streams_refused_total"), 10);

    // This circuit belongs to the older generation.
    service.page(&user, 80, "/");
    counts(&service, 2);
    assert_eq!(service.total("streams_total"), 2);

    service.ask("turbo off");
    serves_with(&service, 1);
    let user = fresh_user();
    service.page(&user, 80, "/");
    counts(&service, 3);

    let new = service.take_over();
    assert_eq!(counts(&service, 3)["pid"], new);
    // The first circuit belongs to the old process.
    service.page(&user, 80, "/");
    service.visit(1);
    counts(&service, 5);
}
