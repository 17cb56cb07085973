//! How the relay carries bytes, ends and resets.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stream::EndReason;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::support::{
    AnswerThenReset, Batching, PIPE_BYTES, begin, begin_open, expect_noise, listen, port_80, reset,
    send_noise, serve, soon,
};
use crate::activity::StreamWatch;
use crate::config::BackendAddress;
use crate::gate::StreamPermit;
use crate::idle::IdleTimeouts;
use crate::meter::Meter;
use crate::stream::{BackendRead, BackendWrite, run};
use crate::{ServiceProxy, StreamOutcome, limits};

impl BackendRead for tokio::io::ReadHalf<tokio::io::DuplexStream> {}
impl BackendRead for AnswerThenReset {}
impl BackendWrite for tokio::io::WriteHalf<tokio::io::DuplexStream> {}
impl BackendWrite for tokio::io::Sink {}

/// A meter without limits.
fn meter(counters: &Arc<InstanceCounters>) -> Meter {
    let watch = StreamWatch::new(&Arc::default());
    Meter { counters: Arc::clone(counters), permit: StreamPermit::unlimited(), watch }
}

/// So many milliseconds once one side has ended.
fn timeouts(milliseconds: u64) -> IdleTimeouts {
    IdleTimeouts { idle: None, half_close: Duration::from_millis(milliseconds) }
}

/// More than every buffer on the way together.
const BODY_BYTES: usize = 12 << 20;

#[tokio::test]
async fn both_directions_carry_12_mib_at_once_and_every_byte_arrives() {
    let (listener, address) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    let counters = Arc::new(InstanceCounters::default());
    let (begun, client, fate) = begin(80);
    let served = serve(&proxy, begun, &counters);
    let backend = async {
        let (mut read, mut write) = listener.accept().await.expect("it connects").0.into_split();
        tokio::join!(
            expect_noise(&mut read, 11, BODY_BYTES),
            send_noise(&mut write, 22, BODY_BYTES)
        );
        // The client has not ended the stream; the backend ends it.
        (read, write)
    };
    let client = async {
        let (mut read, mut write) = tokio::io::split(client);
        tokio::join!(
            expect_noise(&mut read, 22, BODY_BYTES),
            send_noise(&mut write, 11, BODY_BYTES)
        );
        (read, write)
    };
    let (backend_ends, (mut read, _write)) = soon(async { tokio::join!(backend, client) }).await;
    assert_eq!((counters.streams_open(), proxy.status()[0].open), (1, 1));
    drop(backend_ends);
    assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::Done);
    assert_eq!(soon(read.read(&mut [0])).await.expect("a clean end"), 0);
    assert_eq!(counters.bytes_in_total(), BODY_BYTES as u64);
    assert_eq!(counters.bytes_out_total(), BODY_BYTES as u64);
    assert_eq!((counters.streams_open(), proxy.status()[0].open), (0, 0));
    assert_eq!(fate.lock().aborted, None);
}

/// Write until nothing moves any more; how much went in. Every task here shares this thread, so
/// once it has let the others run this often without any progress, there is none to come.
async fn write_until_stuck(socket: &tokio::net::UnixStream, counters: &InstanceCounters) -> u64 {
    let (mut written, mut quiet, mut seen) = (0, 0, 0);
    while quiet < 10_000 {
        quiet += 1;
        if let Ok(now) = socket.try_write(&[7; 4096]) {
            written += now as u64;
            quiet = 0;
        }
        if counters.bytes_out_total() != seen {
            seen = counters.bytes_out_total();
            quiet = 0;
        }
        tokio::task::yield_now().await;
    }
    written
}

#[tokio::test]
async fn a_client_that_does_not_read_stops_the_backend_and_costs_one_buffer() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("app.sock");
    let listener = tokio::net::UnixListener::bind(&path).expect("a new socket");
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![BackendAddress::Unix(path)])]);
    let counters = Arc::new(InstanceCounters::default());
    let (begun, mut client, _fate) = begin(80);
    let served = serve(&proxy, begun, &counters);
    let (backend, _) = soon(listener.accept()).await.expect("it connects");
    soon(backend.writable()).await.expect("it is open");
    let written = write_until_stuck(&backend, &counters).await;
    // What the client's pipe holds, and not a byte more, was taken from the backend's bytes.
    assert_eq!(counters.bytes_out_total(), PIPE_BYTES as u64);
    // The rest stands in one buffer of ours and in the kernel's for this socket.
    let kernel_bytes_max = 1 << 20;
    let ours_max = (PIPE_BYTES + limits::RELAY_BUFFER_BYTES) as u64;
    assert!(written > ours_max && written < ours_max + kernel_bytes_max, "{written} bytes");
    // It goes on when the client reads.
    drop(backend);
    let mut body = Vec::new();
    soon(client.read_to_end(&mut body)).await.expect("a clean end");
    assert_eq!(body.len() as u64, written);
    assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::Done);
}

