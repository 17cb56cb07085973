//! One address with two instances of this process, two C tor daemons that it runs, and a remote
//! instance: clients reach all five. A daemon that hangs leaves the descriptor and comes back, the
//! daemons get another port, and a new process takes over with all of them.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use kit::{Client, Config, Lab, Process, Signal, Visitors, clock, has_ended, send_signal};
use rustbalance_types::stream::CircuitId;
use support::arti_client::ArtiClient;
use support::daemon;
use support::descriptors::named;

use crate::common::{full_lab, new_client, remote_instance, small_lab, stop, with_remote};

/// From a daemon that hangs to a descriptor without it: it is given up after 8 s.
const HUNG_SECONDS_MAX: u64 = 30;

/// A backend that answers with the instance of its client, as the PROXY header names it, or else
/// with `otherwise`.
fn backend_that_says(otherwise: &'static str) -> String {
    let serve = move |mut stream: TcpStream| {
        let (mut said, mut room) = (Vec::new(), [0; 4096]);
        while !said.windows(4).any(|four| four == b"\r\n\r\n") {
            match stream.read(&mut room) {
                Ok(length @ 1..) => said.extend_from_slice(&room[..length]),
                _ => return,
            }
        }
        let line = said.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let line = String::from_utf8_lossy(line);
        let source = line.strip_prefix("PROXY TCP6 ").and_then(|rest| rest.split(' ').next());
        let circuit = source.and_then(|address| address.parse::<CircuitId>().ok());
        let body = circuit.map_or(otherwise.to_owned(), |circuit| circuit.instance.to_string());
        let length = body.len();
        let _ = write!(stream, "HTTP/1.0 200 OK\r\nContent-Length: {length}\r\n\r\n{body}");
    };
    kit::backend(serve)
}

/// Returns two instances and two daemons.
fn config(lab: &Lab) -> Config {
    let config = Config::new().backends([backend_that_says("nobody")]);
    config.port("proxy_protocol = 'v1'").with("drain_s = 5").daemons(lab, 2)
}

/// A daemon is stopped, so that its control port is there and says nothing; how long until the
/// descriptors are without it.
fn hang(service: &Process, number: u16) -> Duration {
    let place = daemon::directory(service, number);
    let process = daemon::process(&place).expect("the daemon runs");
    send_signal(process, Signal::SIGSTOP);
    let stopped = clock::now();
    service.wait_until("descriptors without it", HUNG_SECONDS_MAX, || named(service) == Some(4));
    let took = clock::since(stopped);
    service.wait_until("the daemon is ended", 30, || daemon::process(&place) != Some(process));
    took
}

#[test]
fn five_instances_of_three_kinds_are_one_address() {
    let lab = full_lab();
    let service = config(&lab).start(&lab);
    let remote = remote_instance(&lab, &service.onion, backend_that_says("remote"));
    let config = with_remote(&service.config, &remote);
    service.reload(&config);
    daemon::all_serve(&service, 5);

    let wanted = [daemon::IN_PROCESS, "1024", "1025", "remote"];
    daemon::reach_all(&ArtiClient::start(&lab), &service, &wanted);
    let client = new_client(&lab, "daemons");

    let took = hang(&service, 2);
    println!("{took:?} from a daemon that hangs to descriptors without it");
    daemon::all_serve(&service, 5);

    // Another port: the daemons read it, and go on.
    let before = daemon::processes(&service);
    service.reload(&config.service("port = [{ virtual = 81, hello = true }]"));
    let torrc = |number| kit::read(daemon::directory(&service, number).join("torrc"));
    let are_told = || [1, 2].map(torrc).iter().all(|text| text.contains("HiddenServicePort 81 "));
    service.wait_until("the daemons are told", 30, are_told);
    for _ in 0..20 {
        let fetch = || client.fetch_fresh(&service.onion, 81, "/").ok();
        service.wait_until("every instance serves the port", 60, fetch);
    }
    assert_eq!(daemon::processes(&service), before, "no daemon was started anew");

    upgrade_under_requests(&client, &service, &before);
}

/// A new process takes over under requests, and has daemons of its own, which begin when those of
/// the old one have ended.
fn upgrade_under_requests(client: &Client, service: &Process, before: &[u32]) {
    let visitors = Visitors::fetching(client, &service.onion);
    let new = service.upgrade();
    daemon::all_serve(service, 5);
    let visits = visitors.finish();
    println!("during an upgrade: {visits}");
    // The daemons end with the old process, with their points and circuits: docs/tasks/c-tor.md
    // says that their clients can lose requests.
    assert!(visits.len() > 5 && visits.lost() * 4 <= visits.len(), "{}", service.log());
    let log = service.log();
    let since = log.split_once("a new process starts").expect("the old one says so").1;
    assert!(!since.contains("restarting it"), "the two processes fight for the daemons\n{since}");
    let now = daemon::processes(service);
    assert!(now.len() == 2 && now.iter().all(|one| !before.contains(one)), "{before:?} {now:?}");
    send_signal(new, Signal::SIGTERM);
    service.wait_until("the new process ends", 60, || has_ended(new));
    assert!(daemon::processes(service).is_empty(), "a daemon is left behind");
}

#[test]
fn daemons_alone_serve() {
    let lab = small_lab();
    let service = config(&lab).instances(0).start(&lab);
    daemon::all_serve(&service, 2);
    daemon::reach_all(&ArtiClient::start(&lab), &service, &["1024", "1025"]);
    stop(&service, 60);
    assert!(daemon::processes(&service).is_empty(), "a daemon is left behind");
}
