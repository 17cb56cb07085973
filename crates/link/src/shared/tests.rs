//! A shared link over a real socket and TLS, whose other end plays the relay.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock, mpsc};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use futures::channel::oneshot;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _};
use rustbalance_circuit::cell::{self, CELL_BYTES, Cell, command};
use rustbalance_runtime::testing::on_ring;
use rustbalance_runtime::{CoreId, Driver, sleep, time, timeout};
use rustbalance_types::clock;
use rustls::{ServerConnection, StreamOwned, SupportedCipherSuite};

use super::{LinkPipe, LinkPort, SharedLink};
use crate::group::CoreGroup;
use crate::limits::{BATCH_CELLS_MAX, BUDGET_BYTES_MAX, DESTROY_HELD_MS};
pub(crate) use crate::multiplexer::ARTI_VERSIONS as VERSIONS;
use crate::multiplexer::C_TOR_VERSIONS;
use crate::stream::LinkStream;
use crate::tls::connect;
use crate::tls::tests::{SUITES, records, server};

/// The range of the padding timer.
const PADDING: (Duration, Duration) = (Duration::from_secs(100), Duration::from_secs(200));

pub(crate) type RelayStream = StreamOwned<ServerConnection, TcpStream>;

/// A link of the calling thread after its VERSIONS. `relay` runs on a thread of its own.
pub(crate) async fn link_to<T: Send + 'static>(
    suite: SupportedCipherSuite,
    relay: fn(RelayStream) -> T,
) -> (Arc<SharedLink>, LinkPipe, oneshot::Receiver<T>) {
    CoreGroup::new().enter(CoreId::data(0));
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = listener.local_addr().expect("the listener is bound");
    let mut stream = LinkStream::connect(address).await.expect("the listener takes it");
    let (socket, _) = listener.accept().expect("the link has connected");
    socket.set_nodelay(true).expect("it is a TCP socket");
    let mut theirs = StreamOwned::new(server(suite, true), socket);
    let (done, outcome) = oneshot::channel();
    thread::spawn(move || {
        theirs.read_exact(&mut [0; C_TOR_VERSIONS.len()]).expect("VERSIONS comes");
        theirs.write_all(&VERSIONS).expect("the link is open");
        done.send(relay(theirs)).is_ok()
    });
    let (session, _) = connect(&mut stream).await.expect("TLS agrees");
    let link = SharedLink::start(stream, session, b"certificate".to_vec());
    let mut pipe = LinkPipe::new(Arc::clone(&link), None);
    pipe.write_all(&VERSIONS).await.expect("the link is open");
    pipe.read_exact(&mut [0; VERSIONS.len()]).await.expect("VERSIONS comes");
    (link, pipe, outcome)
}

/// Sends every cell back until a NETINFO comes, in records that cut cells. Returns the IDs of the
/// DESTROYs, which the link drops when they come back.
pub(crate) fn echo(mut stream: RelayStream) -> Vec<u32> {
    let (mut unread, mut destroyed): (Vec<u8>, Vec<u32>) = Default::default();
    let mut room = vec![0; 10_000];
    while let Ok(length @ 1..) = stream.read(&mut room) {
        unread.extend(&room[..length]);
        for cell in unread.as_chunks::<CELL_BYTES>().0 {
            match cell[cell::COMMAND_AT] {
                command::DESTROY => destroyed.push(cell::circuit_id(cell)),
                command::NETINFO => {
                    stream.conn.send_close_notify();
                    stream.flush().expect("the link is open");
                    return destroyed;
                }
                _ => {}
            }
        }
        unread.drain(..unread.len() / CELL_BYTES * CELL_BYTES);
        let _ = stream.write_all(&room[..length]);
    }
    destroyed
}

pub(crate) async fn attach(link: &Arc<SharedLink>) -> LinkPort {
    let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    LinkPort::attach(link, PADDING, waker).expect("the link has room")
}

/// Wait for a condition of a port that the calling task has attached.
pub(crate) async fn until(mut holds: impl FnMut() -> bool) {
    poll_fn(|_| if holds() { Poll::Ready(()) } else { Poll::Pending }).await;
}

