//! The service's backend, on a thread of its own, and the bytes that it serves.
//!
//! A request is `offset: 8 | upload's length: 8 | answer's length: 8 | upload`. Upload and answer
//! are consecutive parts of the content, which repeats. An upload with a wrong byte gets no answer.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rand::Rng as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

/// After so many bytes the content repeats: a prime, so that no lost cell or buffer goes unnoticed.
const PERIOD_BYTES: usize = 131_071;
/// Bytes of one read of an upload.
const READ_BYTES: usize = 64 * 1024;
const _: () = assert!(READ_BYTES <= PERIOD_BYTES);

/// Random bytes without end.
#[derive(Clone)]
pub(crate) struct Content(Arc<[u8]>);

impl Content {
    pub(crate) fn random() -> Content {
        let mut period = vec![0; PERIOD_BYTES];
        rand::rng().fill_bytes(&mut period);
        Content(period.repeat(2).into())
    }

    /// `length` bytes from `offset` on, but no more than one period.
    pub(crate) fn at(&self, offset: u64, length: u64) -> &[u8] {
        let period = PERIOD_BYTES as u64;
        &self.0[(offset % period) as usize..][..length.min(period) as usize]
    }
}

/// Start it, and tell where it listens.
pub(crate) fn start(content: Content) -> io::Result<SocketAddr> {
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
    let mut request = [[0; 8]; 3];
    stream.read_exact(request.as_flattened_mut()).await?;
    let [mut offset, mut unread, mut unsent] = request.map(u64::from_be_bytes);
    while unread > 0 {
        stream.readable().await?;
        let read = read_expected(&stream, content.at(offset, unread))? as u64;
        offset = offset.wrapping_add(read);
        unread -= read;
    }
    while unsent > 0 {
        let written = stream.write(content.at(offset, unsent)).await? as u64;
        offset = offset.wrapping_add(written);
        unsent -= written;
    }
    Ok(())
}

/// Reads once, and returns the number of bytes; an error unless `expected` begins with them.
fn read_expected(stream: &TcpStream, expected: &[u8]) -> io::Result<usize> {
    thread_local! {
        /// Shared by all streams, so that it stays in the processor's cache.
        static ROOM: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
    }
    ROOM.with_borrow_mut(|room| match stream.try_read(room) {
        Ok(read @ 1..) if expected.starts_with(&room[..read]) => Ok(read),
        Ok(_) => Err(ErrorKind::InvalidData.into()),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
        Err(error) => Err(error),
    })
}
