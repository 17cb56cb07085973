//! Remote instances: C tor services in OnionBalance's instance mode beside an in-process instance.
//! Clients of the one address reach all of them; one that is killed leaves the descriptor within a
//! look at its points, and one that comes back with other points is found within another.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::{Lab, OnionService, OnionServiceSpec, Size, wait_until};
use rustbalance_types::clock;
use serde_json::Value;
use support::arti_client::{self, ArtiClient};
use support::named::named;
use support::service::{Service, Spec, state_dir};

/// Seconds between two looks at a remote instance's points in these tests.
const POLL_SECONDS: u64 = 5;

/// An nginx whose page says `text`; where it listens.
fn page(lab: &Lab, root: &Path, text: &str) -> String {
    let root = root.join(text);
    std::fs::create_dir(&root).expect("the directory is writable");
    std::fs::write(root.join("page"), text).expect("the directory is writable");
    lab.nginx(&root).expect("nginx starts").address.to_string()
}

/// A C tor instance of the service at `onion`, in front of a page that says `text`.
fn instance(lab: &Lab, root: &Path, onion: &str, text: &str) -> OnionService {
    let spec = OnionServiceSpec::instance(vec![(80, page(lab, root, text))]);
    lab.balanced_service(&spec, onion).expect("the instance starts")
}

/// The lines that name these instances in a `[[service]]`.
fn remotes(names: &[(&str, &OnionService)]) -> String {
    let one = |(name, service): &(&str, &OnionService)| {
        let address = &service.hostname;
        format!("[[service.remote]]\nname = \"{name}\"\naddress = \"{address}\"\n")
    };
    names.iter().map(one).collect()
}

/// The instance of this name in the status.
fn of_name<'a>(status: &'a Value, name: &str) -> &'a Value {
    let instances = status["instances"].as_array().expect("a list");
    instances.iter().find(|one| one["name"] == name).expect("it is configured")
}

