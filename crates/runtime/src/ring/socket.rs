//! The handle of a connected socket of a ring.
//!
//! ```text
//!                 poll_read               receive.rs
//!   handle <---- received <--------------- kernel      not above a cap
//!          ----> outgoing ---> in flight -> kernel     one send at a time, gathers what came since
//!                 poll_write      send.rs
//! ```
//!
//! A socket stays with the ring that it was made on. Its handle may be polled and dropped on any
//! thread: a lock that is held only briefly guards the state, and a [`RemoteOperation`] hands over
//! what only the ring's own thread can do.

use std::io;
use std::net::Shutdown;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::io::{AsyncRead, AsyncWrite};

use super::bytes::ByteQueue;
use super::completion::error;
use super::connected_socket::{ConnectedSocket, ReceiveEnd, SocketState};
use super::outgoing::OutgoingBytes;
use super::{RemoteOperation, RemoteQueue};

/// A handle to a connected socket. Dropping it closes the connection: written bytes are sent before
/// that, for at most [`crate::limits::SOCKET_LINGER_MS`].
#[derive(Debug)]
pub struct Socket {
    shared: Arc<ConnectedSocket>,
}

impl Socket {
    /// Take over a connected socket. It must not be in non-blocking mode: the kernel would answer
    /// with `EAGAIN` instead of waiting.
    pub(super) fn new(fd: OwnedFd, remote_queue: Arc<RemoteQueue>) -> Socket {
        let shared = ConnectedSocket { fd, remote_queue, state: Mutex::default() };
        Socket { shared: Arc::new(shared) }
    }

    /// Take over a connected socket, in either mode, on the calling thread's ring.
    ///
    /// # Errors
    /// `ENOTCONN` on a thread without a ring; what `fcntl(2)` says.
    pub fn adopt(fd: OwnedFd) -> io::Result<Socket> {
        let remote_queue = super::current_remote_queue().ok_or(io::ErrorKind::NotConnected)?;
        socket2::SockRef::from(&fd).set_nonblocking(false)?;
        Ok(Socket::new(fd, remote_queue))
    }

    /// As [`Socket::adopt`], on the ring of this socket.
    #[doc(hidden)]
    pub fn adopt_beside(&self, fd: OwnedFd) -> io::Result<Socket> {
        socket2::SockRef::from(&fd).set_nonblocking(false)?;
        Ok(Socket::new(fd, Arc::clone(&self.shared.remote_queue)))
    }

    /// Leave further bytes in the kernel. The reader gets every byte that the ring has received,
    /// and then the end, as if the peer were done.
    #[doc(hidden)]
    pub fn stop_receiving(&self) {
        let mut state = self.shared.state();
        state.is_given_up = true;
        if let Some(key) = state.receiving.filter(|_| !state.stopping) {
            state.stopping = true;
            drop(state);
            self.shared.remote_queue.run(RemoteOperation::Cancel(key));
        }
    }

    /// Have the ring's own thread run this operation for the socket.
    fn run(&self, operation: fn(Arc<ConnectedSocket>) -> RemoteOperation) {
        self.shared.remote_queue.run(operation(Arc::clone(&self.shared)));
    }

    pub(super) fn shared(&self) -> Arc<ConnectedSocket> {
        Arc::clone(&self.shared)
    }

    pub(super) fn has_received(&self) -> bool {
        self.shared.state().received.len() > 0
    }

    /// Lend bytes that have come to `write`, which saves a reader's copy; as many are read as it
    /// takes. `None` if there are none: [`Socket::poll_receive`] then tells why, and waits. `write`
    /// must not use this socket.
    pub fn write_received(
        &self,
        write: impl FnOnce(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Option<Poll<io::Result<usize>>> {
        self.lend(|queue| Some(queue.first()).filter(|bytes| !bytes.is_empty()).map(write))
    }

    /// [`Socket::write_received`] to a writer that may keep references to the bytes. `None` also if
    /// there are few.
    #[doc(hidden)]
    pub fn share_received(
        &self,
        write: impl FnOnce(&Bytes) -> Poll<io::Result<usize>>,
    ) -> Option<Poll<io::Result<usize>>> {
        self.lend(|queue| queue.share_first().map(write))
    }

    fn lend(
        &self,
        write: impl FnOnce(&mut ByteQueue) -> Option<Poll<io::Result<usize>>>,
    ) -> Option<Poll<io::Result<usize>>> {
        let mut state = self.shared.state();
        let written = write(&mut state.received)?;
        if let Poll::Ready(Ok(length)) = written {
            state.received.consume(length);
            self.shared.note_read(length);
            let ask = state.ask_to_receive();
            drop(state);
            if ask {
                self.run(RemoteOperation::Receive);
            }
        }
        Some(written)
    }

    /// Read what has come. 0 bytes when the peer is done.
    pub fn poll_receive(&self, cx: &mut Context<'_>, wanted: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_read_with(cx, |state| {
            Some(state.received.read(wanted)).filter(|given| *given > 0 || wanted.is_empty())
        })
    }

