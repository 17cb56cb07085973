//! How streams end between a real tor and real backends: an upload is whole, or its backend sees a
//! reset, and each cut is counted. The proxy's own tests have every combination.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::{Client, free_port, wait_until};
use serde_json::{Value, json};

use crate::backends::rustbalance;
use crate::service::{Service, Spec};

/// A TCP backend whose connections the test accepts itself.
fn backend() -> (TcpListener, Vec<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, vec![address])
}

/// Sends a first byte from `client`, and returns the backend's connection that has got it. Health
/// checks connect too, and send nothing.
fn accept<S: Read>(client: &mut impl Write, next: impl Fn() -> io::Result<S>) -> S {
    client.write_all(b"?").expect("the stream is open");
    loop {
        let mut connection = next().expect("the stream comes");
        if connection.read_exact(&mut [0]).is_ok() {
            return connection;
        }
    }
}

/// Returns both ends of a stream on a new circuit.
fn open(client: &Client, service: &Service, backend: &TcpListener) -> (Stream, TcpStream) {
    let mut stream = client.stream(&service.onion, 80, &fresh_user()).expect("it serves");
    let connection = accept(&mut stream, || Ok(backend.accept()?.0));
    (stream, connection)
}

fn is_reset(mut connection: TcpStream) -> bool {
    let ended = io::copy(&mut connection, &mut io::sink());
    ended.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset)
}

/// Waits until no stream is open, and returns the counts of cuts that are not 0.
fn cuts(service: &Service) -> Value {
    let mut cuts = wait_until("the streams end", 60, || {
        let status = service.service_status();
        let is_idle = status["backends"].as_array()?.iter().all(|backend| backend["open"] == 0);
        is_idle.then(|| service.service_status()["answers"]["cut"].as_object().cloned())?
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()));
    cuts.retain(|_, total| *total != 0);
    cuts.into()
}

#[test]
fn an_upload_ends_in_good_order_only_if_its_client_has_ended_it() {
    let (lab, client) = crate::lab();
    let (backend, backends) = backend();
    let service_lines = "bytes_per_circuit_per_second = 1\nbytes_per_circuit_burst = 200000".into();
    let mut service = Service::start(lab, &Spec { backends, service_lines, ..Spec::default() });

    let (_stream, connection) = open(client, &service, &backend);
    let (_, list) = rustbalance(&service, &["circuit", "list"]);
    let circuit = list.split_whitespace().find(|word| word.contains('/')).expect("one is open");
    assert!(rustbalance(&service, &["circuit", "close", circuit]).0, "{list}");
    assert!(is_reset(connection));
    assert_eq!(cuts(&service), json!({ "client_total": 1 }));

    let (mut stream, mut connection) = open(client, &service, &backend);
    stream.write_all(&[7; 100_000]).expect("the stream is open");
    drop(stream);
    assert_eq!(io::copy(&mut connection, &mut io::sink()).ok(), Some(100_000));
    drop(connection);
    assert_eq!(cuts(&service), json!({ "client_total": 1 }), "a visitor who leaves cuts nothing");

    let (mut stream, mut connection) = open(client, &service, &backend);
    std::thread::spawn(move || connection.write_all(&vec![7; 1_000_000]));
    assert!(io::copy(&mut stream, &mut io::sink()).unwrap_or(0) < 1_000_000);
    assert_eq!(cuts(&service), json!({ "client_total": 1, "limit_total": 1 }));
    assert_eq!(service.service_status()["answers"]["interrupted_total"], 1);

    let (_stream, connection) = open(client, &service, &backend);
    service.signal(Signal::SIGKILL);
    service.wait(30);
    assert!(is_reset(connection));
}

#[test]
fn a_listeners_stream_is_reset_when_its_backend_resets_or_the_process_stops() {
    let (lab, _) = crate::lab();
    let (backend, backends) = backend();
    let address = format!("127.0.0.1:{}", free_port().expect("loopback has room"));
    let port_lines = format!("[[listen]]\naddress = \"{address}\"\nvirtual = 80\n");
    let top_lines = "drain_s = 0".to_owned();
    let mut service =
        Service::start(lab, &Spec { backends, port_lines, top_lines, ..Spec::default() });
    let open = || {
        let mut client = TcpStream::connect(&address).expect("it listens");
        let connection = accept(&mut client, || Ok(backend.accept()?.0));
        (client, connection)
    };

    let (mut client, connection) = open();
    client.set_write_timeout(Some(Duration::from_millis(200))).expect("it is open");
    while client.write(&[7; 65_536]).is_ok() {}
    drop(connection);
    assert!(is_reset(client));
    assert_eq!(cuts(&service), json!({ "backend_total": 1 }));

    let (client, connection) = open();
    service.signal(Signal::SIGTERM);
    assert!(service.wait(30).success());
    assert!(is_reset(client) && is_reset(connection));
}

/// Reads to the end at 40 kB/s, and answers each piece. Returns the number of bytes.
fn read_slowly(mut connection: impl Read + Write) -> io::Result<usize> {
    let mut total = 0;
    while let length @ 1.. = connection.read(&mut [0; 40_000])? {
        total += length;
        support::rough::last_for(1);
        connection.write_all(b"ok")?;
    }
    Ok(total)
}

/// The kernel shows these backends' progress less often than the half-close timeout expires.
#[test]
fn a_slow_backend_gets_the_whole_upload_of_a_client_that_has_left() {
    const BYTES: usize = 450_000;
    let (lab, client) = crate::lab();
    let (tcp, backends) = backend();
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let path = directory.path().join("app.sock");
    let unix = UnixListener::bind(&path).expect("a new socket");
    let port_lines = format!(
        "half_close_timeout_s = 2\n[[service.port]]\nvirtual = 81\nhalf_close_timeout_s = 2\n\
         backends = [\"unix:{}\"]",
        path.display()
    );
    let service = Service::start(lab, &Spec { backends, port_lines, ..Spec::default() });
    let (first, over_tcp) = open(client, &service, &tcp);
    let mut second = client.stream(&service.onion, 81, &fresh_user()).expect("it serves");
    let over_unix = accept(&mut second, || Ok(unix.accept()?.0));
    let uploads = [first, second].map(|mut stream| {
        std::thread::spawn(move || {
            stream.write_all(&vec![7; BYTES])?;
            // A close with unread answers would destroy the bytes that tor has yet to read.
            stream.shutdown_write()?;
            io::copy(&mut stream, &mut io::sink())
        })
    });
    let over_unix = std::thread::spawn(move || read_slowly(over_unix));
    assert_eq!(read_slowly(over_tcp).expect("no reset"), BYTES);
    assert_eq!(over_unix.join().expect("no panic").expect("no reset"), BYTES);
    assert!(uploads.into_iter().all(|upload| upload.join().is_ok()));
    assert_eq!(cuts(&service), json!({}));
}