pub(crate) fn numbered(id: u32, number: u32) -> Cell {
    let mut cell = cell::empty(id, if number == 0 { command::CREATE2 } else { command::RELAY });
    cell[510..].copy_from_slice(&number.to_be_bytes());
    cell
}

/// Make a circuit, send so many numbered cells on it, and check that all come back in order.
pub(crate) async fn exchange(link: &Arc<SharedLink>, id: u32, count: u32) {
    let port = attach(link).await;
    let mut unsent = (0..count).map(|number| numbered(id, number));
    let mut expected = unsent.clone();
    until(|| {
        let mut check = |cell: &Cell| assert_eq!(Some(*cell), expected.next());
        assert!(port.receive(|run| run.as_chunks().0.iter().for_each(&mut check)));
        while unsent.len() > 0 && port.has_room() {
            port.send(unsent.by_ref().take(BATCH_CELLS_MAX).flatten().collect());
        }
        expected.len() == 0
    })
    .await;
}

#[test]
fn engines_here_and_on_other_threads_and_arti_each_get_their_own_cells_in_order() {
    let run = async |suite| {
        let (link, mut pipe, relay) = link_to(suite, echo).await;
        let others = [1, 2].map(|id| {
            let link = Arc::clone(&link);
            let (done, is_done) = oneshot::channel();
            thread::spawn(move || {
                futures::executor::block_on(exchange(&link, id, 20_000));
                done.send(())
            });
            is_done
        });
        let arti = async {
            for sent in (0..200).map(|number| numbered(9, number)) {
                let mut back = [0; CELL_BYTES];
                pipe.write_all(&sent).await.expect("the link is open");
                pipe.read_exact(&mut back).await.expect("the cell comes back");
                assert_eq!(back, sent);
            }
        };
        futures::join!(arti, exchange(&link, 3, 20_000));
        futures::future::try_join_all(others).await.expect("no engine has panicked");
        // A port's next turn comes after the messages of the ports that are gone.
        let last = attach(&link).await;
        last.send(Vec::new());
        until(|| last.has_room()).await;
        last.send(cell::empty(0, command::NETINFO).to_vec());
        assert_eq!(pipe.read(&mut [0]).await.expect("the relay closes in order"), 0);
        let mut destroyed = relay.await.expect("the relay has not panicked");
        destroyed.sort_unstable();
        assert_eq!(destroyed, [1, 2, 3], "an engine that is gone leaves no circuit");
    };
    on_ring(|| run(SUITES[0]));
    on_ring(|| run(SUITES[3]));
    Driver::new().expect("descriptors are left").block_on(run(SUITES[0]));
}

#[test]
fn an_engine_hears_that_arti_has_closed_the_link() {
    on_ring(|| async {
        let (link, pipe, _relay) = link_to(SUITES[0], echo).await;
        let port = attach(&link).await;
        drop(pipe);
        until(|| !port.receive(|run| panic!("{} bytes", run.len()))).await;
    });
}

#[test]
fn an_ending_process_closes_its_link_without_a_destroy() {
    on_ring(|| async {
        let (link, pipe, relay) = link_to(SUITES[0], echo).await;
        let port = attach(&link).await;
        port.send(numbered(1, 0).to_vec());
        crate::group::current_group().expect("the thread is a core").stop_sending();
        drop(port);
        while !link.messages.is_empty() {
            tokio::task::yield_now().await;
        }
        drop(pipe);
        assert_eq!(relay.await.expect("the relay has not panicked"), [0; 0]);
    });
}

#[test]
fn a_destroy_reaches_arti_late_and_holds_up_no_other_cell() {
    on_ring(|| async {
        let (_link, mut pipe, relay) = link_to(SUITES[0], |stream| stream).await;
        let mut relay = relay.await.expect("the relay has not panicked");
        let [destroy, other] = [cell::empty(1, command::DESTROY), numbered(2, 1)];
        let sent_at = time::cached_now();
        relay.write_all(&[destroy, other].concat()).expect("the link is open");
        let mut cells = [[0; CELL_BYTES]; 2];
        pipe.read_exact(cells.as_flattened_mut()).await.expect("both cells come");
        assert!(cells == [other, destroy]);
        assert!(clock::since(sent_at) >= Duration::from_millis(DESTROY_HELD_MS));
    });
}

