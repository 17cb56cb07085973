//! A service on a machine with a fault: no descriptors left.

use kit::{Process, reaches};

use crate::scene::{Steps as _, client, echoing, start};

fn set_soft_limit(service: &Process, files: usize) {
    service.place.shell(&format!("prlimit --pid={} --nofile={files}:", service.pid()));
}

fn soft_limit(service: &Process) -> usize {
    let script = format!("prlimit --pid={} --nofile --noheadings --output=SOFT", service.pid());
    service.place.shell(&script).trim().parse().expect("the limit is a number")
}

fn open_files(service: &Process) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", service.pid())).expect("the process runs").count()
}

#[test]
fn a_process_without_descriptors_lives_on_and_serves_again() {
    let service = start(&echoing());
    assert!(reaches(client(), &service.onion), "{}", service.log());
    let before = soft_limit(&service);
    // Open descriptors stay open, and no new one can be opened.
    set_soft_limit(&service, 3);
    assert!((0..3).all(|_| !reaches(client(), &service.onion)), "no backend can be connected to");
    set_soft_limit(&service, before);
    service.wait_until_reached(client(), &service.onion);
    service.wait_for_state("ready", 60);
    // What failed left nothing open.
    let open = open_files(&service);
    assert!(open < 200, "{open} descriptors are open");
    assert!(service.stop(60).success(), "{}", service.log());
}

#[test]
fn idle_streams_leave_descriptors_to_the_admin_socket() {
    let service = start(&echoing());
    let limit = open_files(&service) * 2;
    set_soft_limit(&service, limit);
    assert_eq!(service.status()["open_files"]["limit"], limit);
    let idle = Vec::from_iter(std::iter::from_fn(|| service.open_as("idle", 80).ok()).take(limit));
    assert!((1..limit / 2).contains(&idle.len()), "{} of {limit}\n{}", idle.len(), service.log());
    assert_eq!(service.status()["open_files"]["refusing"], true);
}