#[tokio::test]
async fn a_backend_hears_that_the_client_has_ended_and_its_answer_is_still_delivered() {
    let (listener, address) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    let counters = Arc::new(InstanceCounters::default());
    let (begun, mut client, _fate) = begin(80);
    let served = serve(&proxy, begun, &counters);
    client.write_all(b"question").await.expect("there is room");
    client.shutdown().await.expect("it is open");
    let (mut backend, _) = soon(listener.accept()).await.expect("it connects");
    let mut question = String::new();
    soon(backend.read_to_string(&mut question)).await.expect("a clean end");
    assert_eq!(question, "question");
    let answer = async {
        send_noise(&mut backend, 3, 300_000).await;
        drop(backend);
    };
    soon(async { tokio::join!(answer, expect_noise(&mut client, 3, 300_000)) }).await;
    assert_eq!(soon(client.read(&mut [0])).await.expect("a clean end"), 0);
    assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::Done);
}

#[tokio::test]
async fn after_a_tor_client_has_ended_a_short_answer_is_read_and_dropped() {
    let (listener, address) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    let counters = Arc::new(InstanceCounters::default());
    let (begun, mut client, fate) = begin(80);
    let served = serve(&proxy, begun.with_tor_end(), &counters);
    client.write_all(&[7; limits::SHORT_UPLOAD_BYTES_MAX + 1]).await.expect("there is room");
    client.shutdown().await.expect("it is open");
    let (mut backend, _) = soon(listener.accept()).await.expect("it connects");
    soon(backend.read_to_end(&mut Vec::new())).await.expect("a clean end");
    let length = limits::DISCARDED_BYTES_MAX - 1;
    soon(send_noise(&mut backend, 4, length)).await;
    drop(backend);
    assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::Done);
    assert_eq!((counters.bytes_out_total(), fate.lock().discarded_bytes), (0, length));
    assert_eq!(fate.lock().aborted, None);
}

/// Proves that an upload arrives whole where the client's END came before all of it was read, and
/// the backend has said something meanwhile.
#[tokio::test]
async fn an_upload_arrives_whole_though_the_backend_answers_a_client_that_has_ended() {
    for backend_ends in [false, true] {
        let (listener, address) = listen().await;
        let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
        let counters = Arc::new(InstanceCounters::default());
        let (begun, mut client, fate) = begin(80);
        fate.lock().takes_nothing = true;
        let served = serve(&proxy, begun, &counters);
        let upload = async {
            send_noise(&mut client, 6, BODY_BYTES).await;
            client.shutdown().await.expect("it is open");
        };
        let backend = async {
            let (backend, _) = listener.accept().await.expect("it connects");
            let (mut read, mut write) = backend.into_split();
            write.write_all(b"220 ready").await.expect("it is open");
            if backend_ends {
                write.shutdown().await.expect("it is open");
            }
            expect_noise(&mut read, 6, BODY_BYTES).await;
            assert_eq!(read.read(&mut [0]).await.expect("a clean end"), 0);
        };
        soon(async { tokio::join!(upload, backend) }).await;
        assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::Done);
        assert_eq!(fate.lock().aborted, None);
    }
}

/// Proves that a backend which takes no more of such an upload does not keep the stream for good,
/// and that half an upload does not look like a whole one.
#[tokio::test]
async fn a_backend_that_does_not_take_the_rest_of_an_upload_is_left() {
    let (begun, mut client, fate) = begin(80);
    fate.lock().takes_nothing = true;
    let (backend_near, mut backend) = tokio::io::duplex(64);
    let counters = Arc::new(InstanceCounters::default());
    let halves = tokio::io::split(backend_near);
    let relay = run(begun.open(), halves, None, meter(&counters), timeouts(50));
    let other = async {
        client.write_all(&[7; 1000]).await.expect("there is room");
        backend.write_all(b"220 ready").await.expect("there is room");
    };
    let (outcome, ()) = soon(async { tokio::join!(relay, other) }).await;
    assert_eq!(outcome, StreamOutcome::Idle, "its connection is reset");
}

#[tokio::test]
async fn a_backend_that_does_not_close_after_the_client_is_left() {
    let (begun, mut client, fate) = begin(80);
    let (backend_near, mut backend) = tokio::io::duplex(64);
    let counters = Arc::new(InstanceCounters::default());
    let (read, write) = tokio::io::split(backend_near);
    let relay = run(begun.open(), (read, write), None, meter(&counters), timeouts(50));
    let other = async {
        client.shutdown().await.expect("it is open");
        // The backend is told of the end, and does nothing.
        backend.read(&mut [0]).await.expect("a clean end")
    };
    let (outcome, read) = soon(async { tokio::join!(relay, other) }).await;
    assert_eq!((outcome, read), (StreamOutcome::Left, 0));
    // It may have been half an answer.
    assert_eq!(fate.lock().aborted, Some(EndReason::Timeout));
}

