//! Managed C tor daemons beside in-process instances: one address, clients on all of them, and a
//! daemon that is killed.

use std::path::Path;

use arti_client::IsolationToken;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustbalance_lab::{Lab, wait_until};
use rustbalance_types::clock;

use crate::arti_client::ArtiClient;
use crate::backends::{haproxy_that_says, rustbalance};
use crate::daemon::{
    IN_PROCESS, all_serve, directory, give_up, instances, process, processes, published, reach_all,
};
use crate::service::{Service, Spec, ctor_table};

/// Two instances of this process and two daemons, in front of a backend that answers with its
/// client's circuit. `root` has files that the service needs as long as it runs.
fn start(lab: &Lab, root: &Path, backend: String) -> Service {
    let port_lines = format!("proxy_protocol = \"v2\"\n{}", ctor_table(lab, root, 2));
    Service::start(lab, &Spec { backends: vec![backend], port_lines, ..Spec::default() })
}

/// A daemon has an environment of its own, and huge pages as this machine gives them.
fn inherits_nothing(daemon: Pid) {
    let of = |process: &str, name: &str| {
        std::fs::read_to_string(format!("/proc/{process}/{name}")).expect("it runs")
    };
    let daemon = daemon.to_string();
    let environment = of(&daemon, "environ");
    let names = environment.split_terminator('\0').map(|one| one.split('=').next());
    assert_eq!(names.collect::<Vec<_>>(), [Some("HOME"), Some("PATH")]);
    let huge_pages = |process: &str| {
        let status = of(process, "status");
        status.lines().find(|line| line.starts_with("THP_enabled:")).map(str::to_owned)
    };
    assert_eq!(huge_pages(&daemon), huge_pages("self"));
}

/// Close a daemon's circuit by its id; it is the circuit of `user`, and its name is `before`.
fn close_a_circuit(client: &ArtiClient, service: &Service, (user, before): (IsolationToken, &str)) {
    let try_id = || {
        let answer = client.fetch(&service.onion, "/", user)?;
        String::from_utf8(answer).map_err(|error| error.to_string())
    };
    assert_eq!(try_id().as_deref(), Ok(before), "a client stays on its circuit");
    let close = || rustbalance(service, &["circuit", "close", before]);
    let (worked, said) = close();
    assert!(worked && said.contains("is closed"), "{said}");
    wait_until("another circuit", 60, || try_id().ok().filter(|id| id != before))
        .expect("the client comes over another one");
    let (worked, said) = close();
    assert!(!worked && said.contains("there is no open circuit"), "{said}");
}

/// Wait until every HSDir has descriptors without the daemon in `place`, which was killed. Its next
/// process is kept stopped for so long: it could have points before the last upload has ended.
fn wait_for_descriptor_without(service: &Service, place: &Path) {
    let signal = |signal| process(place).map(|next| kill(next, signal));
    let waited = wait_until("a descriptor without it", 60, || {
        signal(Signal::SIGSTOP);
        (published(service) == Some(3)).then_some(())
    });
    signal(Signal::SIGCONT);
    waited.unwrap_or_else(|error| give_up(service, error));
}

#[test]
fn daemons_and_instances_share_an_address_and_a_daemon_that_is_killed_leaves_and_comes_back() {
    let (lab, _) = crate::lab();
    let (_haproxy, address) = haproxy_that_says(lab, "%[fc_pp_unique_id]");
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let mut service = start(lab, root.path(), address.to_string());
    all_serve(&service, 4);
    let log = service.log();
    assert!(log.contains("2 more sets of guards"), "what it exposes is said: {log}");
    // The daemons' listeners are 1024 and 1025.
    let client = ArtiClient::start(lab);
    let met = reach_all(&client, &service, &[IN_PROCESS, "1024", "1025"]);
    let streams = instances(&service, "ctor");
    let streams: Vec<_> = streams.iter().map(|one| one["streams_total"].as_u64()).collect();
    assert!(streams.iter().all(|streams| *streams >= Some(1)), "{streams:?}");
    let (user, id, _) = &met["1025"];
    close_a_circuit(&client, &service, (*user, id));
    wait_until("both daemons have links to guards", 60, || {
        let links = service.status()["daemons"].as_array().cloned()?;
        let linked = links.iter().filter(|one| one["guards"] != serde_json::json!([])).count();
        (linked == 2).then_some(())
    })
    .unwrap_or_else(|error| give_up(&service, error));

    for daemon in processes(&service) {
        inherits_nothing(daemon);
    }
    let place = directory(&service, 1);
    let first = process(&place).expect("it runs");
    kill(first, Signal::SIGKILL).expect("it runs");
    let killed = clock::now();
    wait_for_descriptor_without(&service, &place);
    // 10 s are promised; a loaded machine may take longer, and the number is for the log.
    println!("{:?} from the kill to a descriptor without it", clock::since(killed));
    all_serve(&service, 4);
    let second = process(&place).expect("it runs");
    assert_ne!(first, second);

    service.signal(Signal::SIGTERM);
    let ended = service.wait(60);
    assert!(ended.success(), "{ended}\n{}", service.log());
    assert!(processes(&service).is_empty(), "a daemon is left behind");
}
