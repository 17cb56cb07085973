//! A service starts on a full disk, with or without a usable directory cache.

use std::collections::BTreeSet;

use kit::{Config, Json as _, Place, Process, SmallDisk};
use support::recovery::served_again;

use crate::scene::{Steps as _, client, files, read_json, start_in};

/// Returns the identities of the stored guards and vanguards, each with its list.
fn stored_relays(service: &Process) -> BTreeSet<String> {
    let [guards, vanguards] = ["guards", "vanguards"]
        .map(|file| read_json(service.state(&format!("arti/state/state/{file}.json"))));
    let lists =
        [&guards["default"]["guards"], &vanguards["l2_vanguards"], &vanguards["l3_vanguards"]];
    let mut relays = BTreeSet::new();
    for (number, list) in lists.iter().enumerate() {
        assert!(!list.list().is_empty(), "list {number}");
        relays.extend(list.list().iter().map(|relay| format!("{number} {}", relay["id"])));
    }
    relays
}

#[test]
fn a_start_on_a_full_disk_keeps_guards_and_counters_and_has_new_points() {
    if kit::lacks_root("a small disk") {
        return;
    }
    let disk = SmallDisk::mount(48);
    let (config, place) =
        (Config::new().instances(1).with("drain_s = 1"), Place::below(disk.path()));
    let mut service = start_in(&config, &place);
    service.wait_until("the points are stored", 120, || !service.stored_points().is_empty());
    let first_points = service.stored_points();

    for script in [":", "rm -f state/arti/cache/dir_blobs/*", "rm -r state/arti/cache"] {
        let before = service.revisions();
        assert!(service.stop(30).success(), "{}", service.log());
        let relays = stored_relays(&service);
        place.shell(script);
        disk.fill();
        service = start_in(&config, &place);

        assert_eq!(service.status()["disk"]["full"], true);
        assert!(stored_relays(&service).is_superset(&relays), "{script}");
        assert!(service.stored_points().is_disjoint(&first_points), "{script}");
        let revisions = service.revisions();
        let is_higher = |(period, revision)| before.get(period) < Some(revision);
        assert!(!revisions.is_empty() && revisions.iter().all(is_higher), "{script}");
        if script == ":" {
            served_again(client(), &service, 90);
        } else {
            kit::assert_has(&service.log(), &["kept in memory"]);
        }
    }

    std::fs::remove_file(disk.path().join("filling")).expect("the disk was filled");
    let blobs = service.state("arti/cache/dir_blobs");
    service.wait_until("the directory is on the disk again", 120, || !files(&blobs).is_empty());
}
