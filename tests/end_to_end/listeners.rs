//! Listeners behind real C tor daemons: the circuits that they name, and a reload.

use std::collections::HashSet;
use std::net::TcpStream;

use kit::{Config, Json as _, Place, echoes, free_address, fresh_user};

use crate::scene::{SECOND, c_tor, circuit_of, client, echoing, haproxy_that_says, lab, start};

#[test]
fn two_c_tor_daemons_are_served_and_their_circuits_are_told_apart() {
    let place = Place::new();
    let sockets = ["a.sock", "b.sock"].map(|name| format!("unix:{}", place.name(name)));
    let listen = |socket| format!("[[listen]]\naddress = '{socket}'\nproxy_protocol = true\n");
    let config = Config::new().backends([haproxy_that_says("%[src] %[fc_pp_unique_id]")]);
    let service =
        start(&config.port("proxy_protocol = 'v2'").with(sockets.each_ref().map(listen).concat()));
    let daemons =
        sockets.each_ref().map(|to| c_tor(80, to, "HiddenServiceExportCircuitID haproxy"));
    let mut seen = HashSet::new();
    for (daemon, instance) in daemons.iter().zip([1024, 1025]) {
        service.expect(daemon.wait_reachable(client(), 80));
        let (first, second) = (fresh_user(), fresh_user());
        let [one, again, other] = [&first, &first, &second].map(|user| {
            let answer = service.expect(client().fetch(&daemon.hostname, 80, "/", user));
            String::from_utf8(answer.body).expect("HAProxy answers with text")
        });
        assert_eq!(one, again, "streams of one circuit have one id");
        for text in [one, other] {
            let (source, id) = text.split_once(' ').expect("the answer is an address and an id");
            let (found, serial) = circuit_of(source);
            assert_eq!((found, id), (instance, &*format!("{instance}/{serial}")), "{text}");
            assert!(seen.insert(text), "two circuits have one id");
        }
    }
    let listens = service.status()["listens"].take();
    for (at, socket) in sockets.iter().enumerate() {
        assert_eq!(listens[at]["address"], *socket, "{listens:#}");
        assert!(listens[at]["streams_total"].number() >= 3, "{listens:#}");
        assert_eq!(listens[at]["headers_refused_total"], 0, "{listens:#}");
    }
}

#[test]
fn listeners_come_and_go_with_a_reload_and_an_open_stream_goes_on() {
    let (config, [first, second]) = (echoing(), [free_address(), free_address()]);
    let at = |address| config.clone().listen(address).with("listen.service = 'main'");
    let service = at(first).start(lab());
    let mut open = TcpStream::connect(first).expect("the service listens");
    assert!(echoes(&mut open, 5));
    service.reload(&at(second));
    service.wait_until("the first listener is gone", 30, || TcpStream::connect(first).is_err());
    let mut other =
        service.wait_until("the second listens", 30, || TcpStream::connect(second).ok());
    assert!(echoes(&mut other, 5) && echoes(&mut open, 5));
    assert_eq!(service.status()["listens"][0]["address"], second.to_string());

    // An address in use is reported, and nothing changes: neither a service nor a key comes.
    let (taken, _) = support::occupied_address();
    let address = taken.local_addr().expect("the socket is bound");
    service.reload(&at(address).with(SECOND));
    service.wait_for_log(&format!("cannot listen on {address}"), 30);
    assert!(echoes(&mut TcpStream::connect(second).expect("the service still listens"), 5));
    assert_eq!(service.status()["services"].list().len(), 1);
    assert!(!service.state("second.key").exists());
}
