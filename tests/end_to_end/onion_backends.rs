//! A front end whose backend is a C tor onion service.

use std::io::{Read as _, Write as _};

use kit::{Config, Place, Process, Signal, echo, echoes, fresh_user, reaches, send_signal};
use rustbalance_lab::OnionService;
use rustbalance_lab::client::sha256;

use crate::clients::{X25519, client_keys};
use crate::scene::{Site, Steps as _, c_tor, client, start};

/// Starts a C tor with a further service in `place`. Returns it with a front end for that service.
fn tor_in(place: &Place, target: &str) -> (OnionService, Config) {
    let extra = format!("HiddenServiceDir {}\nHiddenServicePort 80 {target}", place.name(""));
    let tor = c_tor(80, &echo(), &extra);
    (tor, Config::new().instances(1).backends([format!("{}:80", place.read("hostname").trim())]))
}

/// Waits until a field of the status of the front end's backend has this text.
#[track_caller]
fn wait_for(front: &Process, field: &str, text: &str) {
    front.wait_for_main(text, 120, |main| main["backends"][0][field] == text);
}

#[track_caller]
fn assert_reached(front: &Process, visitors: usize) {
    assert!((0..visitors).all(|_| reaches(client(), &front.onion)), "{}", front.log());
}

/// Returns the circuits that clients have to the services of `tor`.
fn joined_circuits(tor: &OnionService) -> usize {
    let lines = tor.control().and_then(|mut control| control.command("GETINFO circuit-status"));
    lines.expect("tor answers").concat().matches("HS_STATE=HSSR_JOINED").count()
}

#[test]
fn circuits_grow_with_open_streams_and_not_with_visitors() {
    let place = Place::new();
    let (tor, config) = tor_in(&place, &echo());
    let front = start(&config);
    front.wait_until_reached(client(), &front.onion);
    assert_reached(&front, 12);
    let few = joined_circuits(&tor);
    assert!((1..=4).contains(&few), "{few} circuits for one visitor after another");

    let user = fresh_user();
    let mut streams = [(); 40].map(|()| front.expect(front.open_as(&user, 80)));
    front.wait_until("16 circuits", 60, || joined_circuits(&tor) >= 16);
    assert!(streams.iter_mut().all(|stream| echoes(stream, 20_000)), "{}", front.log());
    assert!(joined_circuits(&tor) <= 32);
}

#[test]
fn a_visitor_who_stops_reading_stalls_no_other_and_gets_every_byte() {
    const LARGE_BYTES: usize = 12_000_000;
    let (site, place) = (Site::named("site"), Place::new());
    let (large, small) = (site.add("large", LARGE_BYTES), site.add("small", 600_000));
    let front = start(&tor_in(&place, &site.address()).1);
    let fetch = || client().fetch_fresh(&front.onion, 80, "/small");
    front.wait_until("a visitor is served", 120, || fetch().ok());

    let mut stalled = front.open();
    stalled.write_all(b"GET /large HTTP/1.0\r\n\r\n").expect("the stream is open");
    for _ in 0..6 {
        assert_eq!(front.expect(fetch()).sha256(), small);
    }
    let mut answer = Vec::new();
    stalled.read_to_end(&mut answer).expect("the stream ends in good order");
    let body = &answer[answer.len().saturating_sub(LARGE_BYTES)..];
    assert_eq!(sha256(body), large, "{} bytes", answer.len());
}

#[test]
fn a_private_backend_asks_for_its_key_and_a_reload_brings_it() {
    let (place, [public, secret]) = (Place::new(), client_keys(rand::random()));
    place.write_private("authorized_clients/front.auth", format!("{X25519}{public}\n"));
    let config = tor_in(&place, &echo()).1.instances(2).port("check.interval_s = 1");
    let front = start(&config);
    wait_for(&front, "check", "refused: the service is private; set `client_key`");

    let id = &place.read("hostname")[..56];
    let key = place.write_private("front.auth_private", format!("{id}:{X25519}{secret}\n"));
    front.reload(
        &config.backends([format!("{{ address = '{id}.onion:80', client_key = {key:?} }}")]),
    );
    wait_for(&front, "state", "up");
    assert_reached(&front, 1);
    kit::assert_lacks(&front.log(), &[id]);
}

#[test]
fn checks_notice_a_frozen_backend_and_the_machine_that_takes_over() {
    const KEY: &str = "hs_ed25519_secret_key";
    let [first, second] = [Place::new(), Place::new()];
    let (frozen, config) = tor_in(&first, &echo());
    let front = start(&config.port("check = { interval_s = 1, timeout_s = 3 }"));
    wait_for(&front, "check", "ok");
    assert_reached(&front, 1);

    send_signal(frozen.pid, Signal::SIGSTOP);
    wait_for(&front, "state", "down");
    second.write_private(KEY, first.bytes(KEY));
    tor_in(&second, &echo());
    wait_for(&front, "state", "up");
    assert_reached(&front, 1);
    send_signal(frozen.pid, Signal::SIGKILL);
}

#[test]
fn a_stream_to_the_backend_outlives_a_change_of_turbo_and_an_upgrade() {
    let place = Place::new();
    let front = start(&tor_in(&place, &echo()).1);
    front.wait_until_reached(client(), &front.onion);
    let mut open = front.open();
    for command in ["turbo set 3", "upgrade", "turbo set 1"] {
        println!("{command}: {}", front.ask(command));
        front.adopt(front.serving().expect("a process answers"));
        assert!(echoes(&mut open, 100_000), "{}", front.log());
        assert_reached(&front, 4);
    }
    drop(open);
    front.end(90);
}
