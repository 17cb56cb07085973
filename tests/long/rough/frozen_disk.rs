//! The disk of the state directory freezes, as it does for a snapshot of a virtual machine.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Lab, Size, skipped, wait_until};
use rustbalance_types::clock;
use support::disk::SmallDisk;
use support::introducer::{Introducer, Meeting};
use support::service::{Service, Spec, echo, echoes, reaches, state_dir, sum_of_instances};

/// arti writes its guards once a minute. The freeze begins this long after such a write, and so
/// covers the next one.
const FREEZE_AFTER: Duration = Duration::from_secs(55);
const FREEZE: Duration = Duration::from_secs(12);

/// Returns the names of a process's threads that wait for a frozen file system.
fn frozen_threads(pid: u32) -> Vec<String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process runs");
    let name_if_frozen = |thread: &Path| {
        let read = |name| std::fs::read_to_string(thread.join(name)).unwrap_or_default();
        read("wchan").contains("percpu_rwsem_wait").then(|| read("comm").trim().to_owned())
    };
    threads.flatten().filter_map(|thread| name_if_frozen(&thread.path())).collect()
}

fn start_on(disk: &SmallDisk, lab: &Lab, spec: &Spec) -> Service {
    Service::start_in(lab, spec, tempfile::tempdir_in(disk.path()).expect("the disk has room"))
}

/// With one stack, whose tasks run on the control core, and with a second one on a data core. The
/// disk thaws only after every check, so a core that waits for the disk fails the test.
#[test]
fn open_streams_go_on_and_new_clients_are_served_while_the_disk_is_frozen() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("only root can mount an image");
    }
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let client = lab.client("frozen").expect("a client starts");
    let client = client.with_timeout(Duration::from_secs(20));
    for turbo_lines in ["", "stacks = 2"] {
        let disk = SmallDisk::mount_image(256);
        let turbo_lines = turbo_lines.to_owned();
        let spec = Spec { backends: vec![echo()], turbo_lines, ..Spec::default() };
        let service = start_on(&disk, &lab, &spec);
        let open = || client.stream(&service.onion, 80, &fresh_user()).expect("it serves");
        let mut streams = [(); 6].map(|()| open());
        // Only arti's periodic task writes this file.
        let file = state_dir(&service).join("arti/state/state/circuit_timeouts.json");
        let age = || clock::wall().duration_since(file.metadata().ok()?.modified().ok()?).ok();
        let is_due = |age: &Duration| (FREEZE_AFTER..Duration::from_secs(58)).contains(age);
        wait_until("arti is about to write", 150, || age().filter(is_due)).expect("it writes");

        let freeze = disk.freeze();
        let begun = clock::now();
        let mut served = 0;
        let mut longest_echo = Duration::ZERO;
        while clock::since(begun) < FREEZE || served < 6 {
            assert!(reaches(&client, &service.onion), "client {served}\n{}", service.log());
            served += 1;
            for stream in &mut streams {
                let sent = clock::now();
                assert!(echoes(stream, 1000), "{}", service.log());
                longest_echo = longest_echo.max(clock::since(sent));
            }
        }
        let frozen = frozen_threads(service.pid());
        drop(freeze);
        println!("{served} new clients; longest echo {longest_echo:?}; waiting: {frozen:?}");
        assert!(frozen.iter().any(|name| name == "disk"), "{frozen:?}");
        assert!(!frozen.iter().any(|name| name.starts_with("data-")), "{frozen:?}");
        assert!(reaches(&client, &service.onion), "{}", service.log());
        assert_eq!(sum_of_instances(&service.service_status(), "queue_full_total"), 0);
    }
}

/// The introducer repeats one message, and sends it first while the disk is frozen.
#[test]
fn a_message_from_a_freeze_is_refused_as_a_replay_after_a_later_crash() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("only root can mount an image");
    }
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let client = lab.client("replays").expect("a client starts");
    let disk = SmallDisk::mount_image(256);
    let spec = Spec { instances: 1, ..Spec::default() };
    let mut service = start_on(&disk, &lab, &spec);
    client.fetch_fresh(&service.onion, 80, "/").expect("it serves");
    let nowhere = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let meeting = Meeting::Repeated(nowhere.local_addr().expect("the socket is bound"));
    let freeze = disk.freeze();
    let replays = Introducer::start(&lab, &client, &service.onion, meeting, Duration::from_secs(1));
    wait_until("the message is repeated", 40, || (replays.sent() >= 3).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {}", replays.failure()));
    drop(freeze);
    let accepted = |service: &Service| {
        let refused_of_all = || {
            let status = service.try_status()?["services"][0].clone();
            let refused = sum_of_instances(&status, "replays_refused_total");
            (refused >= 3).then(|| sum_of_instances(&status, "introductions_total") - refused)
        };
        wait_until("replays are refused", 90, refused_of_all)
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()))
    };
    // The thread `disk` keeps its order, so this client's tag follows those from the freeze.
    client.fetch_fresh(&service.onion, 80, "/").expect("it serves");
    assert!(accepted(&service) >= 3, "two clients and the first message");
    service.signal(Signal::SIGKILL);
    service.wait(30);
    let service = Service::start_in(&lab, &spec, service.take_dir());
    wait_until("every message is refused", 90, || (accepted(&service) == 0).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}
