//! A new process takes over from the one that runs, while a stock C tor client fetches all the
//! time; and a new process that dies on the way.

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::wait_until;

use crate::clients::try_run;
use crate::service::{Service, Spec};
use crate::upgrading::{
    process, serving, take_over, under_requests, upgrade, upgrade_under_requests,
};

#[test]
fn an_upgrade_loses_no_request() {
    let (lab, _) = crate::lab();
    upgrade_under_requests(lab, 2);
}

/// Proves that the new process waits for the reload, and keeps its settings.
#[test]
fn an_upgrade_right_after_a_reload_takes_over() {
    let (lab, client) = crate::lab();
    let service = Service::start(lab, &Spec::default());
    let with_pow =
        Spec { service_lines: "[service.pow]\nenabled = true".to_owned(), ..Spec::default() };
    service.configure(lab, &with_pow);
    let ((), (fetched, failed)) = under_requests(client, &service.onion, |_| {
        service.signal(Signal::SIGHUP);
        take_over(lab, &service);
    });
    assert!(fetched > 0 && failed.is_empty(), "{failed:?}\n{}", service.log());
    assert!(service.log().contains("has new settings"), "{}", service.log());
    assert!(service.service_status()["pow"].is_object(), "{:#}", service.status());
    kill(process(serving(&service).expect("it answers")), Signal::SIGTERM).expect("it runs");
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

/// Proves that the old process goes on, takes commands and loses no client, whether the new one
/// dies as it starts, or dies or ends after it has taken the admin socket and has published.
#[test]
fn a_new_process_that_dies_costs_no_client() {
    let (lab, client) = crate::lab();
    let unready = tempfile::NamedTempFile::new().expect("a temporary file can be made");
    let fault = Some(format!("unready:{}", unready.path().display()));
    let service = Service::start(lab, &Spec { fault, ..Spec::default() });
    let old = serving(&service).expect("it answers");
    let ends = [
        ("a new process starts", Signal::SIGKILL),
        ("\nready\n", Signal::SIGKILL),
        ("\nready\n", Signal::SIGTERM),
    ];
    let ((), (fetched, failed)) = under_requests(client, &service.onion, |_| {
        for (stage, signal) in ends {
            let before = service.log().len();
            let has_logged = |text| service.log()[before..].contains(text);
            let new = begin_upgrade(&service, old);
            wait_until(stage, 120, || has_logged(stage).then_some(()))
                .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
            // The old process could still continue, with its own keys.
            let lock = try_run(&service, &["vault", "lock"]);
            let text = String::from_utf8_lossy(&lock.stderr);
            assert!(text.contains("an upgrade is under way"), "{text}");
            kill(process(new), signal).expect("it runs");
            wait_until("the old process goes on", 60, || {
                let is_reaped = kill(process(new), None).is_err();
                let goes_on = has_logged("this process continues") && is_reaped;
                (goes_on && serving(&service) == Some(old)).then_some(())
            })
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
        }
    });
    assert!(fetched > 0 && failed.is_empty(), "{failed:?}\n{}", service.log());
    drop(unready);
    upgrade(lab, &service).unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let last = serving(&service).expect("it answers");
    let _ = kill(process(last), Signal::SIGTERM);
    wait_until("the last one ends", 30, || has_ended(last).then_some(())).expect("it drains");
}