/// Wait until what is published has points of so many instances, and is on every HSDir; how long
/// that took.
fn published(service: &Service, instances: usize, seconds: u64) -> Duration {
    let began = clock::now();
    wait_until("the descriptors are out", seconds, || {
        (named(&state_dir(service).join("admin.sock")) == Some(instances)).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{:#}\n{}", service.service_status(), service.log()));
    clock::since(began)
}

/// Fetch as a client that has no descriptor yet until each of `texts` was served; every answer has
/// to be one of them.
fn reach(lab: &Lab, onion: &str, texts: &[&str]) {
    let client = ArtiClient::start(lab);
    let mut missing: Vec<&str> = texts.to_vec();
    for turn in 0.. {
        let answer = client.fetch(onion, "/page", arti_client::new_user());
        let answer = answer.unwrap_or_else(|error| panic!("fetch {turn}, {missing:?}: {error}"));
        let body = String::from_utf8(answer).expect("the page is text");
        assert!(texts.contains(&body.as_str()), "{body}");
        missing.retain(|text| *text != body);
        if missing.is_empty() {
            return;
        }
        // Each turn has one chance in three for the last one: three in a million.
        assert!(turn < 80, "never served: {missing:?}");
    }
}

#[test]
fn remote_instances_serve_one_address_leave_when_they_die_and_come_back_with_new_points() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let spec =
        Spec { instances: 1, backends: vec![page(&lab, root.path(), "here")], ..Spec::default() };
    let service = Service::start(&lab, &spec);
    let onion = service.onion.clone();
    let first = instance(&lab, root.path(), &onion, "first");
    let second = instance(&lab, root.path(), &onion, "second");

    let tables = remotes(&[("first", &first), ("second", &second)]);
    let with_remotes = Spec {
        service_lines: format!(
            "remote_interval_min_s = {POLL_SECONDS}\nremote_interval_max_s = 20\n{tables}"
        ),
        ..spec
    };
    service.configure(&lab, &with_remotes);
    service.signal(Signal::SIGHUP);
    published(&service, 3, 180);
    let status = service.service_status();
    assert!(status["summary"].as_str().is_some_and(|text| text.contains("3/3")), "{status:#}");
    for (name, instance) in [("first", &first), ("second", &second)] {
        let one = of_name(&status, name);
        assert_eq!((&one["engine"], &one["state"]), (&"remote".into(), &"serving".into()));
        assert_eq!(one["address"], instance.hostname.as_str());
        assert!(one["streams_total"].is_null() && one["core"].is_null(), "{one:#}");
    }
    reach(&lab, &onion, &["here", "first", "second"]);

    let client = lab.client("remotes").expect("a client starts");
    // Killed: HSDirs still have its descriptor.
    let pid = nix::unistd::Pid::from_raw(i32::try_from(first.pid).expect("pids are small"));
    nix::sys::signal::kill(pid, Signal::SIGKILL).expect("it runs");
    // So that relays tell each other at once which points are gone.
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    let took = published(&service, 2, 60);
    eprintln!("a killed remote instance was out of every descriptor after {took:?}");
    let status = service.service_status();
    let one = of_name(&status, "first");
    assert_eq!(one["state"], "failed");
    assert!(one["reason"].as_str().is_some_and(|text| text.contains("gone")), "{one:#}");
    reach(&lab, &onion, &["here", "second"]);

    // Back, with new points; the other one has new points without having been away for long.
    let before = of_name(&status, "second")["changed_at"].clone();
    lab.restart_onion_service(&first).expect("it starts again");
    published(&service, 3, 120);
    lab.restart_onion_service(&second).expect("it starts again");
    wait_until("the new points are found", 120, || {
        let status = service.service_status();
        let one = of_name(&status, "second");
        let found = one["state"] == "serving" && one["changed_at"] != before;
        (found && one["intro_points"] == 3).then_some(())
    })
    .expect("they are found");
    published(&service, 3, 60);
    reach(&lab, &onion, &["here", "first", "second"]);
}

/// Whether this tor has warned of an introduction that it cannot decrypt.
fn has_warned(instance: &OnionService) -> bool {
    let log = std::fs::read_to_string(instance.hs_dir.with_file_name("notice.log"));
    log.expect("tor has a log").contains("Could not get valid INTRO2 keys")
}

#[test]
fn an_instance_that_does_not_answer_for_the_address_is_left_out_until_it_is_mended() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let spec =
        Spec { instances: 1, backends: vec![page(&lab, root.path(), "here")], ..Spec::default() };
    let service = Service::start(&lab, &spec);
    let onion = service.onion.clone();
    let right = instance(&lab, root.path(), &onion, "right");
    let ports = vec![(80, page(&lab, root.path(), "plain"))];
    let plain = OnionServiceSpec { extra: String::new(), ..OnionServiceSpec::instance(ports) };
    let plain = lab.onion_service(&plain).expect("tor starts");
    let astray = instance(&lab, root.path(), &right.hostname, "astray");

    let tables = remotes(&[("right", &right), ("plain", &plain), ("astray", &astray)]);
    let service_lines = format!("remote_interval_min_s = {POLL_SECONDS}\n{tables}");
    service.configure(&lab, &Spec { service_lines, ..spec });
    service.signal(Signal::SIGHUP);
    let is_blamed = |one: &Value| {
        let reason = one["reason"].as_str().unwrap_or_default();
        one["intro_points"] == 0 && reason.contains("OnionBalanceInstance 1")
    };
    wait_until("both are blamed", 240, || {
        let status = service.service_status();
        let instances = status["instances"].as_array().expect("a list").iter();
        let wrong = instances.filter(|one| one["name"] == "plain" || one["name"] == "astray");
        (wrong.filter(|one| is_blamed(one)).count() == 2).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{:#}\n{}", service.service_status(), service.log()));
    assert_eq!(of_name(&service.service_status(), "plain")["state"], "failed");
    assert_eq!(service.log().matches("no client can use the remote instance").count(), 2);
    published(&service, 2, 120);
    reach(&lab, &onion, &["here", "right"]);
    assert!(has_warned(&plain) && has_warned(&astray));
    assert!(!has_warned(&right), "probes cause no warning");

    let ob_config = format!("MasterOnionAddress {onion}\n");
    std::fs::write(astray.hs_dir.join("ob_config"), ob_config).expect("it is writable");
    lab.restart_onion_service(&astray).expect("it starts again");
    published(&service, 3, 180);
    reach(&lab, &onion, &["here", "right", "astray"]);
}
