//! Introduction points outlive a crash, a restart, a reload, an upgrade and a core's panic; those
//! that were closed for a reason do not.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::wait_until;

use crate::clients::run;
use crate::instances::serves_with;
use crate::introducer::{Introducer, Meeting};
use crate::service::{Service, Spec, state_dir, sum_of_instances};
use crate::upgrading::{LoggedClient, process, replace, serving};

/// The files of a service's points. A point keeps its file's name.
pub(crate) fn stored_points(service: &Service) -> BTreeSet<PathBuf> {
    let list = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let files = list(&state_dir(service).join("points")).flat_map(|address| list(&address.path()));
    files.map(|file| file.path()).filter(|path| !path.ends_with("synced")).collect()
}

fn wait(service: &Service, what: &str, holds: impl Fn() -> bool) {
    wait_until(what, 90, || holds().then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

/// Wait until so many points are stored; returns their files.
fn wait_for_stored(service: &Service, count: usize) -> BTreeSet<PathBuf> {
    wait(service, "the points are stored", || stored_points(service).len() >= count);
    stored_points(service)
}

fn count(service: &Service, field: &str) -> u64 {
    sum_of_instances(&service.service_status(), field)
}

fn spec(instances: u16) -> Spec {
    Spec { instances, top_lines: "drain_s = 2".to_owned(), ..Spec::default() }
}

fn restart(service: &mut Service, signal: Signal, spec: &Spec) {
    service.signal(signal);
    service.wait(30);
    *service = Service::start_in(&crate::lab().0, spec, service.take_dir());
}

/// After `event`, a C tor client that may fetch no descriptor is served, and no relay refuses its
/// introduction.
pub(crate) fn keeps_its_descriptor(service: &mut Service, event: impl FnOnce(&mut Service)) {
    let logged = LoggedClient::start(&crate::lab().0, &format!("holds{}", service.pid()), "");
    let client = logged.client.clone().with_timeout(Duration::from_secs(30));
    let ask = |command: &str| client.control().expect("tor answers").command(command);
    let onion = service.onion.clone();
    let held = format!("GETINFO hs/client/desc/id/{}", onion.trim_end_matches(".onion"));
    client.fetch_fresh(&onion, 80, "/").expect("the service is ready");
    ask("SETCONF FetchHidServDescriptors=0").expect("tor has the option");
    let before = ask(&held).expect("the client holds the descriptor");
    event(service);
    let fetched = (0..12).try_for_each(|_| client.fetch_fresh(&onion, 80, "/").map(drop));
    fetched.unwrap_or_else(|error| panic!("{error:#}\n{}", service.log()));
    assert!(ask(&held).ok() == Some(before), "the client has dropped its descriptor");
    assert_eq!(logged.count("INTRODUCE_ACK nack"), 0, "{}", service.log());
}

#[test]
fn a_descriptor_stays_good_after_a_crash_and_after_a_restart_with_fewer_instances() {
    let mut service = Service::start(&crate::lab().0, &spec(2));
    let first = wait_for_stored(&service, 6);
    keeps_its_descriptor(&mut service, |service| restart(service, Signal::SIGKILL, &spec(2)));
    // Each instance publishes one new point.
    assert!(wait_for_stored(&service, 8).is_superset(&first));
    keeps_its_descriptor(&mut service, |service| restart(service, Signal::SIGTERM, &spec(1)));
    assert!(stored_points(&service).is_superset(&first));
    assert_eq!(count(&service, "unnamed_introductions_total"), 0);
}

/// For two minutes this client avoids every point that the service had.
#[test]
fn a_client_whose_points_have_all_failed_in_a_gap_finds_a_new_one() {
    let (lab, client) = crate::lab();
    let mut service = Service::start(lab, &spec(1));
    let onion = service.onion.clone();
    let fetch = || client.fetch_fresh(&onion, 80, "/");
    fetch().expect("the service is ready");
    service.signal(Signal::SIGTERM);
    service.wait(30);
    fetch().expect_err("the service has stopped");
    let service = Service::start_in(lab, &spec(1), service.take_dir());
    wait(&service, "the client is served", || fetch().is_ok());
}

/// The reload makes one point of each instance linger, and the upgrade moves those too.
#[test]
fn a_descriptor_stays_good_after_a_reload_and_an_upgrade() {
    let (lab, _) = crate::lab();
    let mut service = Service::start(lab, &spec(2));
    let first = wait_for_stored(&service, 6);
    let signal = |service: &Service, signal| {
        kill(process(serving(service).expect("the service answers")), signal).expect("it runs");
    };
    keeps_its_descriptor(&mut service, |service| {
        let service_lines = "intro_points_per_instance = 2".to_owned();
        service.configure(lab, &Spec { service_lines, ..spec(2) });
        signal(service, Signal::SIGHUP);
        wait(service, "the new generation has published", || {
            count(service, "intro_points") == 4 && service.service_status()["state"] == "ready"
        });
        replace(lab, service).unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    });
    assert_eq!(stored_points(&service), first);
    signal(&service, Signal::SIGKILL);
}

/// The old process has points on every instance, as an earlier release has by default.
#[test]
fn an_upgrade_of_a_big_machine_leaves_one_descriptor_and_the_old_ones_stay_good() {
    let (lab, _) = crate::lab();
    // Three instances with six points each would take six descriptors.
    let lines = |more| format!("intro_points_per_instance = 6\n{more}");
    let old = Spec { service_lines: lines("intro_instances = 3"), ..spec(3) };
    let mut service = Service::start(lab, &old);
    let published = |service: &Service, field: &str| {
        service.service_status()["descriptors"][0][field].as_u64().unwrap_or(0)
    };
    let first = wait_for_stored(&service, 18);
    keeps_its_descriptor(&mut service, |service| {
        service.configure(lab, &Spec { service_lines: lines(""), ..spec(3) });
        replace(lab, service).unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    });
    serves_with(&service, 3);
    assert_eq!((count(&service, "intro_points"), published(&service, "variants")), (12, 1));
    assert_eq!(stored_points(&service), first, "no point has closed, and none is new");
    kill(process(serving(&service).expect("it answers")), Signal::SIGKILL).expect("it runs");
}

/// The introducer never fetches a second descriptor, so its messages also show that the point is
/// back, at the same relay.
#[test]
fn a_replay_is_refused_after_a_crash_and_after_a_panic_of_the_core() {
    let (lab, client) = crate::lab();
    let mut service = Service::start(lab, &spec(1));
    let nowhere = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let meeting = Meeting::Repeated(nowhere.local_addr().expect("the socket is bound"));
    let _replays = Introducer::start(lab, client, &service.onion, meeting, Duration::from_secs(2));
    let refuses_all_but = |service: &Service, accepted: u64| {
        let before = count(service, "replays_refused_total");
        wait(service, "replays are refused", || {
            let status = service.service_status();
            let refused = sum_of_instances(&status, "replays_refused_total");
            refused > before
                && refused + accepted == sum_of_instances(&status, "introductions_total")
        });
    };
    refuses_all_but(&service, 1);
    restart(&mut service, Signal::SIGKILL, &spec(1));
    refuses_all_but(&service, 0);
    let fault = Some("core-died:0:5".to_owned());
    restart(&mut service, Signal::SIGKILL, &Spec { fault, ..spec(1) });
    wait(&service, "the core panics", || service.log().contains("the core died"));
    let before = count(&service, "replays_refused_total");
    wait(&service, "the point is back", || count(&service, "replays_refused_total") > before);
}

#[test]
fn points_that_hydra_or_turbo_have_closed_are_erased_and_a_standby_stays_one() {
    let spec =
        Spec { turbo_lines: "[hydra]\nstandby = 1\nmode = \"manual\"".to_owned(), ..spec(3) };
    let mut service = Service::start(&crate::lab().0, &spec);
    let first = wait_for_stored(&service, 6);
    wait(&service, "the standby has points", || count(&service, "intro_points") == 9);
    let standby = |service: &Service| service.service_status()["hydra"]["standby"][0].as_u64();
    let replaced = u64::from(standby(&service) == Some(0));
    run(&service, &["hydra", "swap", &replaced.to_string()]);
    let kept = |service: &Service| stored_points(service).intersection(&first).count();
    wait(&service, "the replaced points are erased", || kept(&service) == 3);
    wait_for_stored(&service, 6);
    restart(&mut service, Signal::SIGKILL, &spec);
    assert_eq!((kept(&service), standby(&service)), (3, Some(replaced)));
    let before = wait_for_stored(&service, 8);
    run(&service, &["turbo", "off"]);
    let kept = || stored_points(&service).intersection(&before).count();
    wait(&service, "the points of a leaving instance are erased", || kept() <= 4);
}
