//! What the HSDirs hold, as `rustbalance descriptor verify` fetches it back; and the alarm when
//! another process publishes with the same key.

use kit::{Config, Json as _, Place, Process, Value};

use crate::scene::{Steps as _, lab};

#[track_caller]
fn wait_until_good(service: &Process) -> Value {
    let verify = || Some(service.run("descriptor verify main --json")).filter(|it| it.code == 0);
    service.wait_until("every HSDir holds the newest descriptor", 120, verify).json()
}

#[test]
fn every_hsdir_is_asked_on_request_and_a_look_at_one_finds_a_second_publisher() {
    let service = Config::new().service("theft_check_s = 60").start(lab());
    let good = wait_until_good(&service);
    let hsdirs = good[0]["verification"]["hsdirs"].list();
    assert!(hsdirs.len() >= 8 && hsdirs.iter().all(|one| one["state"] == "newest"), "{good:#}");
    let receipts = service.run("descriptor show main --json").json();
    let uploads = receipts[0]["descriptors"][0]["hsdirs"].list();
    let taken = |one: &Value| one["state"] == "ok" && one["attempts"].number() >= 1;
    assert!(!uploads.is_empty() && uploads.iter().all(taken), "{receipts:#}");
    service.run("descriptor verify nobody").fails(1, &[]);

    // The same key in another process, as of a program that was not stopped, or of a thief.
    let elsewhere = Place::new();
    elsewhere.write_private("state/main.key", service.place.bytes("state/main.key"));
    let other = Config::new().start_in(lab(), &elsewhere);
    assert_eq!(other.onion, service.onion);
    // Without a command: the theft check of one HSDir finds it, after 30 to 90 s.
    let checks = service.main()["verification"]["checks_total"].take();
    let is_alarmed = |main: &Value| main["verification"]["alarm"] == true;
    let main = service.wait_for_main("the other's descriptor is noticed", 240, is_alarmed);
    let alarmed = &main["verification"];
    assert!(alarmed["looks_total"].number() >= 1, "{alarmed:#}");
    assert_eq!(alarmed["checks_total"], checks, "all are asked only later: {alarmed:#}");
    service.run("descriptor verify").fails(1, &[]);
    kit::assert_has(&service.log(), &["another publisher holds this service's key"]);
    service.wait_for_main("status tells of it", 30, |main| {
        let has_counted = main["verification"]["foreign_total"].number() >= 1;
        main["state"] == "degraded" && is_alarmed(main) && has_counted
    });

    // The other process is stopped: ours publishes above it; the alarm ends after two clean checks.
    drop(other);
    wait_until_good(&service);
    let main = service.main();
    assert!(main["state"] == "ready" && main["verification"]["alarm"] == false, "{main:#}");
    service.visit(1);
}

#[test]
fn a_renamed_service_knows_its_descriptors_after_a_reload_an_upgrade_and_a_restart() {
    let named =
        |name: &str| Config::new().service("key = 'state/main.key'").set("service.name", name);
    let assert_no_alarm = |service: &Process| {
        service.run("descriptor verify");
        let main = service.main();
        assert_eq!(main["verification"]["foreign_total"], 0, "{}", service.report());
        assert!(main["verification"]["checks_total"].number() >= 1, "{main:#}");
    };
    let service = Config::new().start(lab());
    service.configure(&named("shop"));
    service.ask("reload");
    service.wait_for("the reload is published", 90, |status| {
        status["reload"]["unpublished"].list().is_empty()
    });
    assert_no_alarm(&service);
    service.configure(&named("blog"));
    let new = service.upgrade();
    assert_no_alarm(&service);
    kit::send_signal(new, kit::Signal::SIGTERM);
    kit::eventually("the new process ends", 90, || kit::has_ended(new));

    let restarted = named("blog").start_in(lab(), &service.place);
    assert_eq!(restarted.onion, service.onion);
    assert_no_alarm(&restarted);
    for file in ["revisions", "published"] {
        let has = |name| restarted.state(&format!("{file}-{name}.json")).exists();
        assert_eq!(["main", "blog"].map(has), [false, true], "{file}");
    }
}
