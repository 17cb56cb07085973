//! Sends and receives messages with file descriptors on a blocking unix stream (unix(7),
//! `SCM_RIGHTS`). `rustbalance_link` passes sockets to another process this way.
//!
//! A message is a four-byte length followed by the payload. The descriptors are attached to the
//! length.

#![expect(unsafe_code, reason = "the kernel returns received descriptors as numbers")]

use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::os::fd::{AsRawFd, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use nix::errno::Errno;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};

use crate::limits;

/// Send a message with at most two descriptors.
pub fn send(mut stream: &UnixStream, bytes: &[u8], fds: &[OwnedFd]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?.to_be_bytes();
    let fds: Vec<RawFd> = fds.iter().map(AsRawFd::as_raw_fd).collect();
    let rights = [ControlMessage::ScmRights(&fds)];
    let header = [IoSlice::new(&length)];
    let sent = retry_on_eintr(|| {
        sendmsg::<()>(stream.as_raw_fd(), &header, &rights, MsgFlags::MSG_NOSIGNAL, None)
    })?;
    stream.write_all(&length[sent..])?;
    stream.write_all(bytes)
}

/// Receive a message. Fails if this process may open no further descriptor.
pub fn receive(mut stream: &UnixStream) -> io::Result<(Vec<u8>, Vec<OwnedFd>)> {
    let mut length = [0; 4];
    let mut fds = Vec::new();
    let received = retry_on_eintr(|| {
        let mut header = [IoSliceMut::new(&mut length)];
        let mut rights = nix::cmsg_space!([RawFd; 2]);
        let flags = MsgFlags::MSG_CMSG_CLOEXEC;
        let message = recvmsg::<()>(stream.as_raw_fd(), &mut header, Some(&mut rights), flags)?;
        for control in message.cmsgs().map_err(|_| Errno::EMFILE)? {
            let ControlMessageOwned::ScmRights(numbers) = control else { continue };
            // SAFETY: the kernel has opened each descriptor for this call, so it has no owner yet.
            fds.extend(numbers.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
        }
        Ok(message.bytes)
    })?;
    stream.read_exact(&mut length[received..])?;
    let length = u32::from_be_bytes(length) as usize;
    if length > limits::FD_MESSAGE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes)?;
    Ok((bytes, fds))
}

/// Repeat a system call for as long as it fails with `EINTR`.
fn retry_on_eintr(mut call: impl FnMut() -> nix::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(Errno::EINTR) => {}
            result => return Ok(result?),
        }
    }
}
