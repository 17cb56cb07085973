//! Send: one operation for a socket at a time, with all bytes written since the previous send.
//!
//! The operation owns the bytes, and resubmits any that the kernel did not take. These are plain
//! sends: `SEND_ZC` waits for the peer's acknowledgement and pays off only above tens of kilobytes
//! on real network cards (ADR 0009).
//!
//! A socket collects written bytes in a list. The operation takes the list, and afterwards returns
//! it to the core's spare lists; a socket with nothing to send has no list.

use std::io::IoSlice;
use std::os::fd::RawFd;
use std::sync::Arc;

use io_uring::{opcode, squeue, types};
use nix::sys::socket::{self, MsgFlags};

use super::completion::{Completion, Next, OpAttempt};
use super::connected_socket::ConnectedSocket;
use super::outgoing::OutgoingBytes;
use super::slots::OpKey;
use super::tick::Tick;

/// A send operation.
#[derive(Debug)]
pub struct Send {
    socket: Arc<ConnectedSocket>,
    /// The bytes to send. Not touched while the operation is in flight.
    bytes: Box<OutgoingBytes>,
    /// The header for `sendmsg(2)`, if the bytes have several parts. Not touched while the
    /// operation is in flight.
    message: Option<Box<MessageHeader>>,
}

/// The argument of `sendmsg(2)`, with the list that it points to.
struct MessageHeader {
    header: libc::msghdr,
    _slices: Vec<libc::iovec>,
}

// SAFETY: only the kernel follows the pointers, which lead to memory of the same operation.
unsafe impl std::marker::Send for MessageHeader {}
// SAFETY: only the kernel follows the pointers, which lead to memory of the same operation; a
// shared reference gives only the header's address.
unsafe impl Sync for MessageHeader {}

impl std::fmt::Debug for MessageHeader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MessageHeader")
    }
}

impl MessageHeader {
    fn new(bytes: &OutgoingBytes) -> MessageHeader {
        let describe = |slice: &[u8]| libc::iovec {
            iov_base: slice.as_ptr().cast_mut().cast(),
            iov_len: slice.len(),
        };
        let mut slices: Vec<_> = bytes.slices().map(describe).collect();
        // SAFETY: a `msghdr` of zeros has no address, no slices and no control data.
        let mut header: libc::msghdr = unsafe { std::mem::zeroed() };
        header.msg_iov = slices.as_mut_ptr();
        header.msg_iovlen = slices.len() as _;
        MessageHeader { header, _slices: slices }
    }
}

impl Send {
    /// Creates a send of the socket's outgoing bytes, with this key. `None` if there are no bytes,
    /// a send is in flight, or sending has failed.
    pub(super) fn next(socket: &Arc<ConnectedSocket>, key: OpKey) -> Option<Send> {
        let mut state = socket.state();
        state.dirty = false;
        if state.sending.is_some() || state.send_failed.is_some() {
            return None;
        }
        let bytes = state.outgoing.take()?;
        state.sending = Some(key);
        drop(state);
        Some(Send::new(Arc::clone(socket), bytes))
    }

    fn new(socket: Arc<ConnectedSocket>, bytes: Box<OutgoingBytes>) -> Send {
        let message = (bytes.slices().len() > 1).then(|| Box::new(MessageHeader::new(&bytes)));
        Send { socket, bytes, message }
    }

    pub(super) fn entry(&self) -> squeue::Entry {
        let fd = types::Fd(self.socket.fd());
        if let Some(message) = &self.message {
            let flags = libc::MSG_NOSIGNAL.cast_unsigned();
            return opcode::SendMsg::new(fd, &message.header).flags(flags).build();
        }
        let part = self.bytes.slices().next().unwrap_or_default();
        let length = u32::try_from(part.len()).unwrap_or(u32::MAX);
        opcode::Send::new(fd, part.as_ptr(), length).flags(libc::MSG_NOSIGNAL).build()
    }

    pub(super) fn fd(&self) -> RawFd {
        self.socket.fd()
    }

    /// Send as many bytes as the kernel takes.
    pub(super) fn attempt(&self) -> OpAttempt {
        let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
        let slices: Vec<_> = self.bytes.slices().map(IoSlice::new).collect();
        match socket::sendmsg::<()>(self.fd(), &slices, &[], flags, None) {
            Ok(length) => OpAttempt::Ended(Ok(length as u32)),
            Err(error) => OpAttempt::failed(error),
        }
    }

    /// Handle a completion: the kernel has taken some bytes, or will take no more.
    pub(super) fn complete(mut self, completion: Completion, tick: &mut Tick<'_>) -> Next<Send> {
        match completion.result {
            Ok(length) => self.bytes.advance(length as usize),
            Err(libc::EINTR | libc::EAGAIN) => {}
            Err(number) => {
                let mut state = self.socket.state();
                state.sending = None;
                state.send_failed = Some(number);
                state.outgoing = None;
                tick.wake.extend(state.writer.take());
                return Next::Done;
            }
        }
        let mut state = self.socket.state();
        let must_stop = tick.ended || state.send_failed.is_some();
        if self.bytes.len() == 0 || must_stop {
            tick.wake.extend(state.writer.take());
            self.bytes.give_back();
            let Some(next) = state.outgoing.take().filter(|_| !must_stop) else {
                state.sending = None;
                return Next::Done;
            };
            self.bytes = next;
        }
        drop(state);
        Next::Again(Send::new(self.socket, self.bytes))
    }
}
