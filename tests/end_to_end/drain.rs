//! What a process waits for after SIGTERM.

use std::io::{Read as _, Write as _};
use std::sync::mpsc;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{backend, wait_until};

use crate::clients;
use crate::service::{Service, Spec, echo, echoes, reaches};
use crate::upgrading::process;

#[test]
fn new_clients_are_served_until_the_streams_from_before_the_signal_have_ended() {
    let (lab, client) = crate::lab();
    let top_lines = "drain_s = 300".to_owned();
    let mut service =
        Service::start(lab, &Spec { backends: vec![echo()], top_lines, ..Spec::default() });
    let open = || client.stream(&service.onion, 80, &fresh_user()).expect("it serves");
    let mut early = open();
    service.signal(Signal::SIGTERM);
    let drains = || (service.service_status()["state"] == "draining").then_some(());
    wait_until("it drains", 30, drains).expect("it has got the signal");
    wait_until("an end", 4, || has_ended(service.pid()).then_some(())).expect_err("it waits");
    assert!((0..5).all(|_| reaches(client, &service.onion)), "{}", service.log());
    let mut late = open();
    assert!(echoes(&mut early, 1000) && echoes(&mut late, 1000));
    drop(early);
    assert!(service.wait(60).success(), "the late stream does not keep it");
}

#[test]
fn a_stopping_process_takes_changes_of_its_clients_and_ends_after_drain_s() {
    let (lab, _) = crate::lab();
    let spec = Spec {
        backends: vec![echo()],
        top_lines: "drain_s = 20".to_owned(),
        service_lines: clients::PRIVATE.to_owned(),
        ..Spec::default()
    };
    let mut service = Service::start(lab, &spec);
    let line = clients::run(&service, &["client", "add", "alice"]);
    let (alice, _keys) = clients::client(lab, "stopping", &line);
    let open = || {
        alice.control().ok()?.fetch_descriptor(&service.onion).ok()?;
        alice.stream(&service.onion, 80, &fresh_user()).ok()
    };
    let _idle = wait_until("the client is served", 120, open).expect("the client has a key");
    service.signal(Signal::SIGTERM);
    let drains = || (service.service_status()["state"] == "draining").then_some(());
    wait_until("it drains", 30, drains).expect("it has got the signal");
    clients::run(&service, &["client", "remove", "alice", "--keep-circuits"]);
    assert_eq!(service.service_status()["clients"]["count"], 0);
    assert!(service.wait(60).success(), "an idle stream keeps it for drain_s only");
}

#[test]
fn a_drain_waits_until_a_stalled_client_has_acknowledged_its_body() {
    /// More than a SENDME acknowledges, and less than the first window.
    static BODY: [u8; 55_000] = [7; 55_000];
    let (lab, _) = crate::lab();
    let client = lab.client("stalled").expect("a client starts");
    for serves_new in [false, true] {
        let (accepted, connections) = mpsc::sync_channel(1);
        let spec = Spec {
            backends: vec![backend(move |stream| drop(accepted.send(stream))).expect("a port")],
            top_lines: format!("drain_s = 300\ndrain_serves_new = {serves_new}"),
            turbo_lines: "circuits = \"native\"".to_owned(),
            ..Spec::default()
        };
        let mut service = Service::start(lab, &spec);
        let mut stream = client.stream(&service.onion, 80, &fresh_user()).expect("it serves");
        kill(process(client.pid().into()), Signal::SIGSTOP).expect("it runs");
        connections.recv().expect("the stream is open").write_all(&BODY).expect("there is room");
        service.signal(Signal::SIGTERM);
        let ended = wait_until("an end", 6, || has_ended(service.pid()).then_some(()));
        kill(process(client.pid().into()), Signal::SIGCONT).expect("it runs");
        assert!(ended.is_err(), "{}", service.log());
        let mut body = Vec::new();
        stream.read_to_end(&mut body).expect("the stream ends in order");
        assert!(body == BODY && service.wait(60).success());
    }
}