#[tokio::test]
async fn a_backend_that_breaks_off_in_mid_stream_aborts_the_stream_after_what_it_had_sent() {
    let (listener, address) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    let counters = Arc::new(InstanceCounters::default());
    let (begun, mut client, fate) = begin(80);
    let served = serve(&proxy, begun, &counters);
    let (mut backend, _) = soon(listener.accept()).await.expect("it connects");
    backend.write_all(b"half of it").await.expect("there is room");
    let mut half = [0; 10];
    soon(client.read_exact(&mut half)).await.expect("half of it");
    reset(backend);
    assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::BackendDied);
    assert_eq!(&half, b"half of it");
    assert_eq!(fate.lock().aborted, Some(EndReason::ConnReset));
    assert_eq!((counters.streams_open(), proxy.status()[0].open), (0, 0));
}

/// Serve a client whose upload never ends with a backend that does not read it, sends an answer of
/// `length` bytes and ends as `end` does. The client has to get all of it.
async fn answer_early(
    length: usize,
    end: impl AsyncFnOnce(tokio::net::TcpStream),
) -> StreamOutcome {
    let (listener, address) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    let counters = Arc::new(InstanceCounters::default());
    let (begun, client, _fate) = begin(80);
    let served = serve(&proxy, begun, &counters);
    let (mut read, mut write) = tokio::io::split(client);
    let upload = tokio::spawn(async move { while write.write_all(&[7; 8192]).await.is_ok() {} });
    let backend = async {
        let (mut backend, _) = listener.accept().await.expect("it connects");
        backend.readable().await.expect("the upload comes");
        send_noise(&mut backend, 6, length).await;
        end(backend).await;
    };
    let client = async {
        expect_noise(&mut read, 6, length).await;
        // Whether it ends in good order or breaks off, it ends.
        let _ = read.read_to_end(&mut Vec::new()).await;
    };
    soon(async { tokio::join!(backend, client) }).await;
    let outcome = soon(served).await.expect("no panic");
    drop(read);
    soon(upload).await.expect("the upload is refused, and ends");
    assert_eq!((counters.streams_open(), proxy.status()[0].open), (0, 0));
    outcome
}

#[tokio::test]
async fn a_backend_that_answers_early_and_reads_no_more_delivers_its_whole_answer() {
    // It says that it is done, and does not read the rest of the upload until it is left.
    let polite = async |mut backend: tokio::net::TcpStream| {
        backend.shutdown().await.expect("it is open");
        let left = async { while backend.read(&mut [0; 8192]).await.is_ok_and(|read| read > 0) {} };
        left.await;
    };
    assert_eq!(Box::pin(answer_early(300_000, polite)).await, StreamOutcome::Done);
    // It closes with the upload unread, which resets the connection (RFC 1122, 4.2.2.13).
    let rude = async |backend: tokio::net::TcpStream| drop(backend);
    let outcome = answer_early(1000, rude).await;
    assert!(matches!(outcome, StreamOutcome::Done | StreamOutcome::BackendDied), "{outcome:?}");
}

#[tokio::test]
async fn bytes_are_flushed_before_a_break_is_told() {
    let (client_near, mut client) = begin_open();
    let backend_read = AnswerThenReset(b"an early answer");
    let counters = Arc::new(InstanceCounters::default());
    let near = Batching::new(client_near);
    let relay =
        run(near, (backend_read, tokio::io::sink()), None, meter(&counters), timeouts(60_000));
    assert_eq!(soon(relay).await, StreamOutcome::BackendDied);
    let mut answer = Vec::new();
    soon(client.read_to_end(&mut answer)).await.expect("what was flushed");
    assert_eq!(answer, b"an early answer");
}

#[tokio::test]
async fn the_writer_is_flushed_when_the_backend_pauses_and_not_after_each_read() {
    let (client_near, mut client) = begin_open();
    let near = Batching::new(client_near);
    let flushes = near.flushes();
    let (backend_near, mut backend) = tokio::io::duplex(1 << 20);
    // Eight reads of a full buffer, and a little more, are there at once.
    let length = limits::RELAY_BUFFER_BYTES * 8 + 5;
    send_noise(&mut backend, 5, length).await;
    let (read, write) = tokio::io::split(backend_near);
    let counters = Arc::new(InstanceCounters::default());
    let mut relay =
        std::pin::pin!(run(near, (read, write), None, meter(&counters), timeouts(60_000)));
    tokio::select! {
        _ = &mut relay => panic!("the backend has not closed"),
        () = soon(expect_noise(&mut client, 5, length)) => {}
    }
    assert_eq!(flushes.load(std::sync::atomic::Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_client_that_breaks_off_resets_the_backend() {
    let (listener, address) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    let counters = Arc::new(InstanceCounters::default());
    let (begun, client, fate) = begin(80);
    let served = serve(&proxy, begun, &counters);
    let (mut backend, _) = soon(listener.accept()).await.expect("it connects");
    fate.lock().broken = true;
    drop(client);
    assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::ClientGone);
    let error = soon(backend.read(&mut [0])).await.expect_err("a reset");
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}
