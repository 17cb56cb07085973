//! What the kernel shows of the data cores, and what happens when a data core dies.

use std::io::{Read as _, Write as _};
use std::process::Command;

use kit::{Config, Json as _, Place, Process, Program, Signal, Value, eventually};
use rustbalance_lab::measure::thread_cpu_seconds;
use support::spread::user_of_each_instance;

use crate::scene::{
    NATIVE, Steps as _, client, echoing, has_published, is_uploaded, lab, links_in_use, random,
    start, timed,
};

/// The system calls that a ring replaces, and its own.
const CALLS: &str = "trace=io_uring_enter,epoll_wait,epoll_pwait,epoll_pwait2,poll,ppoll,select,\
    pselect6,read,readv,write,writev,recvfrom,recvmsg,recvmmsg,sendto,sendmsg,sendmmsg";

/// Sends so much to an echo on a new circuit, and reads it back.
fn there_and_back(service: &Process, bytes: usize) {
    let (mut stream, sent, mut received) = (service.open(), random(bytes), vec![0; bytes]);
    let mut writer = stream.try_clone().expect("there are descriptors");
    std::thread::scope(|scope| {
        scope.spawn(|| writer.write_all(&sent).expect("everything is sent"));
        stream.read_exact(&mut received).expect("everything comes back");
    });
    assert!(received == sent);
}

#[test]
fn the_cpu_goes_to_data_cores() {
    let service = start(&echoing());
    there_and_back(&service, 100_000);
    let before = thread_cpu_seconds(service.pid());
    there_and_back(&service, 20_000_000);
    let after = thread_cpu_seconds(service.pid());
    let spent = |prefix: &str| -> f64 {
        let threads = after.iter().filter(|(name, _)| name.starts_with(prefix));
        threads.map(|(name, cpu)| cpu - before.get(name).unwrap_or(&0.0)).sum()
    };
    let (all, data) = (spent(""), spent("data-"));
    assert!(all > 0.1, "{all} CPU seconds say nothing: {after:?}");
    assert!(data >= 0.9 * all, "{data} of {all} CPU seconds are on data cores: {after:?}");
}

/// Starts strace(1) on the threads of the two data cores. The calls go to its standard error.
fn trace(service: &Process) -> Program {
    let tasks =
        std::fs::read_dir(format!("/proc/{}/task", service.pid())).expect("the process runs");
    let ids = tasks.flatten().filter_map(|task| task.file_name().into_string().ok());
    let of =
        |id: &str, file| std::fs::read_to_string(format!("/proc/{id}/{file}")).unwrap_or_default();
    let threads = Vec::from_iter(ids.filter(|id| of(id, "comm").starts_with("data-")));
    assert_eq!(threads.len(), 2, "two instances");
    let mut strace = Command::new("strace");
    strace.args(["-q", "-yy", "-e", CALLS, "-e", "signal=none", "-p", &threads.join(",")]);
    let strace = lab().spawn(&mut strace);
    let is_traced = |id: &String| !of(id, "status").contains("TracerPid:\t0\n");
    eventually("strace is attached", 20, || threads.iter().all(is_traced));
    strace
}

#[test]
fn with_a_ring_data_cores_make_no_other_calls_on_sockets() {
    let service = start(&echoing());
    let io = service.status()["io"].take();
    if io != "uring" {
        return kit::skipped(format!("there is no ring, this runs on {io}"));
    }
    there_and_back(&service, 100_000);
    let strace = trace(&service);
    // A circuit of its own, so that links, introduction and backend are in it.
    there_and_back(&service, 3_000_000);
    strace.signal(Signal::SIGINT);
    strace.wait(60);
    let calls = strace.err();
    let rings = calls.matches("io_uring_enter(").count();
    assert!(rings > 20, "{rings} entries of the rings:\n{calls}");
    // What is left is the write that wakes another core.
    let forbidden = ["<TCP", "<UNIX", "<socket", "epoll", "poll(", "select"];
    for line in calls.lines().filter(|line| !line.contains("io_uring_enter")) {
        kit::assert_lacks(line, &forbidden);
    }
}

#[test]
fn a_core_that_dies_is_started_again() {
    let faults = Place::new();
    let service = start(&Config::new().fault(format!("core-died:1:{}", faults.name("now"))));
    service.wait_for_main("the points of both are published", 60, |main| has_published(main, 6));
    let before = service.revisions();
    faults.write("now", "");
    service.wait_for_log("a fault that a test has asked for", 30);
    let is_newer = |one: &Value| {
        is_uploaded(one) && before.get(&one["period"].number()) < Some(&one["revision"].number())
    };
    // Promised: 5 s. Printed, since a loaded machine decides nothing.
    timed("until every HSDir has descriptors without the dead instance", || {
        service.wait_for_main("descriptors without it", 60, |main| {
            let now = main["descriptors"].list();
            !now.is_empty() && now.iter().all(is_newer)
        })
    });
    kit::assert_has(&service.log(), &["the core died"]);
    // Its links ended with it, and with them the circuits of some points of the other instance.
    service.wait_until("the other's points", 60, || service.counts("intro_points")[0] == 3);
    service.visit(5);
    let main = service.wait_for_main("new points", 60, |main| {
        main["instances"][1]["state"] == "serving" && main["instances"][1]["intro_points"] == 3
    });
    assert_eq!(main["state"], "ready");
    user_of_each_instance(lab(), client(), &service);
}

/// A core that lacks time passes its clients on, so no other test runs beside this one.
#[test]
fn clients_stay_on_the_cores_of_the_guards_links_and_under_a_flood_all_cores_serve() {
    let service = start(&Config::new().instances(4).with(NATIVE));
    service.visit(30);
    let (status, served) = (service.status(), service.counts("streams_total"));
    let owns_link = |core: &usize| links_in_use(&status).any(|link| link["core"] == *core);
    // If both links share a core, the second guard's home is the next core.
    let mut homes = Vec::from_iter((0..4).filter(owns_link));
    if let [shared] = homes[..] {
        homes.push((shared + 1) % 4);
    }
    let at_homes = Vec::from_iter(homes.iter().map(|core| served[*core]));
    let have_stayed = matches!(at_homes[..], [a @ (1..), b @ (1..)] if a + b >= 24);
    assert!(have_stayed, "{served:?}: {status:#}");
    user_of_each_instance(lab(), client(), &service);
}
