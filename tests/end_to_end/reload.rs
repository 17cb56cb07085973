//! Services that come, change and go at SIGHUP, while another one is served.

use kit::{Config, Json as _, Signal, Visitors, echo, echoes, fresh_user};

use crate::scene::{SECOND, Steps as _, client, client_within, start};

const TWO_POINTS: &str = "intro_points_per_instance = 2";

#[test]
fn services_come_change_and_go_without_a_gap_for_the_others() {
    let config = Config::new().with("drain_s = 4").add_port(7, echo());
    let second = SECOND.replace("'second'", &format!("'second'\n{TWO_POINTS}"));
    let service = start(&config);
    let mut stream = service.expect(service.open_as(&fresh_user(), 7));
    assert!(echoes(&mut stream, 12));
    let visitors = Visitors::fetching(client(), &service.onion);

    service.reload(&config.clone().with(&second));
    let status = service.wait_for("the second service is ready", 60, |status| {
        status["services"][1]["state"] == "ready"
    });
    assert_eq!(status["services"][1]["instances"][0]["intro_points"], 2);
    // The open stream's client, which may have come to either instance.
    assert!(status["services"][0]["instances"].sum("rendezvous_total") > 0, "{status:#}");
    let onion = status["services"][1]["onion"].text();
    service.expect(client().fetch_fresh(onion, 80, "/"));
    let log = service.log();
    assert!(log.matches("onion [redacted] (").count() == 2 && !log.contains(onion), "{log}");

    let changed = config.service(TWO_POINTS);
    service.reload(&changed.clone().with(&second));
    service.wait_for_main("the first one has other points", 60, |main| {
        assert_eq!(main["name"], "main");
        main["state"] == "ready" && main["instances"][0]["intro_points"] == 2
    });
    service.expect(client().fetch_fresh(onion, 80, "/"));

    service.reload(&changed);
    service.wait_for("one service is left", 60, |status| status["services"][1].is_null());
    service.wait_for_log("the service has ended", 30);
    client_within(10).fetch_fresh(onion, 80, "/").expect_err("the second service is gone");

    let tally = visitors.finish();
    assert!(tally.len() >= 3 && tally.lost() == 0, "{tally}\n{}", service.log());
    // What was open before everything is open still, and it is the same process.
    assert!(echoes(&mut stream, 12));
    assert_eq!(service.serving(), Some(service.pid()));
}

#[test]
fn a_key_that_is_gone_changes_nothing() {
    let service = start(&Config::new());
    service.place.remove("state/main.key");
    service.signal(Signal::SIGHUP);
    service.wait_for_log("its key file", 30);
    assert!(!service.state("main.key").exists(), "no other key was made");
    assert_eq!(service.main()["onion"], service.onion);
    service.visit(1);
}

#[test]
fn more_standbys_than_the_machine_has_instances_change_nothing() {
    let service = start(&Config::new());
    // With "auto", the file alone does not tell that no instance would serve.
    service
        .reload(&Config::new().with("hydra.standby = 1\n[turbo]\ninstances = 'auto'\ncores = [0]"));
    service.wait_for_log("1 of the 1 instances of this machine would stand by", 30);
    assert_eq!(service.main()["instances"].list().len(), 2);
    service.visit(1);
}