#[test]
fn a_relay_that_reads_nothing_stops_the_engine_and_batches_keep_their_record_lengths() {
    on_ring(|| async {
        let (link, _pipe, relay) = link_to(SUITES[0], |stream| stream).await;
        let mut relay = relay.await.expect("the relay has not panicked");
        let port = attach(&link).await;
        let mut batches = 0;
        while timeout(Duration::from_millis(300), until(|| port.has_room())).await.is_ok() {
            port.send(numbered(1, 1).repeat(BATCH_CELLS_MAX));
            batches += 1;
            // Two in the ring, and up to two in each of the sockets.
            assert!(batches <= 6);
        }
        let mut wire = vec![0; 20_000];
        relay.sock.read_exact(&mut wire).expect("the link is open");
        let lengths: Vec<_> = records(&wire).iter().map(|place| place.len() - 22).collect();
        assert_eq!(lengths, [4048, 4048, 4048, 4048, 256, 3792]);
    });
}

#[test]
fn netinfo_shares_its_record_with_the_next_cell_or_leaves_alone_after_a_wait() {
    on_ring(|| async {
        for cells in [2, 1] {
            let (link, mut pipe, relay) = link_to(SUITES[0], |stream| stream).await;
            let mut relay = relay.await.expect("the relay has not panicked");
            let port = attach(&link).await;
            pipe.write_all(&cell::empty(0, command::NETINFO)).await.expect("the link is open");
            while link.pipe_changed.load(SeqCst) {
                tokio::task::yield_now().await;
            }
            port.send(numbered(1, 0).repeat(cells - 1));
            let header = rustbalance_runtime::blocking::spawn(move || {
                let mut header = [0; 5];
                relay.sock.read_exact(&mut header).map(|()| header)
            });
            let header = header.await.expect("there is a thread").expect("it does not panic");
            assert_eq!(records(&header.expect("the link is open"))[0].len(), cells * 514 + 22);
        }
    });
}

#[test]
fn an_engine_that_takes_nothing_stops_the_reading_and_loses_no_cell() {
    const CELLS: u32 = 10_000;
    on_ring(|| async {
        let flood = |mut stream: RelayStream| {
            stream.read_exact(&mut [0; CELL_BYTES]).expect("the CREATE2 comes");
            let cells: Vec<Cell> = (1..=CELLS).map(|number| numbered(1, number)).collect();
            stream.write_all(cells.as_flattened()).and_then(|()| stream.flush())
        };
        let (link, _pipe, _relay) = link_to(SUITES[0], flood).await;
        let port = attach(&link).await;
        port.send(numbered(1, 0).to_vec());
        let is_stopped = || {
            link.connection
                .lock()
                .as_ref()
                .is_some_and(|open| open.parties.engines.has_ports_to_wake())
        };
        until(is_stopped).await;
        let mut got = Vec::new();
        until(|| {
            let before = got.len();
            let is_open = port.receive(|run| got.extend_from_slice(run.as_chunks().0));
            assert!(got.len() - before < 1600, "the bound, one piece and one record");
            !is_open
        })
        .await;
        assert!(got.into_iter().eq((1..=CELLS).map(|number| numbered(1, number))));
    });
}

/// On a full link, an engine with many clients nearly always has urgent batches that wait.
#[test]
fn a_download_gets_the_last_credit_only_after_an_urgent_batch_or_in_its_turn() {
    on_ring(|| async {
        let (link, _pipe, _relay) = link_to(SUITES[0], echo).await;
        let attach_elsewhere = || {
            let attach = || futures::executor::block_on(attach(&link));
            thread::scope(|scope| scope.spawn(attach).join()).expect("the thread has not panicked")
        };
        let port = attach_elsewhere();
        // The link's task does not run before the next `await`, so no credit comes back.
        (1..=2).for_each(|id| port.send_urgent(numbered(id, 0).to_vec()));
        assert!(port.has_room());
        let port = attach_elsewhere();
        (3..=4).for_each(|id| port.send(numbered(id, 0).to_vec()));
        assert!(!port.has_room() && port.has_urgent_room(), "the last credit is kept");
        link.budget.note_queued(BUDGET_BYTES_MAX);
        assert!(!port.has_room(), "other engines have used the budget up");
        link.budget.note_dequeued(BUDGET_BYTES_MAX);
        for number in link.budget.take_turns() {
            link.with_connection(|open| open.parties.engines.give_turn(number));
        }
        assert!(port.has_room());
        port.send(numbered(3, 1).to_vec());
        assert!(!port.has_room() && !port.has_urgent_room());
    });
}

