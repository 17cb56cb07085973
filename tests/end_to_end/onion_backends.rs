//! A front end whose backend is a C tor onion service.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Lab, OnionService, OnionServiceSpec, wait_until};
use serde_json::Value;
use support::service::{Service, Spec, echo, echoes, reaches};

use crate::clients::run;
use crate::old_process::{stop, upgrade};

/// The keys of Alice in RFC 7748, section 6.1.
const PUBLIC: &str = "descriptor:x25519:QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA\n";
const SECRET: &str = "descriptor:x25519:O4DW2CTTDCSX2PAWYFZFDMTGIXPUYL4H5PAJSKVRO752KHNZFQVA\n";

/// Starts a C tor with a further service in `directory`, and returns it with that one's address.
fn tor_for(lab: &Lab, directory: &Path, target: &str) -> (OnionService, String) {
    std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o700))
        .expect("it is ours");
    let extra = format!("HiddenServiceDir {}\nHiddenServicePort 80 {target}", directory.display());
    let spec = OnionServiceSpec { ports: vec![(80, echo())], vanguards_lite: true, extra };
    let tor = lab.onion_service(&spec).expect("C tor takes the configuration");
    let hostname = std::fs::read_to_string(directory.join("hostname")).expect("tor has written it");
    (tor, hostname.trim().to_owned())
}

fn front_end(lab: &Lab, backend: &str) -> Service {
    let backends = vec![format!("{backend}:80")];
    Service::start(lab, &Spec { backends, instances: 1, ..Spec::default() })
}

