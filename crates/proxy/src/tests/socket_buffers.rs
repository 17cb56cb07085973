//! The kernel holds few bytes for a peer that does not read.

use std::future::poll_fn;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::time::Duration;

use rustbalance_runtime::kernel_socket::KernelSocket;
use rustbalance_runtime::limits::SOCKET_RECEIVED_BYTES_MAX;
use rustbalance_runtime::testing::{engines, on_ring};
use rustbalance_runtime::unsent::unsent_bytes;
use rustbalance_runtime::{net, sleep, timeout};
use socket2::{SockAddr, SockRef};

use super::listener::{PATIENCE, Served, backend};
use super::support::port_80;

/// The bound holds until a segment begins, so this much can exceed it.
const SEGMENT_BYTES: usize = 64 * 1024;

fn deaf_backend() -> (TcpListener, SockAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback is up");
    let address = listener.local_addr().expect("it is bound");
    (listener, address.into())
}

/// Writes until the kernel takes no more, and returns the bytes that it has not sent.
fn unsent_when_full(connection: net::Stream) -> usize {
    let (_read, write) = connection.into_split();
    let socket = write.socket().expect("it is a socket");
    while SockRef::from(&socket).send_with_flags(&[7; 4096], libc::MSG_DONTWAIT).is_ok() {}
    unsent_bytes(socket)
}

#[test]
fn the_socket_of_a_backend_that_does_not_read_holds_little() {
    on_ring(|| async {
        let (_listener, address) = deaf_backend();
        let unsent = unsent_when_full(net::connect(&address).await.expect("it listens"));
        assert!(unsent <= 128 * 1024 + SEGMENT_BYTES, "{unsent}");
        let spliced = KernelSocket::connect(address).await.expect("it listens");
        let unsent = unsent_when_full(net::Stream::Kernel(spliced));
        assert!(unsent <= 512 * 1024 + SEGMENT_BYTES, "{unsent}");
    });
}

#[test]
fn a_listener_reads_little_ahead_of_a_slow_client() {
    const PIECES: usize = 16 * 1024;
    // The client's receive buffer, bytes in flight, unsent bytes, and a pipe.
    const AHEAD_BYTES_MAX: u64 = 1536 * 1024;
    for io in engines() {
        let flood = backend(|mut connection| {
            connection.read_exact(&mut [0])?;
            connection.write_all(&vec![7; PIECES * 1024])
        });
        let served = Served::start(io, port_80(vec![flood]), false, (1, 1));
        let mut client = served.connect();
        SockRef::from(&client).set_recv_buffer_size(2 * SEGMENT_BYTES).expect("it is open");
        client.write_all(b"?").expect("it is open");
        for piece in 0..PIECES as u64 {
            let ahead = served.status().bytes_out_total.saturating_sub(piece * 1024);
            assert!(ahead <= AHEAD_BYTES_MAX, "{ahead}");
            client.read_exact(&mut [0; 1024]).expect("the answer goes on");
        }
    }
}

/// The whole answer is ready before the first receive, as with a file from a web server.
#[test]
fn a_download_that_waits_takes_little_from_its_backend() {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("/proc is mounted");
    let version: Vec<u32> = release.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    if version < vec![6, 17] {
        return rustbalance_types::testing::skipped("this Linux cannot limit a multishot receive");
    }
    on_ring(|| async {
        let (listener, address) = deaf_backend();
        let Ok(net::Stream::Ring(socket)) = net::connect(&address).await else {
            panic!("this is a ring, and the backend listens");
        };
        let (mut connection, _) = listener.accept().expect("it has connected");
        connection.set_nonblocking(true).expect("it is open");
        while connection.write(&[7; 4096]).is_ok() {}
        poll_fn(|cx| socket.poll_receive(cx, &mut [0])).await.expect("the answer begins");
        let unread = socket.unread_bytes();
        assert!(unread <= SOCKET_RECEIVED_BYTES_MAX / 2 * 3, "{unread}");
    });
}

#[test]
fn a_dropped_socket_that_cannot_send_its_bytes_is_reset_and_so_frees_the_kernels() {
    const LENGTH: usize = 8 << 20;
    on_ring(|| async {
        let (listener, address) = deaf_backend();
        let Ok(net::Stream::Ring(socket)) = net::connect(&address).await else {
            panic!("this is a ring, and the backend listens");
        };
        socket.send_parts(vec![7; LENGTH], std::slice::from_ref(&(0..LENGTH)));
        drop(socket);
        let (connection, _) = listener.accept().expect("it has connected");
        let reset = async {
            while connection.take_error().expect("it is open").is_none() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(PATIENCE, reset).await.expect("it is reset");
    });
}
