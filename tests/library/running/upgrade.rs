//! A program's commands reach the old process of an upgrade. Both run inside the test's process.
//! The new one gets no Tor directory, so the old one keeps its clients.

use std::io::ErrorKind::{ConnectionAborted, ConnectionRefused};
use std::time::Duration;

use futures::executor::block_on;
use rustbalance::{CircuitId, Handlers, Launch, Verdict};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{Place, configure, load};

#[test]
fn a_circuit_of_the_old_process_is_banned_and_closed_through_the_new_one() {
    let place = Place::new();
    configure(&place, "backends = ['handler:app']", "");
    let mut handlers = Handlers::default();
    let mut inbox = handlers.add("app", 8);
    let launch = || Launch::new_full(load(&place)).handlers(handlers.clone());
    let (old, client) = launch().spawn_without_tor(drop).expect("the file is right");
    assert!(block_on(old.ready()));
    let [circuit, unknown] = [7, 8].map(|serial| CircuitId { instance: 0, serial });
    let connect = || block_on(client.connect("main", 80, circuit)).map_err(|error| error.kind());
    let mut visitor = connect().expect("the port is served");
    let mut stream = block_on(inbox.next()).expect("the stream has arrived");

    let new = launch().take_over(true).spawn(drop).expect("the old process makes its offer");
    assert!(new.full_status().old_process);
    let ban = |circuit| new.set_verdict(circuit, Verdict::Banned, Duration::MAX);
    assert!(ban(circuit) && !ban(unknown));
    assert_eq!(connect().err(), Some(ConnectionRefused));
    block_on(stream.write_u8(1)).expect("a program's ban spares the stream");
    assert_eq!(block_on(visitor.read_u8()).ok(), Some(1));

    assert!(block_on(new.close_circuit(circuit)) && !block_on(new.close_circuit(unknown)));
    assert_eq!(block_on(visitor.read(&mut [0])).ok(), Some(0));
    assert_eq!(connect().err(), Some(ConnectionAborted));
}
