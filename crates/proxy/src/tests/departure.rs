//! Clients that leave: little more of the answer is read, and the request still arrives.

use std::io::{Read as _, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_runtime::testing::{engines, on_ring};
use rustbalance_runtime::{Io, limits as ring_limits, sleep};
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::sync::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::listener::{Served, until};
use super::support::{Begun, Fate, begin, port_80, send_noise, serve, soon};
use crate::config::{BackendAddress, CircuitLimits, OverLimit, PortConfig, Rate};
use crate::handler::Handlers;
use crate::{ServiceProxy, StreamOutcome, limits};

/// An answer that is longer than all buffers on the way together.
const ANSWER_BYTES: usize = 96 << 20;
/// A request that fits into our socket, but not into that of a [`narrow_backend`].
static REQUEST: [u8; 32 * 1024] = [5; 32 * 1024];
/// The allowance, the read that exceeds it, a held buffer, and the read-ahead of any kernel.
const READ_BYTES_MAX: usize = limits::DISCARDED_BYTES_MAX
    + 2 * limits::RELAY_BUFFER_BYTES
    + ring_limits::SOCKET_RECEIVED_BYTES_MAX
    + ring_limits::RING_SHORT_BUFFERS as usize * ring_limits::RING_SHORT_BUFFER_BYTES;

/// Writes a long answer, and returns whether all of it was taken.
fn answer(mut connection: impl Write) -> bool {
    (0..ANSWER_BYTES / 4096).all(|_| connection.write_all(&[7; 4096]).is_ok())
}

/// A backend whose connections have a receive buffer of a few kilobytes.
fn narrow_backend() -> (TcpListener, BackendAddress) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback is up");
    SockRef::from(&listener).set_recv_buffer_size(4096).expect("it is open");
    let address = listener.local_addr().expect("it is bound");
    (listener, BackendAddress::Tcp(address))
}

fn accept(listener: &TcpListener) -> TcpStream {
    listener.accept().expect("the stream comes").0
}

/// A stream whose client has sent END behind the bytes that the test writes.
fn ended_stream() -> (Begun, DuplexStream, Arc<Mutex<Fate>>) {
    let (begun, client, fate) = begin(80);
    fate.lock().takes_nothing = true;
    (begun, client, fate)
}

async fn serve_on_ring(port: PortConfig, begun: Begun) -> StreamOutcome {
    ServiceProxy::for_tests(vec![port]).serve(begun, &Arc::default(), 7).await
}

/// Waits for a thread, while the ring goes on.
async fn join<T>(thread: JoinHandle<T>) -> T {
    while !thread.is_finished() {
        sleep(Duration::from_millis(1)).await;
    }
    thread.join().expect("the backend does not panic")
}

#[test]
fn little_of_a_long_answer_is_read_after_an_end_and_it_is_counted() {
    on_ring(|| async {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("app.sock");
        let unix = UnixListener::bind(&path).expect("a new socket");
        let (tcp, tcp_address) = narrow_backend();
        let over_tcp = std::thread::spawn(move || answer(accept(&tcp)));
        let over_unix = std::thread::spawn(move || answer(unix.accept().expect("it comes").0));
        for (address, backend) in [(tcp_address, over_tcp), (BackendAddress::Unix(path), over_unix)]
        {
            let (begun, _, fate) = ended_stream();
            let outcome = serve_on_ring(port_80(vec![address]), begun).await;
            assert!(!join(backend).await, "the whole answer was read");
            assert_eq!(outcome, StreamOutcome::ClientGone);
            let counted = fate.lock().discarded_bytes;
            assert!((limits::DISCARDED_BYTES_MAX..=READ_BYTES_MAX).contains(&counted), "{counted}");
        }
    });
}

#[tokio::test]
async fn every_byte_that_is_taken_from_a_handler_after_an_end_is_counted() {
    let mut handlers = Handlers::default();
    let mut inbox = handlers.add("shop", 1);
    let port = port_80(vec![BackendAddress::Handler("shop".to_owned())]);
    let proxy = ServiceProxy::new(vec![port], handlers.into());
    let (begun, _, fate) = ended_stream();
    let served = serve(&proxy, begun, &Arc::default());
    let mut stream = soon(inbox.next()).await.expect("the proxy lives");
    let mut written = 0;
    while let Ok(length) = soon(stream.write(&[7; 4096])).await {
        written += length;
        assert!(written <= READ_BYTES_MAX, "{written}");
    }
    assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::ClientGone);
    assert!(written <= fate.lock().discarded_bytes + limits::HANDLER_PIPE_BYTES, "{written}");
}

