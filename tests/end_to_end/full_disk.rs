//! A service starts on a full disk, with or without a usable directory cache.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;
use rustbalance_lab::wait_until;
use serde_json::Value;
use support::disk::SmallDisk;

use crate::points::stored_points;
use crate::recovery::served_again;
use crate::service::{Service, Spec, state_dir};

/// The identities of the stored guards and vanguards, each with its list.
fn stored_relays(state: &Path) -> BTreeSet<String> {
    let lists = [
        ("guards", "/default/guards"),
        ("vanguards", "/l2_vanguards"),
        ("vanguards", "/l3_vanguards"),
    ];
    let mut relays = BTreeSet::new();
    for (file, pointer) in lists {
        let text = std::fs::read(state.join(format!("arti/state/state/{file}.json")));
        let stored: Value =
            serde_json::from_slice(&text.expect("it is stored")).expect("it is JSON");
        let list = stored.pointer(pointer).and_then(Value::as_array).expect("arti's format");
        assert!(!list.is_empty(), "{pointer}");
        relays.extend(list.iter().map(|relay| format!("{pointer} {}", relay["id"])));
    }
    relays
}

/// The revision counter of each period's descriptor.
fn revisions(service: &Service) -> BTreeMap<u64, u64> {
    let number = |value: &Value| value.as_u64().expect("a number");
    let status = service.service_status();
    let descriptors = status["descriptors"].as_array().expect("a list");
    descriptors.iter().map(|one| (number(&one["period"]), number(&one["revision"]))).collect()
}

fn wait(service: &Service, what: &str, holds: impl Fn() -> bool) {
    wait_until(what, 120, || holds().then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

#[test]
fn a_start_on_a_full_disk_keeps_guards_and_counters_and_has_new_points() {
    if !nix::unistd::geteuid().is_root() {
        return rustbalance_lab::skipped("only root can mount a small disk");
    }
    let (lab, client) = crate::lab();
    let disk = SmallDisk::mount(48);
    let top_lines = "drain_s = 1".to_owned();
    let spec = Spec { instances: 1, top_lines, ..Spec::default() };
    let dir = tempfile::tempdir_in(disk.path()).expect("there is room");
    let mut service = Service::start_in(lab, &spec, dir);
    let state = state_dir(&service);
    wait(&service, "the points are stored", || !stored_points(&service).is_empty());
    let first_points = stored_points(&service);

    for (number, script) in
        [":", "rm -f arti/cache/dir_blobs/*", "rm -r arti/cache"].iter().enumerate()
    {
        let revisions_before = revisions(&service);
        service.signal(Signal::SIGTERM);
        assert!(service.wait(30).success(), "{}", service.log());
        let relays = stored_relays(&state);
        let done = Command::new("sh").args(["-c", script]).current_dir(&state).status();
        assert!(done.expect("there is a shell").success(), "{script}");
        disk.fill();
        service = Service::start_in(lab, &spec, service.take_dir());

        assert_eq!(service.status()["disk"]["full"], true);
        assert!(stored_relays(&state).is_superset(&relays), "{script}");
        assert!(stored_points(&service).is_disjoint(&first_points), "{script}");
        let revisions = revisions(&service);
        let is_higher = |(period, revision)| revisions_before.get(period) < Some(revision);
        assert!(!revisions.is_empty() && revisions.iter().all(is_higher), "{script}");
        if number == 0 {
            served_again(client, &service, 90);
        } else {
            assert!(service.log().contains("kept in memory"), "{}", service.log());
        }
    }

    std::fs::remove_file(disk.path().join("filling")).expect("it is there");
    let blobs = state.join("arti/cache/dir_blobs");
    wait(&service, "the directory is on the disk again", || {
        blobs.read_dir().is_ok_and(|mut files| files.next().is_some())
    });
}
