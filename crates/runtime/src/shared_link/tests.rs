//! A shared link over a real socket, whose other end plays the relay.

use std::future::poll_fn;
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use futures::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use rustbalance_circuit::cell::{self, Cell, command};

use super::{LinkPipe, LinkPort, SharedLink};
use crate::ring;
use crate::testing::on_ring;

/// VERSIONS with 4 and 5.
const VERSIONS: [u8; 9] = [0, 0, 7, 0, 4, 0, 4, 0, 5];
/// The range of the padding timer.
const PADDING: (Duration, Duration) = (Duration::from_secs(100), Duration::from_secs(200));

/// A socket of the ring in place of TLS.
struct Plain(ring::Socket);

impl AsyncRead for Plain {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_receive(cx, room)
    }
}

impl AsyncWrite for Plain {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_send(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_shutdown(cx)
    }
}

/// A link after its VERSIONS, whose relay sends every cell back until it gets a NETINFO. The
/// relay's thread returns the IDs of the DESTROYs that it has got.
async fn echoing() -> (Arc<SharedLink>, LinkPipe, thread::JoinHandle<Vec<u32>>) {
    let (ours, mut theirs) = UnixStream::pair().expect("descriptors are left");
    let relay = thread::spawn(move || {
        theirs.read_exact(&mut [0; VERSIONS.len()]).expect("VERSIONS comes");
        theirs.write_all(&VERSIONS).expect("the link is open");
        let (mut cell, mut destroyed) = (cell::empty(0, 0), Vec::new());
        while theirs.read_exact(&mut cell).is_ok() && cell[cell::COMMAND_AT] != command::NETINFO {
            match cell[cell::COMMAND_AT] {
                command::DESTROY => destroyed.push(cell::circuit_id(&cell)),
                _ => theirs.write_all(&cell).expect("the link is open"),
            }
        }
        destroyed
    });
    ours.set_nonblocking(true).expect("it is a socket");
    let socket = ring::Socket::adopt(ours.into()).expect("there is a ring");
    let (link, mut pipe, task) = SharedLink::new(Plain(socket), crate::CoreId::data(0));
    crate::spawn(task);
    pipe.write_all(&VERSIONS).await.expect("the link is open");
    pipe.read_exact(&mut [0; VERSIONS.len()]).await.expect("VERSIONS comes");
    (link, pipe, relay)
}

/// Make a circuit, send so many numbered cells on it, and check that all come back in order.
async fn exchange(port: &LinkPort, id: u32, count: u32) {
    let numbered = |number: u32| -> Cell {
        let mut cell = cell::empty(id, if number == 0 { command::CREATE2 } else { command::RELAY });
        cell[510..].copy_from_slice(&number.to_be_bytes());
        cell
    };
    let (mut unsent, mut expected) = (0..count, 0..count);
    poll_fn(|cx| {
        let mut check = |cell: &Cell| assert_eq!(Some(*cell), expected.next().map(numbered));
        assert!(port.receive(cx.waker(), |cells| cells.iter().for_each(&mut check)));
        while !unsent.is_empty()
            && let Some(mut cells) = port.batch()
        {
            cells.extend(unsent.by_ref().take(63).map(numbered));
            port.send(cells);
        }
        if expected.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[test]
fn engines_on_other_threads_and_arti_each_get_their_own_cells_in_order() {
    on_ring(|| async {
        let (link, mut pipe, relay) = echoing().await;
        let engines = [1, 2, 3].map(|id| {
            let port = LinkPort::attach(&link, PADDING).expect("the link has room");
            let (done, is_done) = futures::channel::oneshot::channel();
            thread::spawn(move || {
                futures::executor::block_on(exchange(&port, id, 20_000));
                drop(port);
                done.send(())
            });
            is_done
        });
        for command in [command::CREATE2].into_iter().chain([command::RELAY; 200]) {
            let (sent, mut back) = (cell::empty(9, command), cell::empty(0, 0));
            pipe.write_all(&sent).await.expect("the link is open");
            pipe.read_exact(&mut back).await.expect("the cell comes back");
            assert_eq!(back, sent);
        }
        futures::future::try_join_all(engines).await.expect("no engine has panicked");
        // After the ports' last messages, in the same queue.
        let last = LinkPort::attach(&link, PADDING).expect("the link has room");
        let mut cells = last.batch().expect("a new port has batches");
        cells.push(cell::empty(0, command::NETINFO));
        last.send(cells);
        assert_eq!(pipe.read(&mut [0]).await.expect("the relay closes in order"), 0);
        let mut destroyed = relay.join().expect("the relay has not panicked");
        destroyed.sort_unstable();
        assert_eq!(destroyed, [1, 2, 3], "an engine that is gone leaves no circuit");
    });
}

#[test]
fn an_engine_hears_that_arti_has_closed_the_link() {
    on_ring(|| async {
        let (link, pipe, _relay) = echoing().await;
        let port = LinkPort::attach(&link, PADDING).expect("the link has room");
        exchange(&port, 1, 10).await;
        drop(pipe);
        poll_fn(|cx| match port.receive(cx.waker(), |cells| panic!("{} cells", cells.len())) {
            true => Poll::Pending,
            false => Poll::Ready(()),
        })
        .await;
    });
}
