//! A new process takes over from the one that runs, while a stock C tor client fetches all the
//! time; and a new process that dies on the way.

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::wait_until;

use crate::service::{Service, Spec};
use crate::upgrading::{process, serving, upgrade, upgrade_under_requests};

#[test]
fn an_upgrade_loses_no_request() {
    let (lab, _) = crate::lab();
    upgrade_under_requests(lab, 2);
}

/// Have a new process started that is to take over from this one; its number.
fn begin_upgrade(service: &Service, old: u64) -> u64 {
    service.signal(Signal::SIGUSR2);
    let children = format!("/proc/{old}/task/{old}/children");
    wait_until("a new process is there", 10, || {
        std::fs::read_to_string(&children).ok()?.split_whitespace().next()?.parse().ok()
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()))
}

/// Proves that the old process goes on, and takes orders, whether the new one dies before it has
/// taken over anything or ends after it has put its own admin socket in the old one's place.
#[test]
fn a_new_process_that_dies_leaves_the_old_one_serving() {
    let (lab, client) = crate::lab();
    let log = "[log]\nlevel = \"warn,rustbalance=debug\"".to_owned();
    let top_lines = "drain_s = 3".to_owned();
    let service = Service::start(lab, &Spec { top_lines, turbo_lines: log, ..Spec::default() });
    let old = serving(&service).expect("it answers");
    for (times, signal) in [(1, Signal::SIGKILL), (2, Signal::SIGTERM)] {
        let new = begin_upgrade(&service, old);
        let stage = || match signal {
            Signal::SIGKILL => {
                (service.log().matches("a new process starts").count() == times).then_some(())
            }
            _ => (serving(&service) == Some(new)).then_some(()),
        };
        wait_until("the new process is so far", 120, stage)
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
        let _ = kill(process(new), signal);
        wait_until("the old process goes on", 60, || {
            let goes_on = service.log().matches("this process continues").count() == times;
            (goes_on && serving(&service) == Some(old)).then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    }
    // The new process may have published its own introduction points, which are gone.
    wait_until("it serves", 60, || client.fetch_fresh(&service.onion, 80, "/").ok())
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    upgrade(lab, &service).unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let last = serving(&service).expect("it answers");
    let _ = kill(process(last), Signal::SIGTERM);
    wait_until("the last one ends", 30, || has_ended(last).then_some(())).expect("it drains");
}
