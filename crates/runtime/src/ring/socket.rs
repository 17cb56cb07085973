//! The handle through which a task reads and writes a connected socket. The core's *ring* (its
//! io_uring or epoll driver) moves the bytes between the kernel and the socket's two queues.
//!
//! ```text
//!   handle <--poll_read--- received bytes <--receive.rs-- kernel
//!   handle --poll_write--> outgoing bytes ---send.rs----> kernel
//! ```
//!
//! Both queues are bounded. One send is in flight at a time; the next send takes all bytes that
//! were written meanwhile.
//!
//! A socket stays with the ring that created it, but its handle may be polled and dropped on any
//! thread. A briefly held lock guards the socket's state. To start or cancel an operation, the
//! handle sends a [`RemoteOperation`] to the ring's thread.

use std::io;
use std::net::Shutdown;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_types::sync::Mutex;

use super::bytes::ByteQueue;
use super::completion::error;
use super::connected_socket::{ConnectedSocket, ReceiveEnd, SocketState};
use super::outgoing::OutgoingBytes;
use super::{RemoteOperation, RemoteQueue};

/// A handle to a connected socket. Dropping it closes the connection, after the written bytes are
/// sent. If that takes more than [`crate::limits::SOCKET_LINGER_MS`], the connection is reset.
#[derive(Debug)]
pub struct Socket {
    pub(super) shared: Arc<ConnectedSocket>,
}

impl Socket {
    /// Take ownership of a connected socket, for the ring that reads `remote_queue`. The socket
    /// must be in blocking mode, or the kernel would answer with `EAGAIN` instead of waiting.
    pub(super) fn new(fd: OwnedFd, remote_queue: Arc<RemoteQueue>) -> Socket {
        let shared = ConnectedSocket { fd, remote_queue, state: Mutex::default() };
        Socket { shared: Arc::new(shared) }
    }

    /// Take ownership of a connected socket, blocking or not, for the calling thread's ring.
    ///
    /// # Errors
    /// `ENOTCONN` on a thread without a ring; the errors of `fcntl(2)`.
    pub fn adopt(fd: OwnedFd) -> io::Result<Socket> {
        let remote_queue = super::current_remote_queue().ok_or(io::ErrorKind::NotConnected)?;
        socket2::SockRef::from(&fd).set_nonblocking(false)?;
        Ok(Socket::new(fd, remote_queue))
    }

    /// Like [`Socket::adopt`], but `fd` joins the ring of `self`, whichever thread calls.
    pub fn adopt_beside(&self, fd: OwnedFd) -> io::Result<Socket> {
        socket2::SockRef::from(&fd).set_nonblocking(false)?;
        Ok(Socket::new(fd, Arc::clone(&self.shared.remote_queue)))
    }

    /// Stop receiving for good, so that further bytes stay in the kernel. Reads still return every
    /// byte that the ring has already received, and then end of file.
    pub fn stop_receiving(&self) {
        let mut state = self.shared.state.lock();
        state.has_stopped_receiving = true;
        if let Some(key) = state.receiving.filter(|_| !state.is_cancelling_receive) {
            state.is_cancelling_receive = true;
            drop(state);
            self.shared.remote_queue.run(RemoteOperation::Cancel(key));
        }
    }

    /// From now on, receive only when the reader has emptied the queue. Further bytes wait in the
    /// kernel, where they hold the sender back.
    pub fn stop_reading_ahead(&self) {
        self.shared.state.lock().has_stopped_reading_ahead = true;
    }

    /// Ask the ring's thread to run an operation on this socket. `operation` is a variant of
    /// [`RemoteOperation`], such as `RemoteOperation::Send`.
    fn request(&self, operation: fn(Arc<ConnectedSocket>) -> RemoteOperation) {
        self.shared.remote_queue.run(operation(Arc::clone(&self.shared)));
    }

    /// Pass received bytes directly to `write`, so that the caller need not copy them first. The
    /// bytes that `write` accepts count as read. `write` must not use this socket.
    ///
    /// Returns `None` if no bytes are queued. Call [`Socket::poll_receive`] then, which waits for
    /// bytes or reports end of file.
    pub fn write_received(
        &self,
        write: impl FnOnce(&[u8]) -> Poll<io::Result<usize>>,
    ) -> Option<Poll<io::Result<usize>>> {
        self.lend_received(|queue| Some(queue.first()).filter(|bytes| !bytes.is_empty()).map(write))
    }

    /// Like [`Socket::write_received`], for a writer that may keep references to the bytes. Also
    /// returns `None` if only a few bytes are queued.
    pub fn share_received(
        &self,
        write: impl FnOnce(&Bytes) -> Poll<io::Result<usize>>,
    ) -> Option<Poll<io::Result<usize>>> {
        self.lend_received(|queue| queue.share_first().map(write))
    }

    /// Call `write` with the queue of received bytes, and remove the bytes that it has accepted.
    fn lend_received(
        &self,
        write: impl FnOnce(&mut ByteQueue) -> Option<Poll<io::Result<usize>>>,
    ) -> Option<Poll<io::Result<usize>>> {
        let mut state = self.shared.state.lock();
        let written = write(&mut state.received)?;
        if let Poll::Ready(Ok(length)) = written {
            state.received.consume(length);
            self.shared.note_read(length);
            let must_request = state.ask_to_receive();
            drop(state);
            if must_request {
                self.request(RemoteOperation::Receive);
            }
        }
        Some(written)
    }