    /// Take the next piece that has come, without a copy. Empty when the peer is done.
    #[doc(hidden)]
    pub fn poll_take(&self, cx: &mut Context<'_>) -> Poll<io::Result<Vec<u8>>> {
        let mut piece = Vec::new();
        let taken = self.poll_read_with(cx, |state| {
            state.takes_pieces = true;
            piece = state.received.take_first();
            Some(piece.len()).filter(|given| *given > 0)
        });
        taken.map_ok(|_| piece)
    }

    /// `read` removes received bytes and returns their number, or `None` to wait for some.
    fn poll_read_with(
        &self,
        cx: &mut Context<'_>,
        read: impl FnOnce(&mut SocketState) -> Option<usize>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.shared.state();
        let given = read(&mut state);
        let (idle, ask) = (state.should_receive(), state.ask_to_receive());
        if let Some(given) = given {
            self.shared.note_read(given);
            drop(state);
            if ask {
                self.run(RemoteOperation::Receive);
            }
            return Poll::Ready(Ok(given));
        }
        match state.end {
            Some(ReceiveEnd::Done) => return Poll::Ready(Ok(0)),
            Some(ReceiveEnd::Failed(number)) => return Poll::Ready(Err(error(number))),
            None if self.shared.remote_queue.has_ended() => {
                return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
            }
            None if state.is_given_up && state.receiving.is_none() => return Poll::Ready(Ok(0)),
            None => set(&mut state.reader, cx),
        }
        drop(state);
        if ask {
            self.run(RemoteOperation::Receive);
        }
        // The ring may have ended since: then there would be no wake for the reader.
        if idle && self.shared.remote_queue.has_ended() {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        }
        Poll::Pending
    }

    /// Write as many bytes as there is room for; they are sent at the end of the core's batch.
    pub fn poll_send(
        &self,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.sender()?;
        let room = state.room();
        if room == 0 {
            set(&mut state.writer, cx);
            return Poll::Pending;
        }
        let mut written = 0;
        for slice in slices {
            if let taken @ 1.. = slice.len().min(room - written) {
                state.outgoing.get_or_insert_with(OutgoingBytes::spare).copy(&slice[..taken]);
                written += taken;
            }
        }
        self.ask_to_send(state);
        Poll::Ready(Ok(written))
    }

    /// Whether a write would take bytes now.
    #[doc(hidden)]
    pub fn has_room(&self) -> bool {
        self.sender().is_ok_and(|state| state.room() > 0)
    }

    /// Wait until [`Socket::has_room`].
    #[doc(hidden)]
    pub fn poll_room(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send(cx, &[]).map_ok(drop)
    }

    /// Send these parts of a vector without a copy, whatever the room: the caller has checked it.
    /// A failure shows at the next write.
    #[doc(hidden)]
    pub fn send_parts(&self, vector: Vec<u8>, parts: &[Range<usize>]) {
        if let Ok(mut state) = self.sender() {
            state.outgoing.get_or_insert_with(OutgoingBytes::spare).adopt(vector, parts);
            self.ask_to_send(state);
        }
    }

    /// Returns the state, unless nothing more can be sent.
    fn sender(&self) -> io::Result<MutexGuard<'_, SocketState>> {
        let state = self.shared.state();
        match state.send_failed {
            Some(number) => Err(error(number)),
            None if self.shared.remote_queue.has_ended() => Err(io::ErrorKind::NotConnected.into()),
            None => Ok(state),
        }
    }

    /// Tell the ring of outgoing bytes, unless it knows.
    fn ask_to_send(&self, mut state: MutexGuard<'_, SocketState>) {
        if !state.dirty && state.sending.is_none() && state.outgoing.is_some() {
            state.dirty = true;
            drop(state);
            self.run(RemoteOperation::Send);
        }
    }

    /// Wait until the kernel has taken everything that was written.
    pub fn poll_sent(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.sender()?;
        if state.is_sent() {
            return Poll::Ready(Ok(()));
        }
        set(&mut state.writer, cx);
        Poll::Pending
    }

    /// Wait until everything is sent, and tell the peer that no more bytes come.
    pub fn poll_shutdown(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_sent(cx))?;
        // Not by the ring, which would leave it to a kernel thread.
        socket2::SockRef::from(&self.shared.fd).shutdown(Shutdown::Write)?;
        Poll::Ready(Ok(()))
    }
}

impl AsFd for Socket {
    /// For calls that need no ring.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.shared.fd.as_fd()
    }
}

/// Keep the waker of the polling task.
fn set(place: &mut Option<Waker>, cx: &Context<'_>) {
    match place {
        Some(waker) => waker.clone_from(cx.waker()),
        None => *place = Some(cx.waker().clone()),
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let in_flight = {
            let mut state = self.shared.state();
            state.closed = true;
            (state.reader, state.writer) = (None, None);
            self.shared.note_read(std::mem::take(&mut state.received).len());
            state.receiving.is_some() || state.sending.is_some() || state.dirty
        };
        // Closing a descriptor ends no operation: the last one to end closes it.
        if in_flight {
            self.run(RemoteOperation::Close);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        wanted: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_receive(cx, wanted)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(cx, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_sent(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_shutdown(cx)
    }
}