/// Waits for a condition on the status of the front end's backend.
fn wait_for(front: &Service, what: &str, holds: impl Fn(&Value) -> bool) {
    wait_until(what, 120, || holds(&front.service_status()["backends"][0]).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", front.service_status(), front.log()));
}

fn wait_until_served(client: &rustbalance_lab::Client, front: &Service) {
    wait_until("a visitor is served", 120, || reaches(client, &front.onion).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", front.service_status(), front.log()));
}

/// Returns the circuits that clients have to the services of `tor`.
fn joined_circuits(tor: &OnionService) -> usize {
    let lines = tor.control().and_then(|mut control| control.command("GETINFO circuit-status"));
    lines.expect("tor answers").concat().matches("HS_STATE=HSSR_JOINED").count()
}

#[test]
fn circuits_grow_with_open_streams_and_not_with_visitors() {
    let (lab, client) = crate::lab();
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let (tor, address) = tor_for(lab, directory.path(), &echo());
    let front = front_end(lab, &address);
    wait_until_served(client, &front);
    assert!((0..12).all(|_| reaches(client, &front.onion)), "{}", front.log());
    let few = joined_circuits(&tor);
    assert!((1..=4).contains(&few), "{few} circuits for one visitor after another");

    let user = fresh_user();
    let open = |_| client.stream(&front.onion, 80, &user).expect("the front end is there");
    let mut streams = Vec::from_iter((0..40).map(open));
    wait_until("16 circuits", 60, || (joined_circuits(&tor) >= 16).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {}", joined_circuits(&tor)));
    assert!(streams.iter_mut().all(|stream| echoes(stream, 20_000)), "{}", front.log());
    assert!(joined_circuits(&tor) <= 32);
}

#[test]
fn a_visitor_who_stops_reading_stalls_no_other_and_gets_every_byte() {
    let (lab, client) = crate::lab();
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let body = Vec::from_iter((0..12_000_000_u32).map(|index| (index % 251) as u8));
    std::fs::write(root.path().join("large"), &body).expect("a file can be written");
    std::fs::write(root.path().join("small"), &body[..600_000]).expect("a file can be written");
    let nginx = lab.nginx(root.path()).expect("nginx starts");
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let (_tor, address) = tor_for(lab, directory.path(), &nginx.address.to_string());
    let front = front_end(lab, &address);
    let fetch = || client.fetch_fresh(&front.onion, 80, "/small");
    wait_until("a visitor is served", 120, || fetch().ok()).expect("the backend is published");

    let mut stalled = client.stream(&front.onion, 80, &fresh_user()).expect("it is there");
    stalled.write_all(b"GET /large HTTP/1.0\r\n\r\n").expect("the stream is open");
    for _ in 0..6 {
        let answer = fetch().unwrap_or_else(|error| panic!("{error:#}\n{}", front.log()));
        assert!(answer.body == body[..600_000], "{} bytes", answer.body.len());
    }
    let mut answer = Vec::new();
    stalled.read_to_end(&mut answer).expect("the stream ends in good order");
    assert!(answer.ends_with(&body), "{} bytes", answer.len());
}

#[test]
fn a_private_backend_asks_for_its_key_and_a_reload_brings_it() {
    let (lab, client) = crate::lab();
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let clients = directory.path().join("authorized_clients");
    std::fs::create_dir(&clients).expect("a directory can be made");
    std::fs::set_permissions(&clients, std::fs::Permissions::from_mode(0o700)).expect("it is ours");
    std::fs::write(clients.join("front.auth"), PUBLIC).expect("a file can be written");
    let (_tor, address) = tor_for(lab, directory.path(), &echo());
    let port_lines = "[service.port.check]\ninterval_s = 1".to_owned();
    let spec = Spec { backends: vec![format!("{address}:80")], port_lines, ..Spec::default() };
    let front = Service::start(lab, &spec);
    wait_for(&front, "the cause is named", |backend| {
        backend["check"] == "refused: the service is private; set `client_key`"
    });

    let key = directory.path().join("front.auth_private");
    let line = format!("{}:{SECRET}", address.trim_end_matches(".onion"));
    std::fs::write(&key, line).expect("a file can be written");
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).expect("it is ours");
    let table = format!("{{ address = \"{address}:80\", client_key = \"{}\" }}", key.display());
    front.configure(lab, &Spec { backends: vec![table], ..spec });
    front.signal(Signal::SIGHUP);
    wait_for(&front, "the check passes", |backend| backend["state"] == "up");
    assert!(reaches(client, &front.onion), "{}", front.log());
    assert!(!front.log().contains(&address[..56]), "{}", front.log());
}

#[test]
fn checks_notice_a_frozen_backend_and_the_machine_that_takes_over() {
    let (lab, client) = crate::lab();
    let [first, second] = [0, 1].map(|_| tempfile::tempdir().expect("a directory can be made"));
    let (frozen, address) = tor_for(lab, first.path(), &echo());
    let port_lines = "[service.port.check]\ninterval_s = 1\ntimeout_s = 3".to_owned();
    let backends = vec![format!("{address}:80")];
    let front =
        Service::start(lab, &Spec { backends, port_lines, instances: 1, ..Spec::default() });
    wait_for(&front, "a check passes", |backend| backend["check"] == "ok");
    assert!(reaches(client, &front.onion), "{}", front.log());

    let pid = Pid::from_raw(frozen.pid.try_into().expect("a process ID fits"));
    kill(pid, Signal::SIGSTOP).expect("the process is ours");
    wait_for(&front, "the check fails", |backend| backend["state"] == "down");
    let key = "hs_ed25519_secret_key";
    std::fs::copy(first.path().join(key), second.path().join(key)).expect("a file can be copied");
    let _successor = tor_for(lab, second.path(), &echo());
    wait_for(&front, "the check passes again", |backend| backend["state"] == "up");
    assert!(reaches(client, &front.onion), "{}", front.log());
    kill(pid, Signal::SIGKILL).expect("the process is ours");
}

#[test]
fn a_stream_to_the_backend_outlives_a_change_of_turbo_and_an_upgrade() {
    let (lab, client) = crate::lab();
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let (_tor, address) = tor_for(lab, directory.path(), &echo());
    let front = front_end(lab, &address);
    wait_until_served(client, &front);
    let mut open = client.stream(&front.onion, 80, &fresh_user()).expect("the front end is there");
    let mut assert_served = |after: &str| {
        assert!(echoes(&mut open, 100_000), "the open stream, after {after}\n{}", front.log());
        let are_served = (0..4).all(|_| reaches(client, &front.onion));
        assert!(are_served, "new visitors, after {after}\n{}", front.log());
    };
    run(&front, &["turbo", "set", "3"]);
    assert_served("more instances");
    upgrade(lab, &front);
    assert_served("an upgrade");
    run(&front, &["turbo", "set", "1"]);
    assert_served("fewer instances");
    drop(open);
    stop(&front);
}
