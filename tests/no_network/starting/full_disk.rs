//! A start on a disk without a free block, or without a free inode.

use kit::{Json as _, Place, Process, Program, SmallDisk, assert_has, assert_lacks};

use super::refusals::used_place;
use crate::common::{RUN, hello, service, stop};

/// Returns a place in which the service has run, and the disk that has its state directory.
fn place_on_disk() -> (Place, SmallDisk) {
    let (place, disk) = (used_place(), SmallDisk::mount(4));
    let path = disk.path().display();
    place.shell(&format!("cp -a state/. {path}; rm -r state; ln -s {path} state"));
    (place, disk)
}

#[test]
fn a_full_disk_stops_no_start_and_is_named() {
    let (place, disk) = place_on_disk();
    for script in [":", "rm -r state/arti/cache; : > state/format"] {
        place.shell(script);
        disk.fill();
        place.run("check").warns(&["state: the disk is full"]);
        let doctor = place.run("doctor").out;
        let is_warning = |line: &str| line.starts_with("warn") && line.contains("disk is full");
        assert!(doctor.lines().any(is_warning), "{doctor}");

        let process = Process::start(&place);
        process.wait_for_log("the disk is full", 90);
        let full = process.status()["disk"].take();
        assert!(full["full"] == true && full["free_bytes"].is_u64(), "{full}");
        assert!(full["path"].text().ends_with("/state"), "{full}");
        assert_has(&process.ask("status"), &["/state is full; make room"]);
        place.remove("state/filling");
        assert_eq!(process.status()["disk"]["full"], false);
        assert_lacks(&process.ask("status"), &["is full"]);
        stop(&process);
    }
}

#[test]
fn a_new_key_waits_for_room() {
    let (place, disk) = place_on_disk();
    place.configure(hello().with(service("new", "")));
    disk.fill();
    place.run("run").fails(1, &["new.key cannot be made; make room"]);
    place.remove("state/filling");
    Process::start(&place);
}

#[test]
fn without_an_inode_the_admin_socket_comes_when_there_is_one() {
    let (place, _disk) = place_on_disk();
    place.shell(
        "mount -o remount,nr_inodes=64 state/; mkdir state/filling; n=0
         while touch state/filling/$n; do n=$((n + 1)); done",
    );
    let process = Process::of(Program::start(&mut place.command(RUN)), &place);
    process.wait_for_log("admin.sock: No space left on device", 90);
    place.remove("state/filling");
    drop(process.answering());
}