    /// Returns how many bytes the ring has received that were not read yet.
    pub fn unread_bytes(&self) -> usize {
        self.shared.state.lock().received.len()
    }

    /// Copy received bytes into `buffer`, and return their number. Returns 0 at end of file.
    pub fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_read_with(cx, |state| {
            Some(state.received.read(buffer)).filter(|length| *length > 0 || buffer.is_empty())
        })
    }

    /// Take the next *piece*, a whole vector of received bytes, out of the queue without a copy.
    /// The piece is empty at end of file.
    pub fn poll_take(&self, cx: &mut Context<'_>) -> Poll<io::Result<Vec<u8>>> {
        let mut piece = Vec::new();
        let taken = self.poll_read_with(cx, |state| {
            state.takes_pieces = true;
            piece = state.received.take_first();
            Some(piece.len()).filter(|length| *length > 0)
        });
        taken.map_ok(|_| piece)
    }

    /// The common part of all reads. `read` removes bytes from the queue and returns their number.
    /// If it returns `None`, this reports end of file or an error, or waits for more bytes.
    fn poll_read_with(
        &self,
        cx: &mut Context<'_>,
        read: impl FnOnce(&mut SocketState) -> Option<usize>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.shared.state.lock();
        let length = read(&mut state);
        // `needs_receive`: the ring has to start a receive. `must_request`: in addition, the ring
        // has not been asked yet, so this call must ask it.
        let needs_receive = state.should_receive();
        let must_request = state.ask_to_receive();
        if let Some(length) = length {
            self.shared.note_read(length);
            drop(state);
            if must_request {
                self.request(RemoteOperation::Receive);
            }
            return Poll::Ready(Ok(length));
        }
        match state.receive_end {
            Some(ReceiveEnd::Eof) => return Poll::Ready(Ok(0)),
            Some(ReceiveEnd::Failed(errno)) => return Poll::Ready(Err(error(errno))),
            None if self.shared.remote_queue.has_ended() => {
                return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
            }
            None if state.has_stopped_receiving && state.receiving.is_none() => {
                return Poll::Ready(Ok(0));
            }
            None => store_waker(&mut state.reader, cx),
        }
        drop(state);
        if must_request {
            self.request(RemoteOperation::Receive);
        }
        // If the ring has ended meanwhile, nothing would wake the reader.
        if needs_receive && self.shared.remote_queue.has_ended() {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        }
        Poll::Pending
    }

    /// Copy as many bytes as fit into the outgoing queue. The ring sends them once the core has
    /// run its current batch of tasks.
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
    pub fn has_room(&self) -> bool {
        self.lock_for_send().is_ok_and(|state| state.room() > 0)
    }

    /// Limits the bytes that may wait behind the send in flight. The limit never exceeds
    /// [`crate::limits::SOCKET_OUTGOING_BYTES_MAX`].
    pub fn set_outgoing_bytes_max(&self, bytes: usize) {
        let reduction = crate::limits::SOCKET_OUTGOING_BYTES_MAX.saturating_sub(bytes);
        self.shared.state.lock().outgoing_reduction_bytes =
            reduction.try_into().unwrap_or(u16::MAX);
    }

    /// Wait until [`Socket::has_room`] is true.
    pub fn poll_room(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send(cx, &[]).map_ok(drop)
    }

    /// Send the ranges `parts` of `vector`, in this order, without a copy. The caller must check
    /// [`Socket::has_room`] first. If sending fails, the next write returns the error.
    pub fn send_parts(&self, vector: Vec<u8>, parts: &[Range<usize>]) {
        if let Ok(mut state) = self.lock_for_send() {
            state.outgoing.get_or_insert_with(OutgoingBytes::spare).adopt(vector, parts);
            self.ask_to_send(state);
        }
    }

    /// Locks the state; fails if nothing more can be sent.
    fn lock_for_send(&self) -> io::Result<MutexGuard<'_, SocketState>> {
        let state = self.shared.state.lock();
        match state.send_failed {
            Some(errno) => Err(error(errno)),
            None if self.shared.remote_queue.has_ended() => Err(io::ErrorKind::NotConnected.into()),
            None => Ok(state),
        }
    }

    /// Ask the ring to send the outgoing bytes, unless it was already asked or is sending.
    fn ask_to_send(&self, mut state: MutexGuard<'_, SocketState>) {
        if !state.is_send_requested && state.sending.is_none() && state.outgoing.is_some() {
            state.is_send_requested = true;
            drop(state);
            self.request(RemoteOperation::Send);
        }
    }

    /// Wait until the kernel has taken everything that was written.
    pub fn poll_sent(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock_for_send()?;
        if state.has_sent_all() {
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
pub(super) fn store_waker(slot: &mut Option<Waker>, cx: &Context<'_>) {
    match slot {
        Some(waker) => waker.clone_from(cx.waker()),
        None => *slot = Some(cx.waker().clone()),
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let has_operations = {
            let mut state = self.shared.state.lock();
            state.closed = true;
            state.reader = None;
            state.writer = None;
            self.shared.note_read(std::mem::take(&mut state.received).len());
            state.receiving.is_some() || state.sending.is_some() || state.is_send_requested
        };
        // Closing a file descriptor does not end its operations, so the ring must end them. The
        // descriptor is closed when the last of them has ended.
        if has_operations {
            self.request(RemoteOperation::Close);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_receive(cx, buffer)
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