#[test]
fn dropped_bytes_count_against_the_circuits_rate() {
    on_ring(|| async {
        let (listener, address) = narrow_backend();
        let backend = std::thread::spawn(move || answer(accept(&listener)));
        let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
        let bytes = Some(Rate { per_second: 1, burst: limits::DISCARDED_BYTES_MAX as u64 / 2 });
        let over = OverLimit::Close;
        proxy.set_circuit_limits(CircuitLimits { bytes, over, ..CircuitLimits::default() });
        let (begun, _, _) = ended_stream();
        let outcome = Arc::clone(&proxy).serve(begun, &Arc::default(), 7).await;
        assert_eq!((outcome, proxy.circuits().ended_bytes_total), (StreamOutcome::OverLimit, 1));
        assert!(!join(backend).await);
    });
}

#[test]
fn an_upload_that_the_backend_does_not_read_keeps_no_answer_flowing() {
    on_ring(|| async {
        let (listener, address) = narrow_backend();
        let backend = std::thread::spawn(move || answer(accept(&listener)));
        let half_close_timeout = Duration::from_millis(200);
        let port = PortConfig { half_close_timeout, ..port_80(vec![address]) };
        let (begun, mut client, fate) = ended_stream();
        let upload = async { client.write_all(&vec![5; 5 << 20]).await };
        let (outcome, uploaded) = futures::join!(serve_on_ring(port, begun), upload);
        assert!(uploaded.is_err() && !join(backend).await);
        assert_eq!(outcome, StreamOutcome::Idle);
        let counted = fate.lock().discarded_bytes;
        assert!(counted <= READ_BYTES_MAX + (1 << 19), "{counted}");
    });
}

/// The backend reads only once the relay has let go of the client, and its answer lies unread in
/// our socket. A close at that moment would destroy most of the request.
#[test]
fn a_whole_request_arrives_although_the_answer_is_no_longer_read() {
    on_ring(|| async {
        for ends_with_error in [false, true] {
            let (listener, address) = narrow_backend();
            let (begun, mut client, fate) = ended_stream();
            fate.lock().ends_with_error = ends_with_error;
            let served = serve_on_ring(port_80(vec![address]), begun).shared();
            let backend = async {
                let mut connection = join(std::thread::spawn(move || accept(&listener))).await;
                let copy = connection.try_clone().expect("a descriptor is left");
                let writer = std::thread::spawn(move || answer(copy));
                client.write_all(&REQUEST).await.expect("the relay reads");
                client.shutdown().await.expect("it is open");
                assert_eq!(client.read(&mut [0]).await.expect("the relay lets go"), 0);
                assert_eq!(served.peek(), None, "the connection is closed too early");
                let mut request = vec![0; REQUEST.len()];
                let read = move || connection.read_exact(&mut request).map(|()| request == REQUEST);
                assert!(join(std::thread::spawn(read)).await.expect("all of it arrives"));
                assert!(!join(writer).await);
            };
            assert_eq!(futures::join!(served.clone(), backend).0, StreamOutcome::ClientGone);
        }
    });
}

#[test]
fn a_request_that_the_backend_never_takes_ends_with_a_reset() {
    on_ring(|| async {
        let (listener, address) = narrow_backend();
        let half_close_timeout = Duration::from_millis(50);
        let port = PortConfig { half_close_timeout, ..port_80(vec![address]) };
        let (begun, mut client, _) = ended_stream();
        let upload = async move { client.write_all(&REQUEST).await.expect("the relay reads") };
        futures::join!(serve_on_ring(port, begun), upload);
        join(std::thread::spawn(move || {
            let connection = accept(&listener);
            until("it is reset", || connection.take_error().expect("it is open").is_some());
        }))
        .await;
    });
}