/// What the relay and the engines of a slow link share.
#[derive(Default)]
struct SlowLink {
    /// The cells that the relay has read.
    cells_read: AtomicUsize,
    /// Their number when the urgent cell left its engine.
    urgent_at: OnceLock<usize>,
}

impl SlowLink {
    /// The number of the urgent cell.
    const URGENT: u32 = u32::MAX;
    /// The link has found its rate when the relay has read so many cells.
    const SETTLED_CELLS: usize = 7_000;

    /// Reads eight cells for each tick, up to the urgent one. Returns the circuits that had cells
    /// once the link had settled.
    fn read(&self, stream: &mut RelayStream, ticks: &mpsc::Receiver<()>) -> BTreeSet<u32> {
        // A relay's own buffer is not ours to bound.
        let socket = socket2::SockRef::from(&stream.sock);
        socket.set_recv_buffer_size(64 * 1024).expect("it is a socket");
        let mut cell = [0; CELL_BYTES];
        let mut circuits = BTreeSet::new();
        while cell != numbered(1, Self::URGENT) {
            stream.read_exact(&mut cell).expect("the link is open");
            let count = self.cells_read.fetch_add(1, SeqCst);
            circuits.extend((count > Self::SETTLED_CELLS).then(|| cell::circuit_id(&cell)));
            if count.is_multiple_of(8) {
                ticks.recv().expect("the test goes on");
            }
        }
        circuits
    }

    /// Sends as much as the link takes, until it closes. Engine 1 also sends the urgent cell.
    async fn download(&self, link: Arc<SharedLink>, id: u32) {
        let port = attach(&link).await;
        port.send_urgent(numbered(id, 0).to_vec());
        until(|| {
            let cells_read = self.cells_read.load(SeqCst);
            let is_due = id == 1 && cells_read > Self::SETTLED_CELLS + 3_000;
            if is_due && port.has_urgent_room() && self.urgent_at.set(cells_read).is_ok() {
                port.send_urgent(numbered(1, Self::URGENT).to_vec());
            }
            while port.has_room() {
                port.send(numbered(id, 1).repeat(port.batch_cells_max()));
            }
            !port.receive(drop)
        })
        .await;
    }
}

/// Counts the bytes that the relay reads between an urgent cell's departure from its engine and its
/// arrival. Without a budget they are two batches for each engine, 2 MB.
#[test]
fn on_a_full_link_an_urgent_cell_passes_the_downloads_of_all_engines() {
    const ENGINES: u32 = 8;
    on_ring(|| async {
        let (link, _pipe, relay) = link_to(SUITES[0], |stream| stream).await;
        let mut relay = relay.await.expect("the relay has not panicked");
        let shared = Arc::new(SlowLink::default());
        for id in 1..=ENGINES {
            let (shared, link) = (Arc::clone(&shared), Arc::clone(&link));
            thread::spawn(move || futures::executor::block_on(shared.download(link, id)));
        }
        let (tick, ticks) = mpsc::sync_channel(1);
        let reader = Arc::clone(&shared);
        let reading = thread::spawn(move || reader.read(&mut relay, &ticks));
        while !reading.is_finished() {
            sleep(Duration::from_millis(1)).await;
            let _ = tick.try_send(());
        }
        let circuits = reading.join().expect("the relay has not panicked");
        let sent_at = shared.urgent_at.get().expect("the urgent cell has arrived");
        let cells_before = shared.cells_read.load(SeqCst) - sent_at;
        println!("{cells_before} cells were before the urgent one");
        assert!(cells_before * CELL_BYTES < 600_000, "{cells_before}");
        assert_eq!(circuits.len(), ENGINES as usize, "every engine has had its turns");
    });
}
