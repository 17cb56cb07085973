//! An instance leaves the descriptors, at an order or in a flood, and a standby takes its place.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::{Client, Lab, wait_until};
use rustbalance_onion::descriptor::point_text;
use rustbalance_types::clock;
use serde_json::Value;

use crate::instances::aggregates;
use crate::introducer::{Introducer, Meeting};
use crate::losses::loses_no_request;
use crate::service::{Service, Spec, held, state_dir, sum_of_instances};

/// `rustbalance hydra swap ...`, asked of this service.
fn swap(service: &Service, instance: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rustbalance"));
    command.args(["hydra", "swap", instance]).arg("--socket");
    command.arg(state_dir(service).join("admin.sock"));
    command.output().expect("the binary was built")
}

/// The instances with a role.
fn with_role(service: &Service, role: &str) -> BTreeSet<u64> {
    let status = service.service_status();
    let instances = status["instances"].as_array().expect("a list").clone();
    let those = instances.iter().filter(|one| one["role"] == role);
    those.map(|one| one["id"].as_u64().expect("a number")).collect()
}

/// What the status says of it.
fn hydra(service: &Service) -> Value {
    service.service_status()["hydra"].clone()
}

/// Wait until an instance stands by again.
fn wait_for_standby(service: &Service) {
    wait_until("an instance stands by, with its points up", 60, || {
        let status = service.service_status();
        let instances = status["instances"].as_array()?;
        let is_ready = |one: &Value| one["role"] == "standby" && one["intro_points"] == 3;
        instances.iter().any(is_ready).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
}

#[test]
fn a_standby_takes_the_place_of_an_instance_at_an_order_and_in_a_flood() {
    let (lab, client) = crate::lab();
    let hydra_lines = "[hydra]\nstandby = 1\nmode = \"auto\"\nrate_floor = 1".to_owned();
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let read = dir.path().join("points");
    let fault = Some(format!("leak:{}", read.display()));
    let spec = Spec { instances: 3, turbo_lines: hydra_lines, fault, ..Spec::default() };
    let service = Service::start(lab, &spec);
    wait_for_standby(&service);
    tells_who_knows_what_was_not_published(&service, lab, client, &read);
    let summary = service.service_status()["summary"].to_string();
    assert!(summary.contains("Aggregating 2/2 Instances"), "{summary}");
    loses_no_request(&service, || {
        swap_at_an_order(&service);
        swap_in_a_flood(&service, lab, client);
    });
    let refused = swap(&service, &with_role(&service, "standby").first().expect("one").to_string());
    assert_eq!(refused.status.code(), Some(1), "a standby is not published: {refused:?}");
    assert_eq!(swap(&service, "9").status.code(), Some(64));
}

#[test]
fn eight_instances_publish_one_descriptor_whatever_becomes_of_the_standbys() {
    let (lab, client) = crate::lab();
    let spec = Spec { instances: 8, ..Spec::default() };
    let service = Service::start(lab, &spec);
    let reload = |standby: usize| {
        let turbo_lines = format!("[hydra]\nstandby = {standby}");
        service.configure(lab, &Spec { turbo_lines, ..spec.clone() });
        service.signal(nix::sys::signal::Signal::SIGHUP);
    };
    let settles = |standby: usize| {
        wait_until("five instances are published, and all but the standbys count", 120, || {
            let status = service.service_status();
            let has_points = sum_of_instances(&status, "intro_points") == 15 + 3 * standby as u64;
            (has_points && aggregates(&status, 8 - standby)).then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}: {:#}", service.service_status()));
        assert_eq!(service.service_status()["descriptors"][0]["variants"], 1);
        assert_eq!(with_role(&service, "standby").len(), standby);
        with_role(&service, "named")
    };
    let first = settles(0);
    reload(1);
    assert_eq!((settles(1), first.len()), (first.clone(), 5));
    let taken = &first | &with_role(&service, "standby");
    let without_points = (0..8).find(|id| !taken.contains(id)).expect("two have no points");
    let refused = swap(&service, &without_points.to_string());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is not published"), "{refused:?}");
    let swapped = swap(&service, &first.first().expect("one of five").to_string());
    assert!(swapped.status.success(), "{swapped:?}");
    reload(0);
    let last = settles(0);
    assert_eq!((last.len(), (&last & &first).len()), (5, 4));
    client.fetch_fresh(&service.onion, 80, "/").expect("the service is reached");
}

/// An attacker reads the standby's introduction points in the process's memory, and comes to one.
fn tells_who_knows_what_was_not_published(
    service: &Service,
    lab: &Lab,
    client: &Client,
    read: &Path,
) {
    let points = wait_until("the standby's points are known", 30, || {
        let text = std::fs::read_to_string(read).ok()?;
        let points: Vec<_> = text.lines().filter_map(point_text::read).collect();
        Some(points).filter(|points| !points.is_empty())
    });
    let points = points.expect("they are up");
    // Far too few for a flood.
    let pace = Duration::from_secs(5);
    let spy = Introducer::at(lab, client, &service.onion, points, pace);
    wait_until("the operator is told", 60, || {
        service.log().contains("an introduction point that was never published").then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {} ({})", spy.sent(), spy.failure()));
    let instances = service.service_status()["instances"].as_array().expect("a list").clone();
    for one in instances {
        let is_known = one["unnamed_introductions_total"] != 0;
        assert_eq!(is_known, one["role"] == "standby", "{one:#}");
    }
}

/// The operator replaces an instance, which stands by from then on.
fn swap_at_an_order(service: &Service) {
    let (named, standby) = (with_role(service, "named"), with_role(service, "standby"));
    assert_eq!((held(service), standby.len()), (named.clone(), 1));
    let (gone, open) = stream_at_one_of(service, &named);
    let begun = clock::now();
    let output = swap(service, &gone.to_string());
    assert!(output.status.success(), "{output:?}\n{}", service.log());
    println!("swapped after {:.1} s", clock::since(begun).as_secs_f64());
    let now = with_role(service, "named");
    assert!(!now.contains(&gone) && now.is_superset(&standby), "{now:?}");
    assert_eq!(held(service), now, "HSDirs hold no other descriptors");
    assert_eq!(hydra(service)["swaps_total"], 1);
    // It was not flooded, so it has fresh points at once.
    wait_for_standby(service);
    assert_eq!(with_role(service, "standby"), BTreeSet::from([gone]));
    println!("stands by again after {:.1} s", clock::since(begun).as_secs_f64());
    for mut stream in open {
        let mut answer = String::new();
        stream.write_all(b"\r\n").expect("it is open");
        stream.read_to_string(&mut answer).expect("it has not ended");
        assert!(answer.contains("It works"), "{answer}");
    }
}

/// Streams with half a request, and one of these instances that has one of them.
fn stream_at_one_of(service: &Service, wanted: &BTreeSet<u64>) -> (u64, Vec<Stream>) {
    let (_, client) = crate::lab();
    let mut open = Vec::new();
    let instance = wait_until("an instance has a stream", 30, || {
        let mut stream = client.stream(&service.onion, 80, &fresh_user()).expect("it opens");
        stream.write_all(b"GET / HTTP/1.0\r\n").expect("it is open");
        open.push(stream);
        let status = service.service_status();
        let used =
            status["instances"].as_array()?.iter().filter(|instance| instance["streams_open"] != 0);
        used.filter_map(|instance| instance["id"].as_u64()).find(|id| wanted.contains(id))
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()));
    (instance, open)
}

/// One of its introduction points is flooded, and its instance is replaced.
fn swap_in_a_flood(service: &Service, lab: &Lab, client: &Client) {
    let before = with_role(service, "named");
    let flood = Introducer::start(lab, client, &service.onion, Meeting::Nonsense, Duration::ZERO);
    let first = wait_until("the flood begins", 60, || (flood.sent() > 0).then(clock::now));
    let first = first.unwrap_or_else(|error| panic!("{error}: {}", flood.failure()));
    wait_until("a flooded instance has left the descriptors", 60, || {
        let now = hydra(service);
        (now["swaps_total"] == 2 && now["state"] != "swapping").then_some(())
    })
    .unwrap_or_else(|error| {
        let (sent, failure) = (flood.sent(), flood.failure());
        panic!("{error}: {sent} ({failure}) {:#}\n{}", service.status(), service.log())
    });
    let (seconds, sent) = (clock::since(first).as_secs_f64(), flood.sent());
    println!("replaced {seconds:.1} s after the first of {sent} introductions");
    // The flood goes on, but cannot reach the fresh points.
    wait_for_standby(service);
    let out = with_role(service, "standby");
    assert!(out.len() == 1 && out.is_subset(&before), "{:#}", service.status());
    let held = held(service);
    assert!(!held.is_empty() && held.is_disjoint(&out), "{:#}", service.status());
}