#[tokio::test]
async fn a_backend_that_answers_while_it_reads_gets_the_whole_request() {
    const LENGTH: usize = 16 * limits::DISCARDED_BYTES_MAX;
    let mut handlers = Handlers::default();
    let mut inbox = handlers.add("echo", 1);
    let port = port_80(vec![BackendAddress::Handler("echo".to_owned())]);
    let proxy = ServiceProxy::new(vec![port], handlers.into());
    let (begun, mut client, _fate) = ended_stream();
    let served = serve(&proxy, begun, &Arc::new(InstanceCounters::default()));
    let (mut read, mut write) = tokio::io::split(soon(inbox.next()).await.expect("it comes"));
    let upload = async move { send_noise(&mut client, 9, LENGTH).await };
    let echo = tokio::io::copy(&mut read, &mut write);
    let (echoed, ()) = soon(async { tokio::join!(echo, upload) }).await;
    assert_eq!(echoed.ok(), Some(LENGTH as u64));
    drop((read, write));
    assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::Done);
}

/// Starts a listener in front of `backend`, which closes the connection that probes the listener.
fn listener_before(io: Io, address: BackendAddress, backend: &TcpListener) -> Served {
    std::thread::scope(|scope| {
        scope.spawn(|| drop(accept(backend)));
        Served::start(io, port_80(vec![address]), false, (1, 1))
    })
}

/// A listener's client that has sent [`REQUEST`], and the backend's end, which has read nothing.
fn asked(served: &Served, listener: &TcpListener) -> (TcpStream, TcpStream) {
    let mut client = served.connect();
    client.write_all(&REQUEST).expect("it is open");
    until("the request is read", || served.status().bytes_in_total == REQUEST.len() as u64);
    (client, accept(listener))
}

#[test]
fn the_request_of_a_listeners_client_that_has_closed_arrives_and_the_answer_stops() {
    for io in engines() {
        let (listener, address) = narrow_backend();
        let served = listener_before(io, address, &listener);
        let (client, mut backend) = asked(&served, &listener);
        drop(client);
        let copy = backend.try_clone().expect("a descriptor is left");
        let writer = std::thread::spawn(move || answer(copy));
        // The client's kernel answers the first bytes with a reset, and the next ones find it.
        until("the answer begins", || served.status().bytes_out_total > 4096);
        let mut request = vec![0; REQUEST.len()];
        backend.read_exact(&mut request).expect("all of it arrives");
        assert!(request == REQUEST && !writer.join().expect("no panic"));
        until("it is closed", || served.live() == 0);
    }
}

#[test]
fn a_listeners_client_that_half_closes_gets_a_long_answer() {
    for io in engines() {
        let (listener, address) = narrow_backend();
        let served = listener_before(io, address, &listener);
        let (mut client, mut backend) = asked(&served, &listener);
        client.shutdown(Shutdown::Write).expect("it is open");
        assert_eq!(backend.read_to_end(&mut Vec::new()).ok(), Some(REQUEST.len()));
        let writer = std::thread::spawn(move || answer(backend));
        let received = std::io::copy(&mut client, &mut std::io::sink());
        assert_eq!(received.ok(), Some(ANSWER_BYTES as u64));
        assert!(writer.join().expect("no panic"));
    }
}

#[test]
fn a_stream_whose_task_is_dropped_resets_its_backend() {
    on_ring(|| async {
        let (listener, address) = narrow_backend();
        let (has_begun, begun_reading) = tokio::sync::oneshot::channel();
        let backend = std::thread::spawn(move || {
            let mut connection = accept(&listener);
            connection.read_exact(&mut [0]).expect("the request begins");
            has_begun.send(()).expect("the test waits");
            connection.read_to_end(&mut Vec::new()).map_err(|error| error.kind())
        });
        let (begun, mut client, _) = begin(80);
        client.write_all(b"a part").await.expect("the pipe has room");
        tokio::select! {
            outcome = serve_on_ring(port_80(vec![address]), begun) => panic!("{outcome:?}"),
            _ = begun_reading => {}
        }
        assert_eq!(join(backend).await, Err(std::io::ErrorKind::ConnectionReset));
    });
}
