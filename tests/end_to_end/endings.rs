//! How streams end between a real tor and real backends: an upload is whole, or its backend sees a
//! reset, and each cut is counted. The proxy's own tests have every combination.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use kit::{Config, Json as _, Place, Process, Value, fresh_user, json};
use rustbalance_lab::client::Stream;

use crate::scene::{Steps as _, lab, start};

/// Returns a TCP backend whose connections the test accepts itself, and a service in front of it.
fn backend() -> (TcpListener, Config) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let config = Config::new().backends([listener.local_addr().expect("the socket is bound")]);
    (listener, config)
}

/// Sends a first byte from `client`, and returns it with the backend's connection that has got the
/// byte. Health checks connect too, and send nothing.
fn accept<C: Write, S: Read, A>(mut client: C, next: impl Fn() -> io::Result<(S, A)>) -> (C, S) {
    client.write_all(b"?").expect("the stream is open");
    loop {
        let (mut connection, _) = next().expect("the stream comes");
        if connection.read_exact(&mut [0]).is_ok() {
            return (client, connection);
        }
    }
}

fn is_reset(mut connection: TcpStream) -> bool {
    let ended = io::copy(&mut connection, &mut io::sink());
    ended.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset)
}

/// Waits until no stream is open, and returns the counts of cuts that are not 0.
#[track_caller]
fn cuts(service: &Process) -> Value {
    service.wait_for_main("the streams end", 60, |main| main["backends"].sum("open") == 0);
    let mut cuts = service.main()["answers"]["cut"].take();
    cuts.as_object_mut().expect("cuts are counted by cause").retain(|_, total| *total != 0);
    cuts
}

#[test]
fn an_upload_ends_in_good_order_only_if_its_client_has_ended_it() {
    let (backend, config) = backend();
    let limits = "bytes_per_circuit_per_second = 1\nbytes_per_circuit_burst = 200000";
    let service = start(&config.service(limits));
    let open = || accept(service.open(), || backend.accept());

    let (_stream, connection) = open();
    let list = service.ask("circuit list");
    let circuit = list.split_whitespace().find(|word| word.contains('/')).expect("one is open");
    service.ask(["circuit", "close", circuit]);
    assert!(is_reset(connection));
    assert_eq!(cuts(&service), json!({ "client_total": 1 }));

    let (mut stream, mut connection) = open();
    stream.write_all(&[7; 100_000]).expect("the stream is open");
    drop(stream);
    assert_eq!(io::copy(&mut connection, &mut io::sink()).ok(), Some(100_000));
    drop(connection);
    assert_eq!(cuts(&service), json!({ "client_total": 1 }), "a visitor who leaves cuts nothing");

    let (mut stream, mut connection) = open();
    std::thread::spawn(move || connection.write_all(&vec![7; 1_000_000]));
    assert!(io::copy(&mut stream, &mut io::sink()).unwrap_or(0) < 1_000_000);
    assert_eq!(cuts(&service), json!({ "client_total": 1, "limit_total": 1 }));
    assert_eq!(service.main()["answers"]["interrupted_total"], 1);

    let (_stream, connection) = open();
    service.kill();
    assert!(is_reset(connection));
}

#[test]
fn a_listeners_stream_is_reset_when_its_backend_resets_or_the_process_stops() {
    let ((backend, config), address) = (backend(), kit::free_address());
    let service = config.listen(address).with("drain_s = 0").start(lab());
    let connect = || TcpStream::connect(address).expect("the service listens");

    let (mut client, connection) = accept(connect(), || backend.accept());
    client.set_write_timeout(Some(Duration::from_millis(200))).expect("the stream is open");
    while client.write(&[7; 65_536]).is_ok() {}
    // A socket that closes with unread bytes is reset.
    connection.peek(&mut [0]).expect("the bytes arrive");
    drop(connection);
    assert!(is_reset(client));
    assert_eq!(cuts(&service), json!({ "backend_total": 1 }));

    let (client, connection) = accept(connect(), || backend.accept());
    assert!(service.stop(30).success());
    assert!(is_reset(client) && is_reset(connection));
}

/// Uploads and leaves, while the backend reads at 40 kB/s and answers each piece.
fn upload_to_a_slow_backend((mut stream, mut connection): (Stream, impl Read + Write)) {
    const BYTES: usize = 450_000;
    let upload = std::thread::spawn(move || {
        stream.write_all(&vec![7; BYTES])?;
        // A close with unread answers would destroy the bytes that tor has yet to read.
        stream.shutdown_write()?;
        io::copy(&mut stream, &mut io::sink())
    });
    let mut total = 0;
    while let length @ 1.. = connection.read(&mut [0; 40_000]).expect("no reset comes") {
        total += length;
        kit::pause(Duration::from_secs(1));
        connection.write_all(b"ok").expect("no reset comes");
    }
    drop(connection);
    assert!(total == BYTES && upload.join().is_ok(), "{total} bytes");
}

/// The kernel shows these backends' progress less often than the half-close timeout expires.
#[test]
fn a_slow_backend_gets_the_whole_upload_of_a_client_that_has_left() {
    let ((tcp, config), place) = (backend(), Place::new());
    let unix = UnixListener::bind(place.path("app.sock")).expect("the path is free");
    let service = start(&config.port("half_close_timeout_s = 2").with(format!(
        "[[service.port]]\nvirtual = 81\nhalf_close_timeout_s = 2\nbackends = ['unix:{}']",
        place.name("app.sock")
    )));
    let over_tcp = accept(service.open(), || tcp.accept());
    let over_unix = accept(service.expect(service.open_as(&fresh_user(), 81)), || unix.accept());
    std::thread::scope(|scope| {
        scope.spawn(|| upload_to_a_slow_backend(over_unix));
        upload_to_a_slow_backend(over_tcp);
    });
    assert_eq!(cuts(&service), json!({}));
}
