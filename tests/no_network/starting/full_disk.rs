//! A start on a disk without a free block, or without a free inode.

use nix::sys::signal::Signal;
use support::disk::SmallDisk;

use super::refusals::{shell, used_place};
use super::{Place, Process, RUN, configure};

/// A place in which the service has run, with its state directory on `disk`.
fn place_on(disk: &SmallDisk) -> Place {
    let place = used_place();
    let path = disk.path().display();
    shell(&place, &format!("cp -a state/. {path}; rm -r state; ln -s {path} state"));
    place
}

#[test]
fn a_full_disk_stops_no_start_and_is_named() {
    let disk = SmallDisk::mount(4);
    let place = place_on(&disk);
    let says = |command: &str| place.rustbalance(&[command, "--config", "rustbalance.toml"]);
    let disk_status = || {
        let status = rustbalance_admin::client::status(&place.path("state/admin.sock"));
        status.expect("it answers").disk.expect("the disk can be measured")
    };
    for script in [":", "rm -r state/arti/cache; : > state/format"] {
        shell(&place, script);
        let filling = disk.fill();
        let check = says("check");
        assert!(check.code == 0 && check.err.contains("state: the disk is full"), "{check:?}");
        let doctor = says("doctor").out;
        let is_warning = |line: &str| line.starts_with("warn") && line.contains("disk is full");
        assert!(doctor.lines().any(is_warning), "{doctor}");

        let mut process = Process::start(&place);
        process.wait_for("it warns", |process| {
            process.read("err").contains("the disk is full").then_some(())
        });
        let full = disk_status();
        assert!(full.full && full.free_bytes.is_some() && full.path.ends_with("/state"));
        assert!(says("status").out.contains("/state is full; make room"));
        std::fs::remove_file(filling).expect("it is there");
        assert!(!disk_status().full && !says("status").out.contains("is full"));
        process.signal(Signal::SIGTERM);
        assert_eq!(process.end().code(), Some(0), "{}", process.read("err"));
    }
}

#[test]
fn a_new_key_waits_for_room() {
    let disk = SmallDisk::mount(4);
    let place = place_on(&disk);
    let second = "[[service]]\nname = \"new\"\n[[service.port]]\nvirtual = 80\nhello = true";
    configure(&place, "hello = true", second);
    let filling = disk.fill();
    let run = place.rustbalance(&RUN);
    assert!(run.code == 1 && run.err.contains("new.key cannot be made; make room"), "{run:?}");
    std::fs::remove_file(filling).expect("it is there");
    drop(Process::start(&place));
}

#[test]
fn without_an_inode_the_admin_socket_comes_when_there_is_one() {
    let disk = SmallDisk::mount(4);
    let place = place_on(&disk);
    let script = "mount -o remount,nr_inodes=64 state/; mkdir state/filling; n=0
        while touch state/filling/$n; do n=$((n + 1)); done";
    shell(&place, script);
    let mut process = Process::begin(&place, &mut place.command(&RUN));
    process.wait_for("it says what it lacks", |process| {
        process.read("err").contains("admin.sock: No space left on device").then_some(())
    });
    shell(&place, "rm -r state/filling");
    process.wait_for("it answers", |process| process.status());
}
