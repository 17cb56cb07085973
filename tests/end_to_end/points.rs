//! Introduction points outlive a crash, a restart, a reload, an upgrade and a core's panic; those
//! that were closed for a reason do not.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use kit::Signal::{SIGKILL, SIGTERM};
use kit::{Config, Json as _, Process};
use support::descriptors::serves_with;
use support::introducer::{Introducer, Meeting};
use support::upgrading::LoggedClient;

use crate::scene::{Steps as _, client, lab, start, start_in};

/// Waits until so many points are stored, and returns their files.
#[track_caller]
fn wait_for_stored(service: &Process, count: usize) -> BTreeSet<PathBuf> {
    let stored = || Some(service.stored_points()).filter(|points| points.len() >= count);
    service.wait_until("the points are stored", 90, stored)
}

fn config(instances: usize) -> Config {
    Config::new().instances(instances).with("drain_s = 2")
}

/// After `event`, a C tor client that may fetch no descriptor is served, and no relay refuses its
/// introduction.
pub(crate) fn keeps_its_descriptor(service: &mut Process, event: impl FnOnce(&mut Process)) {
    let logged = LoggedClient::start(lab(), "holder", "");
    let client = logged.client.clone().with_timeout(Duration::from_secs(30));
    let ask = |command: &str| client.control().expect("tor answers").command(command);
    let onion = service.onion.clone();
    let held = format!("GETINFO hs/client/desc/id/{}", &onion[..56]);
    service.serves(&client);
    ask("SETCONF FetchHidServDescriptors=0").expect("tor has the option");
    let before = ask(&held).expect("the client holds the descriptor");
    event(service);
    service.expect((0..12).try_for_each(|_| client.fetch_fresh(&onion, 80, "/").map(drop)));
    assert!(ask(&held).ok() == Some(before), "the client has dropped its descriptor");
    assert_eq!(logged.count("INTRODUCE_ACK nack"), 0, "{}", service.log());
}

#[test]
fn a_descriptor_stays_good_after_a_crash_and_after_a_restart_with_fewer_instances() {
    let mut service = config(2).start(lab());
    let first = wait_for_stored(&service, 6);
    keeps_its_descriptor(&mut service, |service| service.restart(SIGKILL, &config(2)));
    // Each instance publishes one new point.
    assert!(wait_for_stored(&service, 8).is_superset(&first));
    keeps_its_descriptor(&mut service, |service| service.restart(SIGTERM, &config(1)));
    assert!(service.stored_points().is_superset(&first));
    assert_eq!(service.total("unnamed_introductions_total"), 0);
}

/// For two minutes this client avoids every point that the service had.
#[test]
fn a_client_whose_points_have_all_failed_in_a_gap_finds_a_new_one() {
    let first = start(&config(1));
    first.visit(1);
    first.stop(30);
    let fetch = || client().fetch_fresh(&first.onion, 80, "/");
    fetch().expect_err("the service has stopped");
    start_in(&config(1), &first.place).wait_until("the client is served", 90, || fetch().is_ok());
}

/// The reload makes one point of each instance linger, and the upgrade moves those too.
#[test]
fn a_descriptor_stays_good_after_a_reload_and_an_upgrade() {
    let mut service = config(2).start(lab());
    let first = wait_for_stored(&service, 6);
    keeps_its_descriptor(&mut service, |service| {
        service.reload(&config(2).service("intro_points_per_instance = 2"));
        service.wait_for_main("the new generation has published", 90, |main| {
            main["instances"].sum("intro_points") == 4 && main["state"] == "ready"
        });
        service.expect(service.try_replace());
    });
    assert_eq!(service.stored_points(), first);
}

/// The old process has points on every instance, as an earlier release has by default.
#[test]
fn an_upgrade_of_a_big_machine_leaves_one_descriptor_and_the_old_ones_stay_good() {
    // Three instances with six points each would take six descriptors.
    let new = config(3).service("intro_points_per_instance = 6");
    let mut service = new.clone().service("intro_instances = 3").start(lab());
    let first = wait_for_stored(&service, 18);
    keeps_its_descriptor(&mut service, |service| {
        service.configure(&new);
        service.expect(service.try_replace());
    });
    serves_with(&service, 3);
    assert_eq!(service.total("intro_points"), 12);
    assert_eq!(service.main()["descriptors"][0]["variants"], 1);
    assert_eq!(service.stored_points(), first, "no point has closed, and none is new");
}

/// Waits for a further refusal, by which all introductions were refused but so many.
#[track_caller]
fn refuses_all_but(service: &Process, accepted: u64) {
    let before = service.total("replays_refused_total");
    service.wait_for_main("replays are refused", 90, |main| {
        let refused = main["instances"].sum("replays_refused_total");
        refused > before && refused + accepted == main["instances"].sum("introductions_total")
    });
}

/// The introducer never fetches a second descriptor, so its messages also show that the point is
/// back, at the same relay.
#[test]
fn a_replay_is_refused_after_a_crash_and_after_a_panic_of_the_core() {
    let mut service = start(&config(1));
    let pace = Duration::from_secs(2);
    let _replays = Introducer::start(lab(), client(), &service.onion, Meeting::Repeated, pace);
    refuses_all_but(&service, 1);
    let fault = format!("core-died:0:{}", service.place.name("now"));
    service.restart(SIGKILL, &config(1).fault(fault));
    refuses_all_but(&service, 0);
    service.place.write("now", "");
    service.wait_for_log("the core died", 90);
    let before = service.total("replays_refused_total");
    service.wait_until("the point is back", 90, || service.total("replays_refused_total") > before);
}

#[test]
fn points_that_hydra_or_turbo_have_closed_are_erased_and_a_standby_stays_one() {
    let config = config(3).with("[hydra]\nstandby = 1\nmode = 'manual'");
    let mut service = config.start(lab());
    let first = wait_for_stored(&service, 6);
    service.wait_until("the standby has points", 90, || service.total("intro_points") == 9);
    let standby = |service: &Process| service.main()["hydra"]["standby"][0].number();
    let kept = |service: &Process, points| service.stored_points().intersection(points).count();
    let replaced = u64::from(standby(&service) == 0);
    service.ask(format!("hydra swap {replaced}"));
    service.wait_until("the replaced points are erased", 90, || kept(&service, &first) == 3);
    wait_for_stored(&service, 6);
    service.restart(SIGKILL, &config);
    assert_eq!((kept(&service, &first), standby(&service)), (3, replaced));
    let before = wait_for_stored(&service, 8);
    service.ask("turbo off");
    service
        .wait_until("a leaving instance's points are erased", 90, || kept(&service, &before) <= 4);
}
