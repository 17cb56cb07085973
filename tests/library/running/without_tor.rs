//! A program's test opens streams to its own handlers, and nothing connects anywhere.

use std::io::ErrorKind::{ConnectionAborted, ConnectionRefused, NotFound};
use std::net::TcpListener;
use std::time::Duration;

use futures::StreamExt as _;
use futures::executor::{block_on, block_on_stream};
use kit::{NO_NETWORK, Place};
use rustbalance::{CircuitId, Event, Handlers, Launch, Verdict};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

fn circuit(serial: u32) -> CircuitId {
    CircuitId { instance: 0, serial }
}

/// Runs without tokio, since the library needs no particular runtime.
#[test]
fn chosen_circuits_reach_the_handler_and_can_be_banned_and_closed() {
    let relay = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = relay.local_addr().expect("the socket is bound").to_string();
    let place = Place::new();
    place.configure(format!(
        "state_dir = 'state'\n[[service]]\nname = 'main'\n\
         port = [{{ virtual = 80, backends = ['handler:app'] }}]\n{}",
        NO_NETWORK.replace("127.0.0.1:1", &address)
    ));
    let mut handlers = Handlers::default();
    let mut inbox = handlers.add("app", 8);
    let launch = Launch::new_full(super::load(&place)).handlers(handlers);
    let (first_handle, client) = launch.spawn_without_tor(drop).expect("the file is right");
    let running = first_handle.clone();
    drop(first_handle);
    let connect = |service: &str, port, serial| {
        block_on(client.connect(service, port, circuit(serial))).map_err(|error| error.kind())
    };
    assert!(block_on(running.ready()));

    let mut visitor = connect(&running.onions()[0], 80, 7).expect("the port is served");
    let mut stream = block_on(inbox.next()).expect("the stream has arrived");
    assert_eq!((stream.circuit_id(), stream.service()), (circuit(7), "main"));
    block_on(visitor.write_u8(1)).expect("the stream is open");
    assert_eq!(block_on(stream.read_u8()).ok(), Some(1));

    let ban =
        |serial| running.set_verdict(circuit(serial), Verdict::Banned, Duration::from_secs(60));
    assert!(ban(7) && !ban(8));
    assert_eq!(connect("main", 80, 7).err(), Some(ConnectionRefused));
    assert!(block_on(running.close_circuit(circuit(7))));
    assert_eq!(block_on(visitor.read(&mut [0])).ok(), Some(0));
    assert_eq!(connect("main", 80, 7).err(), Some(ConnectionAborted));
    // An unknown port closes the circuit, as it does for a real client.
    assert_eq!(connect("main", 81, 8).err(), Some(ConnectionAborted));
    assert_eq!(connect("main", 80, 8).err(), Some(ConnectionAborted));
    assert_eq!(connect("other", 80, 9).err(), Some(NotFound));

    let mut events = running.events();
    drop(running);
    while block_on(events.next()).is_some() {}
    assert_eq!(connect("main", 80, 9).err(), Some(ConnectionAborted));
    relay.set_nonblocking(true).expect("the socket is open");
    assert!(relay.accept().is_err(), "the process has dialled");
}

/// With `StreamExt` in scope, the test above shows that the manual's calls of `next` still compile.
#[test]
fn the_inbox_and_the_events_are_streams_that_end_with_the_services() {
    let place = Place::new();
    super::configure(&place, "backends = ['handler:app']", "");
    let mut handlers = Handlers::default();
    let inbox = handlers.add("app", 8);
    let launch = Launch::new_full(super::load(&place)).handlers(handlers);
    let (running, client) = launch.spawn_without_tor(drop).expect("the file is right");
    let mut events = block_on_stream(running.events());
    assert!(events.any(|event| matches!(event, Event::Serving { .. })));

    let mut circuits = block_on_stream(inbox.map(|stream| stream.circuit_id()));
    let mut visitor = block_on(client.connect("main", 80, circuit(7))).expect("the port is served");
    assert_eq!(circuits.next(), Some(circuit(7)));
    assert_eq!(block_on(visitor.read(&mut [0])).ok(), Some(0));

    drop((running, client));
    assert_eq!(circuits.next(), None);
    events.by_ref().for_each(drop);
    assert_eq!(events.next(), None, "an ended stream can be polled again");
}
