//! The service's backend, on a thread of its own, and the bytes that it serves.
//!
//! A request is `offset: 8 | length: 8`. The answer is that part of the content, which repeats.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rand::Rng as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

/// After so many bytes the content repeats: a prime, so that no lost cell or buffer goes unnoticed.
const PERIOD_BYTES: usize = 131_071;

/// Random bytes without end.
#[derive(Clone)]
pub struct Content(Arc<[u8]>);

impl Content {
    pub fn random() -> Content {
        let mut period = vec![0; PERIOD_BYTES];
        rand::rng().fill_bytes(&mut period);
        Content(period.repeat(2).into())
    }

    /// `length` bytes from `offset` on, but no more than one period.
    pub fn at(&self, offset: u64, length: u64) -> &[u8] {
        let period = PERIOD_BYTES as u64;
        &self.0[(offset % period) as usize..][..length.min(period) as usize]
    }
}

/// Start it, and tell where it listens.
pub fn start(content: Content) -> io::Result<SocketAddr> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let listener = runtime.block_on(async {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        socket.listen(4096)
    })?;
    let address = listener.local_addr()?;
    std::thread::Builder::new().name("backend".to_owned()).spawn(move || {
        runtime.block_on(async {
            // Each failure here is a client's as well, which reports it.
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, content.clone()));
            }
        });
    })?;
    Ok(address)
}

async fn serve(mut stream: TcpStream, content: Content) -> io::Result<()> {
    let (mut offset, mut left) = (stream.read_u64().await?, stream.read_u64().await?);
    while left > 0 {
        let written = stream.write(content.at(offset, left)).await? as u64;
        (offset, left) = (offset.wrapping_add(written), left - written);
    }
    Ok(())
}
