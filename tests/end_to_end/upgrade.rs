//! A new process takes over from the one that runs, while a stock C tor client fetches all the
//! time; and a new process that dies on the way.

use std::path::Path;

use kit::{Config, Place, Process, Signal, Visitors, assert_has, send_signal};
use support::upgrading::upgrade_under_requests;

use crate::scene::{POW, Steps as _, assert_all_served, client, start};

#[test]
fn an_upgrade_loses_no_request() {
    upgrade_under_requests(&start(&Config::new().with("drain_s = 5")), client(), 2);
}

/// Proves that the new process waits for the reload, and keeps its settings.
#[test]
fn an_upgrade_right_after_a_reload_takes_over() {
    let service = start(&Config::new());
    let visitors = Visitors::fetching(client(), &service.onion);
    service.reload(&Config::new().with(POW));
    service.take_over();
    assert_all_served(visitors, &service);
    assert_has(&service.log(), &["has new settings"]);
    assert!(service.main()["pow"].is_object(), "{:#}", service.status());
}

/// Begins an upgrade, and ends the new process by `signal` once the log has `stage` again.
fn end_the_new_process(service: &Process, stage: &str, signal: Signal) {
    const GOES_ON: &str = "this process continues";
    let [stages, goes_on] = [stage, GOES_ON].map(|text| service.logged(text));
    service.signal(Signal::SIGUSR2);
    let children = || service.proc(&format!("task/{}/children", service.pid()));
    let child = || children().split_whitespace().next()?.parse().ok();
    let new: u32 = service.wait_until("a new process is there", 30, child);
    service.wait_for_logs(stage, stages + 1, 120);
    // The old process could still continue, with its own keys.
    assert_has(&service.run("vault lock").err, &["an upgrade is under way"]);
    send_signal(new, signal);
    service.wait_until("the old process goes on", 60, || {
        let is_reaped = !Path::new(&format!("/proc/{new}")).exists();
        service.logged(GOES_ON) > goes_on && is_reaped && service.serving() == Some(service.pid())
    });
}

/// Proves that the old process goes on, takes commands and loses no client, whether the new one
/// dies as it starts, or dies or ends after it has taken the admin socket and has published.
#[test]
fn a_new_process_that_dies_costs_no_client() {
    let faults = Place::new();
    let unready = faults.write("unready", "");
    let service = start(&Config::new().fault(format!("unready:{}", unready.display())));
    let visitors = Visitors::fetching(client(), &service.onion);
    end_the_new_process(&service, "a new process starts", Signal::SIGKILL);
    end_the_new_process(&service, "\nready\n", Signal::SIGKILL);
    end_the_new_process(&service, "\nready\n", Signal::SIGTERM);
    assert_all_served(visitors, &service);
    faults.remove("unready");
    service.upgrade();
    service.end(30);
}
