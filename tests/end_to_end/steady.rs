//! An upgrade and a crash while new clients come at a fixed rate. Only counts decide: clients wait
//! for minutes. `bench/run steady` measures the times, far from guards that have their DoS defence.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::open_loop::{OpenLoop, Request, fetch_page};
use rustbalance_lab::pattern::WrongByte;
use rustbalance_lab::{Client, Lab, wait_until};

use crate::service::{Service, Spec, sum_of_instances};
use crate::upgrading::{LoggedClient, process, replace};

/// New clients a second: twice the circuits that a guard allows an address with two links.
const RATE: u32 = 4;
/// New clients before and after an event.
const CLIENTS: usize = 20;
/// The introduction points of [`Spec::default`].
const POINTS: u64 = 6;
/// C tor's log line for an introduction at a point that the relay does not know.
const REFUSED: &str = "INTRODUCE_ACK nack";

fn spec(lab: &Lab) -> Spec {
    let backends = vec![lab.pattern_backend().expect("the lab's directory is writable")];
    Spec { backends, top_lines: "drain_s = 10".to_owned(), ..Spec::default() }
}

/// Waits until the service has all its points, and then until `client` holds a descriptor.
fn start(lab: &Lab, spec: &Spec, client: &Client) -> Service {
    let service = Service::start(lab, spec);
    wait_for_points(&service);
    wait_until("a first page", 120, || fetch_page(client, &service.onion).ok())
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    service
}

fn wait_for_points(service: &Service) {
    let points = || sum_of_instances(&service.service_status(), "intro_points");
    wait_until("all points are established", 120, || (points() >= POINTS).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

/// Starts a load, and returns when [`CLIENTS`] have begun.
fn offer(client: &Client, service: &Service) -> OpenLoop {
    let patient = client.clone().with_timeout(Duration::from_secs(120));
    let load = OpenLoop::start(&[patient], &service.onion, RATE);
    offer_more(&load);
    load
}

fn offer_more(load: &OpenLoop) {
    let enough = load.offered() + CLIENTS;
    wait_until("clients begin", 120, || (load.offered() >= enough).then_some(()))
        .expect("the load does not wait for the service");
}

/// Asserts that every client was served, and that no point of its descriptor was gone.
fn assert_served(requests: &[Request], holder: &LoggedClient, service: &Service) {
    let errors = requests.iter().filter_map(|request| request.result.as_ref().err());
    let lost: Vec<String> = errors.map(ToString::to_string).collect();
    let refused = holder.count(REFUSED);
    println!("{} clients, {} lost, {refused} introductions refused", requests.len(), lost.len());
    assert!(lost.is_empty() && refused == 0, "{lost:?}\n{}", service.log());
}

#[test]
fn an_upgrade_under_load_loses_no_client_and_rations_no_circuit() {
    let (lab, _) = crate::lab();
    let holder = LoggedClient::start(lab, "holder", "");
    let service = start(lab, &spec(lab), &holder.client);
    let load = offer(&holder.client, &service);
    let new = replace(lab, &service).unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    offer_more(&load);
    let requests = load.finish();
    let rationed = sum_of_instances(&service.service_status(), "rendezvous_braked_total");
    kill(process(new), Signal::SIGKILL).expect("the new process runs");
    assert_served(&requests, &holder, &service);
    assert_eq!(rationed, 0, "{}", service.log());
}

/// The clients that come while no process runs may be lost. They have a tor of their own, since C
/// tor avoids a point for two minutes after a refusal.
#[test]
fn after_a_crash_under_load_clients_are_served_with_the_descriptor_that_they_hold() {
    let (lab, client) = crate::lab();
    let holder = LoggedClient::start(lab, "holder", "");
    let spec = spec(lab);
    let mut crashed = start(lab, &spec, &holder.client);
    let load = offer(client, &crashed);
    crashed.signal(Signal::SIGKILL);
    crashed.wait(60);
    let service = Service::start_in(lab, &spec, crashed.take_dir());
    wait_for_points(&service);
    assert_served(&offer(&holder.client, &service).finish(), &holder, &service);

    let requests = load.finish();
    let errors: Vec<_> =
        requests.iter().filter_map(|request| request.result.as_ref().err()).collect();
    println!("{} of {} clients were lost over the crash", errors.len(), requests.len());
    assert!(!errors.iter().any(|error| error.is::<WrongByte>()), "{errors:?}");
    wait_until("the tor that met the gap is served", 90, || {
        fetch_page(client, &service.onion).ok()
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}
