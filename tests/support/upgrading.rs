//! Upgrades under test: how a new process is made to take over, and what has to hold then.
//!
//! Where points change, C tor itself loses one kind of request, which its own log shows. At the
//! start of a time period the client forgets the descriptor that it has; a request that has chosen
//! an introduction point by then looks the point up in the new descriptor, and is given up if that
//! has others: `consider_sending_introduce1` in its `hs_client.c`. A fast lab often shows that.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{Client, Lab, wait_until};
use rustbalance_types::clock;

use crate::over::OverAtLast;
use crate::service::{Service, Spec};

/// The process that answers on the admin socket.
pub fn serving(service: &Service) -> Option<u64> {
    service.try_status()?["pid"].as_u64()
}

/// A process, for signals.
pub fn process(pid: u64) -> Pid {
    Pid::from_raw(i32::try_from(pid).expect("pids are small"))
}

/// The highest revision counter of each period that is published.
fn revisions(service: &Service) -> Vec<(u64, u64)> {
    let status = service.service_status();
    let descriptors = status["descriptors"].as_array().expect("a list").clone();
    let number = |one: &serde_json::Value, field: &str| one[field].as_u64().expect("a number");
    descriptors.iter().map(|one| (number(one, "period"), number(one, "revision"))).collect()
}

/// C tor's log line when it gives a request up because the chosen point is not in the descriptor.
pub const GIVEN_UP: &str = "Unable to find introduction point for service";
/// A C tor client whose log tells what it does with onion services.
pub struct LoggedClient {
    /// The client.
    pub client: Client,
    /// Where its log is.
    dir: tempfile::TempDir,
}

impl LoggedClient {
    /// With these lines in its torrc.
    pub fn start(lab: &Lab, name: &str, torrc: &str) -> LoggedClient {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let said = dir.path().join("client.log");
        let torrc = format!("{torrc}Log [rend]info file {}", said.display());
        LoggedClient { client: lab.client_with(name, &torrc).expect("a client starts"), dir }
    }

    /// How often its log has this text.
    pub fn count(&self, text: &str) -> usize {
        let said = std::fs::read_to_string(self.dir.path().join("client.log"));
        said.expect("the client has written it").matches(text).count()
    }
}

/// Requests that come to their end in the time of each upgrade, at least.
const REQUESTS_EACH: usize = 3;

/// Do something while a client fetches pages on fresh circuits, one after another. `work` sees how
/// many requests have ended. Returns also how many there were, and what those say that have failed.
pub fn under_requests<T>(
    client: &Client,
    onion: &str,
    work: impl FnOnce(&AtomicUsize) -> T,
) -> (T, (usize, Vec<String>)) {
    let (over, ended_requests) = (AtomicBool::new(false), AtomicUsize::new(0));
    let begun = clock::now();
    std::thread::scope(|scope| {
        let fetch = scope.spawn(|| {
            let mut failed = Vec::new();
            while !over.load(Ordering::Relaxed) {
                let started = clock::since(begun);
                if let Err(error) = client.fetch_fresh(onion, 80, "/") {
                    failed.push(format!("from {started:?} on: {error:#}"));
                }
                ended_requests.fetch_add(1, Ordering::Relaxed);
            }
            failed
        });
        let guard = OverAtLast(&over);
        let done = work(&ended_requests);
        drop(guard);
        let failed = fetch.join().expect("the client does not panic");
        (done, (ended_requests.load(Ordering::Relaxed), failed))
    })
}

/// Upgrade so many times in a row under requests on fresh circuits; none may fail.
pub fn upgrade_under_requests(lab: &Lab, times: usize) {
    let spec = Spec { top_lines: "drain_s = 5".to_owned(), ..Spec::default() };
    upgrade_during(lab, times, &spec, |_, _| {});
}

/// See [`upgrade_under_requests`]; what `begin` returns, for this service and its client, is
/// dropped when the last upgrade is over.
pub fn upgrade_during<T>(
    lab: &Lab,
    times: usize,
    spec: &Spec,
    begin: impl FnOnce(&Service, &Client) -> T,
) {
    let client = &lab.client("upgrades").expect("a client starts");
    let service = Service::start(lab, spec);
    let begun = begin(&service, client);
    let (ended, (fetched, failed)) = under_requests(client, &service.onion, |ended_requests| {
        let mut ended = Ok(());
        for _ in 0..times {
            let enough = ended_requests.load(Ordering::Relaxed) + REQUESTS_EACH;
            let asked = || (ended_requests.load(Ordering::Relaxed) >= enough).then_some(());
            ended = ended.and_then(|()| upgrade(lab, &service)).and_then(|()| {
                wait_until("clients go on", 120, asked).map_err(|error| error.to_string())
            });
        }
        ended
    });
    drop(begun);
    let last = serving(&service);
    // The last one is no child of ours.
    if let Some(last) = last.filter(|pid| *pid != u64::from(service.pid())) {
        let _ = kill(process(last), Signal::SIGTERM);
        let _ = wait_until("the last one ends", 30, || has_ended(last).then_some(()));
    }
    ended.unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert!(failed.is_empty(), "{} of {fetched}: {failed:?}\n{}", failed.len(), service.log());
}

/// The spec with a change that keeps links from passing, and that excludes no relay of the lab.
pub fn with_other_links(spec: &Spec) -> Spec {
    let turbo_lines = "[arti.path_rules]\nreachable_addrs = [\"0.0.0.0/0:*\"]".to_owned();
    Spec { turbo_lines, ..spec.clone() }
}

/// Have a new process take over; its number, while the old one may still drain.
pub fn take_over(lab: &Lab, service: &Service) -> u64 {
    let before = service.log().len();
    kill(process(serving(service).expect("it answers")), Signal::SIGUSR2).expect("it runs");
    wait_until("a new process has taken over", 180, || {
        let log = service.log();
        assert!(!log[before..].contains("was started to take over has ended"), "{log}");
        log[before..].contains("took over: ").then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let new = serving(service).expect("it answers");
    lab.keep(new.try_into().expect("pids are small")).expect("it runs");
    new
}

/// Have a new process take over; its number, once it serves and the old one has ended.
pub fn replace(lab: &Lab, service: &Service) -> Result<u64, String> {
    let old = serving(service).ok_or("nobody answers")?;
    kill(process(old), Signal::SIGUSR2).map_err(|error| error.to_string())?;
    let new = wait_until("a new process serves", 90, || {
        serving(service).filter(|pid| *pid != old).inspect(|pid| {
            let _ = u32::try_from(*pid).map(|pid| lab.keep(pid));
        })
    })
    .map_err(|error| error.to_string())?;
    wait_until("the old process ends", 120, || has_ended(old).then_some(()))
        .map_err(|error| error.to_string())?;
    Ok(new)
}

/// One upgrade: the new process serves, has published with higher counters, and the old one ends.
pub fn upgrade(lab: &Lab, service: &Service) -> Result<(), String> {
    let before = revisions(service);
    let new = replace(lab, service)?;
    if serving(service) != Some(new) || service.service_status()["state"] != "ready" {
        return Err(format!("{new} does not serve: {:#}", service.service_status()));
    }
    let after = revisions(service);
    for (period, counter) in before {
        let now = after.iter().find(|(other, _)| *other == period).map(|(_, counter)| *counter);
        if now.is_some_and(|now| now <= counter) {
            return Err(format!("period {period}: {now:?} does not follow {counter}"));
        }
    }
    Ok(())
}
