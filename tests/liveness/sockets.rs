//! The network between the machines. turmoil carries and delays the bytes.
//!
//! turmoil's own partitions refuse connections and lose bytes for good. A real cut does neither:
//! TCP is silent, and delivers everything once the cut ends. So the sockets here wait.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_cluster::socket::{AcceptLinks, LinkListener, PeerSocket, SimulatedSockets};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;
use turmoil::net::{TcpListener, TcpStream};

use crate::world;

pub(crate) const SOCKETS: SimulatedSockets = SimulatedSockets {
    bind: |address| bind(address).boxed(),
    connect: |address| connect(address).boxed(),
};

struct Listening {
    socket: TcpListener,
    machine: usize,
}

struct Stream {
    socket: TcpStream,
    /// The machine that has opened the connection.
    from: usize,
    to: usize,
}

/// Returns the address that turmoil gives to the host of `machine`.
pub(crate) fn address(machine: usize) -> IpAddr {
    IpAddr::from([192, 168, 0, u8::try_from(machine + 1).expect("there are few machines")])
}

fn machine_at(address: SocketAddr) -> usize {
    let IpAddr::V4(address) = address.ip() else { panic!("all hosts have IPv4") };
    usize::from(address.octets()[3]) - 1
}

async fn bind(address: SocketAddr) -> io::Result<LinkListener> {
    let socket = TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await?;
    Ok(Arc::new(Listening { socket, machine: machine_at(address) }))
}

async fn connect(address: SocketAddr) -> io::Result<PeerSocket> {
    let from = world::this_machine().expect("only nodes connect");
    let to = machine_at(address);
    world::until(|world| world.carries(from, to)).await;
    let began_at = world::now();
    let socket = TcpStream::connect(address).await;
    // turmoil delays the SYN, but not the answer.
    sleep(world::now().saturating_sub(began_at)).await;
    world::until(|world| world.carries(from, to)).await;
    Ok(Box::new(Stream { socket: socket?, from, to }))
}

impl AcceptLinks for Listening {
    fn accept(&self) -> BoxFuture<'_, io::Result<(PeerSocket, SocketAddr)>> {
        Box::pin(async {
            let (socket, peer) = self.socket.accept().await?;
            let stream = Stream { socket, from: machine_at(peer), to: self.machine };
            Ok((Box::new(stream) as PeerSocket, peer))
        })
    }
}

impl Stream {
    fn poll_socket(&mut self, context: &Context<'_>) -> Poll<Pin<&mut TcpStream>> {
        ready!(world::poll_until(context, |world| world.carries(self.from, self.to)));
        Poll::Ready(Pin::new(&mut self.socket))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_socket(context)).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_socket(context)).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_socket(context)).poll_shutdown(context)
    }
}
