//! The send operation of a connected socket, which the core's io_uring or epoll driver runs.
//!
//! A socket collects written bytes in a list, [`OutgoingBytes`]. A send takes that whole list, and
//! is resubmitted until the kernel has accepted all of it. The core then keeps the empty list for
//! reuse; a socket with nothing to send has no list. A socket has at most one send in flight.
//!
//! These are plain sends, not zero-copy: `SEND_ZC` waits for the peer's acknowledgement and pays
//! off only above tens of kilobytes on real network cards (ADR 0009).

use std::io::IoSlice;
use std::sync::Arc;

use io_uring::{opcode, squeue, types};
use nix::sys::socket::{self, MsgFlags};

use super::completion::{Completion, Next, OpAttempt};
use super::connected_socket::{ConnectedSocket, SocketState};
use super::outgoing::OutgoingBytes;
use super::slots::OpKey;
use super::tick::Tick;

/// A send operation.
pub(super) struct Send {
    pub(super) socket: Arc<ConnectedSocket>,
    /// The bytes to send. Not touched while the operation is in flight.
    bytes: Box<OutgoingBytes>,
    /// The header for `sendmsg(2)`, if the bytes are not contiguous. Not touched while the
    /// operation is in flight.
    message: Option<Box<MessageHeader>>,
    flags: MsgFlags,
}

/// The argument of `sendmsg(2)`, with the `iovec` array that it points to.
struct MessageHeader {
    header: libc::msghdr,
    _slices: Vec<libc::iovec>,
}

// SAFETY: only the kernel follows the pointers, which lead to memory of the same operation.
unsafe impl std::marker::Send for MessageHeader {}
// SAFETY: only the kernel follows the pointers, which lead to memory of the same operation; a
// shared reference gives only the header's address.
unsafe impl Sync for MessageHeader {}

impl MessageHeader {
    fn new(bytes: &OutgoingBytes) -> MessageHeader {
        let to_iovec = |slice: &[u8]| libc::iovec {
            iov_base: slice.as_ptr().cast_mut().cast(),
            iov_len: slice.len(),
        };
        let mut slices: Vec<_> = bytes.slices().map(to_iovec).collect();
        // SAFETY: a `msghdr` of zeros has no address, no slices and no control data.
        let mut header: libc::msghdr = unsafe { std::mem::zeroed() };
        header.msg_iov = slices.as_mut_ptr();
        header.msg_iovlen = slices.len() as _;
        MessageHeader { header, _slices: slices }
    }
}

impl Send {
    /// Creates a send of the socket's outgoing bytes, which `key` will identify. Returns `None` if
    /// there are no bytes, a send is in flight, or sending has failed.
    pub(super) fn next(socket: &Arc<ConnectedSocket>, key: OpKey) -> Option<Send> {
        let mut state = socket.state.lock();
        state.is_send_requested = false;
        if state.sending.is_some() || state.send_failed.is_some() {
            return None;
        }
        let bytes = state.outgoing.take()?;
        state.sending = Some(key);
        let flags = send_flags(&state);
        drop(state);
        Some(Send::new(Arc::clone(socket), bytes, flags))
    }

    fn new(socket: Arc<ConnectedSocket>, bytes: Box<OutgoingBytes>, flags: MsgFlags) -> Send {
        let message = (bytes.slices().len() > 1).then(|| Box::new(MessageHeader::new(&bytes)));
        Send { socket, bytes, message, flags }
    }

    /// Returns the entry for io_uring's submission queue.
    pub(super) fn entry(&self) -> squeue::Entry {
        let fd = types::Fd(self.socket.fd());
        if let Some(message) = &self.message {
            let flags = self.flags.bits().cast_unsigned();
            return opcode::SendMsg::new(fd, &message.header).flags(flags).build();
        }
        let part = self.bytes.slices().next().unwrap_or_default();
        let length = u32::try_from(part.len()).unwrap_or(u32::MAX);
        opcode::Send::new(fd, part.as_ptr(), length).flags(self.flags.bits()).build()
    }

    /// With epoll: send as many bytes as the kernel accepts without blocking.
    pub(super) fn attempt(&self) -> OpAttempt {
        let flags = self.flags | MsgFlags::MSG_DONTWAIT;
        let slices: Vec<_> = self.bytes.slices().map(IoSlice::new).collect();
        match socket::sendmsg::<()>(self.socket.fd(), &slices, &[], flags, None) {
            Ok(length) => OpAttempt::Ended(Ok(length as u32)),
            Err(error) => OpAttempt::failed(error),
        }
    }

    /// Handle a completion: the kernel has accepted some bytes, or will accept no more. Once all
    /// bytes are sent, the operation goes on with those that were written meanwhile. `tick`
    /// collects the tasks that the driver wakes afterwards.
    pub(super) fn complete(mut self, completion: Completion, tick: &mut Tick<'_>) -> Next<Send> {
        match completion.result {
            Ok(length) => self.bytes.advance(length as usize),
            Err(libc::EINTR | libc::EAGAIN) => {}
            Err(errno) => {
                let mut state = self.socket.state.lock();
                state.sending = None;
                state.send_failed = Some(errno);
                state.outgoing = None;
                tick.to_wake.extend(state.writer.take());
                return Next::Done;
            }
        }
        let mut state = self.socket.state.lock();
        let must_stop = tick.has_ring_ended || state.send_failed.is_some();
        if self.bytes.len() == 0 || must_stop {
            tick.to_wake.extend(state.writer.take());
            self.bytes.recycle();
            let Some(next) = state.outgoing.take().filter(|_| !must_stop) else {
                state.sending = None;
                return Next::Done;
            };
            self.bytes = next;
        }
        let flags = send_flags(&state);
        drop(state);
        Next::Again(Send::new(self.socket, self.bytes, flags))
    }
}

/// Returns the flags of a socket's next send.
///
/// TCP checks `TCP_NOTSENT_LOWAT` only before it begins a buffer, and fills each up to 64 kB. On a
/// slow link that is a wait of some tenths of a second. `MSG_EOR` ends the buffer with the send.
fn send_flags(state: &SocketState) -> MsgFlags {
    let mut flags = MsgFlags::MSG_NOSIGNAL;
    flags.set(MsgFlags::MSG_EOR, state.outgoing_reduction_bytes > 0);
    flags
}
