//! A long way to a machine on loopback, for tests: each byte comes late, and a new connection costs
//! the round trip of TCP's handshake.

use std::net::SocketAddr;
use std::time::Duration;

use rustbalance_types::clock;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// Returns an address that leads to `to`, with this round trip.
pub(crate) async fn far(to: SocketAddr, round_trip: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a port");
    let address = listener.local_addr().expect("it is bound");
    drop(tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            drop(tokio::spawn(connect(near, to, round_trip)));
        }
    }));
    address
}

async fn connect(near: TcpStream, to: SocketAddr, round_trip: Duration) -> std::io::Result<()> {
    tokio::time::sleep(round_trip).await;
    let far = TcpStream::connect(to).await?;
    near.set_nodelay(true).and(far.set_nodelay(true))?;
    let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
    tokio::join!(pass(from_near, to_far, round_trip / 2), pass(from_far, to_near, round_trip / 2));
    Ok(())
}

async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut receiver) = mpsc::channel(1024);
    let read = async move {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = from.read(&mut buffer).await
            && sender.send((clock::now() + delay, buffer[..length].to_vec())).await.is_ok()
        {
        }
    };
    let write = async move {
        while let Some((due, bytes)) = receiver.recv().await {
            tokio::time::sleep_until(tokio::time::Instant::from_std(due)).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
