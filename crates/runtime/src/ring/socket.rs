//! The handle of a connected socket of a ring.
//!
//! ```text
//!   handle <--poll_read--- received bytes <--receive.rs-- kernel
//!   handle --poll_write--> outgoing bytes ---send.rs----> kernel
//! ```
//!
//! Both queues are bounded. One send is in flight at a time; the next send takes all bytes that
//! were written meanwhile.
//!
//! A socket stays with the ring that created it. Its handle may be polled and dropped on any
//! thread: a briefly held lock guards the state, and a [`RemoteOperation`] passes on the work that
//! only the ring's own thread can do.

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
    /// `ENOTCONN` on a thread without a ring; the errors of `fcntl(2)`.
    pub fn adopt(fd: OwnedFd) -> io::Result<Socket> {
        let remote_queue = super::current_remote_queue().ok_or(io::ErrorKind::NotConnected)?;
        socket2::SockRef::from(&fd).set_nonblocking(false)?;
        Ok(Socket::new(fd, remote_queue))
    }

    /// Like [`Socket::adopt`], but on the ring of this socket.
    #[doc(hidden)]
    pub fn adopt_beside(&self, fd: OwnedFd) -> io::Result<Socket> {
        socket2::SockRef::from(&fd).set_nonblocking(false)?;
        Ok(Socket::new(fd, Arc::clone(&self.shared.remote_queue)))
    }

    /// Leave further bytes in the kernel. The reader gets every byte that the ring has received,
    /// and then end of file.
    #[doc(hidden)]
    pub fn stop_receiving(&self) {
        let mut state = self.shared.state();
        state.has_stopped_receiving = true;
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

    /// Lend received bytes to `write`, which saves a copy; the bytes that `write` takes count as
    /// read. Returns `None` if no bytes wait: call [`Socket::poll_receive`] then, which waits or
    /// reports the end. `write` must not use this socket.
    pub fn write_received(
        &self,
        write: impl FnOnce(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Option<Poll<io::Result<usize>>> {
        self.lend(|queue| Some(queue.first()).filter(|bytes| !bytes.is_empty()).map(write))
    }

    /// Like [`Socket::write_received`], for a writer that may keep references to the bytes. Also
    /// returns `None` if only a few bytes wait.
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

    /// Read received bytes. Returns 0 at end of file.
    pub fn poll_receive(&self, cx: &mut Context<'_>, wanted: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_read_with(cx, |state| {
            Some(state.received.read(wanted)).filter(|length| *length > 0 || wanted.is_empty())
        })
    }

    /// Take the next received piece, without a copy. The piece is empty at end of file.
    #[doc(hidden)]
    pub fn poll_take(&self, cx: &mut Context<'_>) -> Poll<io::Result<Vec<u8>>> {
        let mut piece = Vec::new();
        let taken = self.poll_read_with(cx, |state| {
            state.takes_pieces = true;
            piece = state.received.take_first();
            Some(piece.len()).filter(|length| *length > 0)
        });
        taken.map_ok(|_| piece)
    }

    /// Polls with `read`, which removes received bytes and returns their number, or returns `None`
    /// to wait for bytes.
    fn poll_read_with(
        &self,
        cx: &mut Context<'_>,
        read: impl FnOnce(&mut SocketState) -> Option<usize>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.shared.state();
        let length = read(&mut state);
        let needs_receive = state.should_receive();
        let ask = state.ask_to_receive();
        if let Some(length) = length {
            self.shared.note_read(length);
            drop(state);
            if ask {
                self.run(RemoteOperation::Receive);
            }
            return Poll::Ready(Ok(length));
        }
        match state.end {
            Some(ReceiveEnd::Done) => return Poll::Ready(Ok(0)),
            Some(ReceiveEnd::Failed(number)) => return Poll::Ready(Err(error(number))),
            None if self.shared.remote_queue.has_ended() => {
                return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
            }
            None if state.has_stopped_receiving && state.receiving.is_none() => {
                return Poll::Ready(Ok(0));
            }
            None => store_waker(&mut state.reader, cx),
        }
        drop(state);
        if ask {
            self.run(RemoteOperation::Receive);
        }
        // If the ring has ended meanwhile, nothing would wake the reader.
        if needs_receive && self.shared.remote_queue.has_ended() {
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
        let mut state = self.lock_for_send()?;
        let room = state.room();
        if room == 0 {
            store_waker(&mut state.writer, cx);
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
        self.lock_for_send().is_ok_and(|state| state.room() > 0)
    }

    /// Wait until [`Socket::has_room`].
    #[doc(hidden)]
    pub fn poll_room(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send(cx, &[]).map_ok(drop)
    }

    /// Send these parts of a vector without a copy. The caller must check [`Socket::has_room`]
    /// first. The next write reports a failure.
    #[doc(hidden)]
    pub fn send_parts(&self, vector: Vec<u8>, parts: &[Range<usize>]) {
        if let Ok(mut state) = self.lock_for_send() {
            state.outgoing.get_or_insert_with(OutgoingBytes::spare).adopt(vector, parts);
            self.ask_to_send(state);
        }
    }

    /// Locks the state; fails if nothing more can be sent.
    fn lock_for_send(&self) -> io::Result<MutexGuard<'_, SocketState>> {
        let state = self.shared.state();
        match state.send_failed {
            Some(number) => Err(error(number)),
            None if self.shared.remote_queue.has_ended() => Err(io::ErrorKind::NotConnected.into()),
            None => Ok(state),
        }
    }

    /// Ask the ring to send the outgoing bytes, unless it was already asked or is sending.
    fn ask_to_send(&self, mut state: MutexGuard<'_, SocketState>) {
        if !state.dirty && state.sending.is_none() && state.outgoing.is_some() {
            state.dirty = true;
            drop(state);
            self.run(RemoteOperation::Send);
        }
    }

    /// Wait until the kernel has taken everything that was written.
    pub fn poll_sent(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock_for_send()?;
        if state.is_sent() {
            return Poll::Ready(Ok(()));
        }
        store_waker(&mut state.writer, cx);
        Poll::Pending
    }

    /// Wait until all bytes are sent, then shut down the sending direction.
    pub fn poll_shutdown(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_sent(cx))?;
        // A direct system call, because io_uring would pass a shutdown to a kernel thread.
        socket2::SockRef::from(&self.shared.fd).shutdown(Shutdown::Write)?;
        Poll::Ready(Ok(()))
    }
}

impl AsFd for Socket {
    /// Returns the descriptor, for system calls that bypass the ring.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.shared.fd.as_fd()
    }
}

/// Store the waker of the polling task in `slot`.
fn store_waker(slot: &mut Option<Waker>, cx: &Context<'_>) {
    match slot {
        Some(waker) => waker.clone_from(cx.waker()),
        None => *slot = Some(cx.waker().clone()),
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let in_flight = {
            let mut state = self.shared.state();
            state.closed = true;
            state.reader = None;
            state.writer = None;
            self.shared.note_read(std::mem::take(&mut state.received).len());
            state.receiving.is_some() || state.sending.is_some() || state.dirty
        };
        // Closing a descriptor does not end its operations, so the ring must end them. The last
        // operation to end closes the descriptor.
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
