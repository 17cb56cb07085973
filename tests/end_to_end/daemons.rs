//! Managed C tor daemons beside in-process instances: one address, clients on all of them, and a
//! daemon that is killed.

use std::path::Path;

use arti_client::IsolationToken;
use kit::{Config, Json as _, Process, Signal, assert_has, json, send_signal, wait_until};
use nix::unistd::Pid;
use support::arti_client::ArtiClient;
use support::daemon::{IN_PROCESS, all_serve, directory, instances, process, processes, reach_all};
use support::descriptors::named;

use crate::scene::{haproxy_that_says, lab, timed};

/// A daemon has an environment of its own, and huge pages as this machine gives them.
fn inherits_nothing(daemon: u32) {
    let environment = kit::read(format!("/proc/{daemon}/environ"));
    let names = environment.split_terminator('\0').map(|one| one.split('=').next());
    assert_eq!(Vec::from_iter(names), [Some("HOME"), Some("PATH")]);
    let [theirs, ours] = [daemon, std::process::id()].map(|pid| {
        let status = kit::read(format!("/proc/{pid}/status"));
        status.lines().find(|line| line.starts_with("THP_enabled:")).map(str::to_owned)
    });
    assert_eq!(theirs, ours);
}

/// Closes a daemon's circuit by its `id`. It is the circuit of `user`.
fn close_a_circuit(client: &ArtiClient, service: &Process, user: IsolationToken, id: &str) {
    let try_id = || client.fetch(&service.onion, "/", user);
    assert_eq!(try_id().as_deref(), Ok(id.as_bytes()), "a client stays on its circuit");
    assert_has(&service.ask(["circuit", "close", id]), &["is closed"]);
    service.wait_until("another circuit", 60, || try_id().is_ok_and(|now| now != id.as_bytes()));
    service.run(["circuit", "close", id]).fails(1, &["there is no open circuit"]);
}

/// Waits until every HSDir has descriptors without the daemon in `place`, which was killed. Its
/// next process is kept stopped meanwhile: it could have points before the last upload has ended.
fn wait_for_descriptor_without(service: &Process, place: &Path) {
    // The killed process may still be found, and be gone before the signal.
    let signal = |signal: Signal| {
        process(place).map(|pid| nix::sys::signal::kill(Pid::from_raw(pid.cast_signed()), signal))
    };
    let waited = wait_until("a descriptor without it", 60, || {
        signal(Signal::SIGSTOP);
        named(service).filter(|instances| *instances == 3)
    });
    signal(Signal::SIGCONT);
    service.expect(waited);
}

#[test]
fn daemons_and_instances_share_an_address_and_a_daemon_that_is_killed_leaves_and_comes_back() {
    let config = Config::new().backends([haproxy_that_says("%[fc_pp_unique_id]")]);
    let service = config.port("proxy_protocol = 'v2'").daemons(lab(), 2).start(lab());
    let client = ArtiClient::start(lab());
    all_serve(&service, 4);
    assert_has(&service.log(), &["2 more sets of guards"]);
    // The daemons' listeners are 1024 and 1025.
    let met = reach_all(&client, &service, &[IN_PROCESS, "1024", "1025"]);
    let daemons = instances(&service, "ctor");
    assert!(daemons.iter().all(|one| one["streams_total"].number() >= 1), "{daemons:?}");
    let (user, id, _) = &met["1025"];
    close_a_circuit(&client, &service, *user, id);
    service.wait_for("both daemons have links to guards", 60, |status| {
        status["daemons"].list().iter().filter(|one| one["guards"] != json!([])).count() == 2
    });

    processes(&service).into_iter().for_each(inherits_nothing);
    let place = directory(&service, 1);
    let first = process(&place).expect("the daemon runs");
    send_signal(first, Signal::SIGKILL);
    // 10 s are promised; a loaded machine may take longer, and the number is for the log.
    timed("until a descriptor without it", || wait_for_descriptor_without(&service, &place));
    all_serve(&service, 4);
    assert_ne!(process(&place).expect("the daemon runs again"), first);

    assert!(service.stop(60).success(), "{}", service.log());
    assert!(processes(&service).is_empty(), "a daemon is left behind");
}
