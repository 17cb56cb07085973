//! The disk of the state directory freezes, as it does for a snapshot of a virtual machine.

use std::path::Path;
use std::time::Duration;

use kit::{Config, Json as _, Place, Process, SmallDisk, clock, echo, echoes, fresh_user, reaches};
use support::introducer::{Introducer, Meeting};

use crate::common::{full_lab, new_client, secs, small_lab, start_again};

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

/// Waits until three replays were refused, and returns the introductions that were accepted.
fn accepted(service: &Process) -> u64 {
    let refused = |main: &kit::Value| main["instances"].sum("replays_refused_total");
    let main = service.wait_for_main("replays are refused", 90, |main| refused(main) >= 3);
    main["instances"].sum("introductions_total") - refused(&main)
}

/// With one stack, whose tasks run on the control core, and with a second one on a data core. The
/// disk thaws only after every check, so a core that waits for the disk fails the test.
#[test]
fn open_streams_go_on_and_new_clients_are_served_while_the_disk_is_frozen() {
    if kit::lacks_root("mounting an image") {
        return;
    }
    let lab = full_lab();
    let client = new_client(&lab, "frozen").with_timeout(secs(20));
    for stacks in ["", "turbo.stacks = 2"] {
        let disk = SmallDisk::mount_image(256);
        let config = Config::new().backends([echo()]).with(stacks);
        let service = config.start_in(&lab, &Place::below(disk.path()));
        let open = || service.expect(client.stream(&service.onion, 80, &fresh_user()));
        let mut streams = [(); 6].map(|()| open());
        // Only arti's periodic task writes this file.
        let file = service.state("arti/state/state/circuit_timeouts.json");
        let age = || clock::wall().duration_since(file.metadata().ok()?.modified().ok()?).ok();
        let is_due = |age: &Duration| (FREEZE_AFTER..secs(58)).contains(age);
        service.wait_until("arti is about to write", 150, || age().filter(is_due));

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
        assert_eq!(service.main()["instances"].sum("queue_full_total"), 0);
    }
}

/// The introducer repeats one message, and sends it first while the disk is frozen.
#[test]
fn a_message_from_a_freeze_is_refused_as_a_replay_after_a_later_crash() {
    if kit::lacks_root("mounting an image") {
        return;
    }
    let lab = small_lab();
    let client = new_client(&lab, "replays");
    let disk = SmallDisk::mount_image(256);
    let mut service = Config::new().instances(1).start_in(&lab, &Place::below(disk.path()));
    service.serves(&client);
    let freeze = disk.freeze();
    let replays = Introducer::start(&lab, &client, &service.onion, Meeting::Repeated, secs(1));
    replays.wait_until_sent(3, 40);
    drop(freeze);
    // The thread `disk` keeps its order, so this client's tag follows those from the freeze.
    service.serves(&client);
    assert!(accepted(&service) >= 3, "two clients and the first message");
    service.kill();
    start_again(&lab, &mut service);
    service.wait_until("every message is refused", 90, || accepted(&service) == 0);
}
