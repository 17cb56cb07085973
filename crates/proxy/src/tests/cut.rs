//! Streams that end in the middle: half an answer, or half an upload, does not look whole to a
//! reader that reads until the connection ends (HTTP/1.0 without a length).

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use rustbalance_runtime::Io;
use rustbalance_runtime::testing::{engines, on_ring};
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stream::EndReason;
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::listener::{Served, read_to_reset, until};
use super::support::{begin, port_80};
use crate::config::{BackendAddress, PortConfig};
use crate::{ServiceProxy, StreamOutcome};

/// Without bytes for so long, a stream ends.
const SHORT: Duration = Duration::from_millis(500);
/// The beginning of an answer whose end is that of the connection.
const HALF: &[u8] = b"HTTP/1.0 200 OK\r\n\r\nhalf of it";
/// The beginning of an upload.
const UPLOAD: &[u8] = b"PUT / HTTP/1.0\r\n\r\nhalf of that";

/// A backend's listener, and its address.
fn listening() -> (TcpListener, BackendAddress) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback is up");
    let address = listener.local_addr().expect("it is bound");
    (listener, BackendAddress::Tcp(address))
}

/// A backend, and a client of a listener that ends half a stream after [`SHORT`].
fn half_closing(io: Io) -> (TcpListener, Served, TcpStream) {
    let (backend, address) = listening();
    let port = PortConfig { half_close_timeout: SHORT, ..port_80(vec![address]) };
    let served = Served::start(io, port, false, (1, 1));
    let client = served.connect();
    (backend, served, client)
}

/// A backend that takes half an upload, sends half an answer, and says how its connection ended.
fn half_a_backend() -> (BackendAddress, JoinHandle<()>) {
    let (listener, address) = listening();
    let thread = std::thread::spawn(move || {
        let mut connection = with_bytes(&listener, UPLOAD.len());
        connection.write_all(HALF).expect("it is open");
        assert_eq!(read_to_reset(connection), b"");
    });
    (address, thread)
}

/// The first connection that brings this many bytes, which are taken: connections that only waited
/// for the listener come before.
fn with_bytes(listener: &TcpListener, length: usize) -> TcpStream {
    loop {
        let (mut connection, _) = listener.accept().expect("the stream comes");
        if connection.read_exact(&mut vec![0; length]).is_ok() {
            return connection;
        }
    }
}

#[test]
fn an_idle_stream_of_a_listener_is_reset_on_both_sides() {
    for io in engines() {
        let (address, backend) = half_a_backend();
        let port = PortConfig { idle_timeout: Some(SHORT), ..port_80(vec![address]) };
        let served = Served::start(io, port, false, (1, 1));
        let mut client = served.connect();
        client.write_all(UPLOAD).expect("it is open");
        assert_eq!(read_to_reset(client), HALF);
        backend.join().expect("it is reset, too");
        until("it is closed", || served.live() == 0);
    }
}

#[test]
fn an_idle_stream_of_a_circuit_is_aborted_and_its_backend_reset() {
    on_ring(|| async {
        let (address, backend) = half_a_backend();
        let port = PortConfig { idle_timeout: Some(SHORT), ..port_80(vec![address]) };
        let (begun, mut client, fate) = begin(80);
        let counters = Arc::new(InstanceCounters::default());
        let served = ServiceProxy::for_tests(vec![port]);
        let served = served.serve(begun, &counters, 7);
        let client = async {
            client.write_all(UPLOAD).await.expect("there is room");
            let mut half = [0; HALF.len()];
            client.read_exact(&mut half).await.expect("half of it comes");
            (client, half)
        };
        let (outcome, (_client, half)) = futures::join!(served, client);
        assert_eq!((outcome, half.as_slice()), (StreamOutcome::Idle, HALF));
        assert_eq!(fate.lock().aborted, Some(EndReason::Timeout));
        let joined = std::thread::spawn(|| backend.join());
        // The ring closes the connection in its next turns.
        while !joined.is_finished() {
            rustbalance_runtime::sleep(Duration::from_millis(1)).await;
        }
        joined.join().expect("no panic").expect("it is reset, too");
    });
}

#[test]
fn half_an_answer_to_a_client_that_has_ended_is_reset() {
    for io in engines() {
        let (listener, _served, mut client) = half_closing(io);
        client.write_all(UPLOAD).expect("it is open");
        client.shutdown(Shutdown::Write).expect("it is open");
        let mut backend = with_bytes(&listener, UPLOAD.len());
        assert_eq!(backend.read_to_end(&mut Vec::new()).expect("the upload ends in good order"), 0);
        backend.write_all(HALF).expect("it is open");
        assert_eq!(read_to_reset(client), HALF);
    }
}

#[test]
fn a_whole_answer_is_no_half_one_because_the_client_stays() {
    for io in engines() {
        let (listener, served, mut client) = half_closing(io);
        client.write_all(b"?").expect("it is open");
        let backend = with_bytes(&listener, 1);
        (&backend).write_all(HALF).expect("it is open");
        // The backend has sent everything, and still reads.
        backend.shutdown(Shutdown::Write).expect("it is open");
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).expect("it ends in good order");
        assert_eq!(answer, HALF);
        // The client sends nothing more, and does not end: its direction is the one that is cut.
        assert_eq!(read_to_reset(backend), b"");
        until("it is closed", || served.live() == 0);
        assert_eq!(leftover(&client), 0);
    }
}

#[test]
fn a_client_that_takes_an_answer_slowly_gets_all_of_it_although_its_backend_is_idle() {
    const PIECE: usize = 32 * 1024;
    const PIECES: usize = 16;
    // Longer than the client may be held up by others.
    let idle = 4 * SHORT;
    for io in engines() {
        let (listener, address) = listening();
        let backend = std::thread::spawn(move || {
            let mut connection = with_bytes(&listener, 1);
            connection.write_all(&vec![7; PIECE * PIECES]).expect("it is open");
            connection
        });
        let port = PortConfig { idle_timeout: Some(idle), ..port_80(vec![address]) };
        let served = Served::start(io, port, false, (1, 1));
        let mut client = served.connect();
        // The rest of the answer waits in the send buffer of the listener's side.
        SockRef::from(&client).set_recv_buffer_size(2 * PIECE).expect("it is open");
        client.write_all(b"?").expect("it is open");
        let mut piece = vec![0; PIECE];
        for number in 0..PIECES {
            // Twice as long as a stream without bytes lives, for all of them.
            std::thread::sleep(idle / 8);
            let read = client.read_exact(&mut piece);
            assert!(read.is_ok(), "piece {number}: {read:?}");
        }
        let connection = backend.join().expect("it has written all");
        // Now it is idle.
        assert_eq!(read_to_reset(client), b"");
        assert_eq!(read_to_reset(connection), b"");
    }
}

/// What a connection that has ended in good order still gives.
fn leftover(mut connection: &TcpStream) -> usize {
    connection.read_to_end(&mut Vec::new()).expect("it has ended in good order")
}
