//! arti's end of a link that it shares with RustBalance's circuit engines. arti uses a [`LinkPipe`]
//! as if it were the TLS stream. The pipe carries all cells that do not belong to an engine, and
//! the link's task moves them from and to the socket.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_runtime::CoreId;

use super::SharedLink;
use crate::limits;

thread_local! {
    /// The core that runs the task of the link that arti last flushed on this thread.
    static LAST_FLUSHED_CORE: Cell<Option<CoreId>> = const { Cell::new(None) };
}

/// Returns the core on which to run the link reactor that arti is spawning. The reactor has to live
/// as long as its link's task, so it runs on the same core as that task.
///
/// The reactor's link is the one that arti last flushed on this thread: arti flushes its NETINFO
/// cell and spawns the reactor in the same poll.
pub(crate) fn take_last_flushed_core() -> Option<CoreId> {
    LAST_FLUSHED_CORE.take()
}

/// The buffers between arti and the link's task.
#[derive(Default)]
pub(super) struct PipeState {
    /// Received bytes that arti has not read yet.
    pub(super) inward: VecDeque<u8>,
    /// Bytes from arti that the task has not sent yet.
    pub(super) outward: Vec<u8>,
    /// arti's waker, while arti waits to read.
    pub(super) reader: Option<Waker>,
    /// arti's waker, while arti waits to write.
    pub(super) writer: Option<Waker>,
    /// Whether `inward` is full, so that the link's task waits for arti to read.
    pub(super) is_task_waiting: bool,
    /// How the link has ended: `Ok` if the relay has closed it; `None` while it is open.
    pub(super) end: Option<Result<(), io::ErrorKind>>,
    /// Whether arti has closed or dropped its end.
    pub(super) is_dropped: bool,
}

/// arti's stream of a link. Dropping it closes the link.
pub struct LinkPipe {
    link: Arc<SharedLink>,
    /// The relay's TLS certificate. arti checks it against the relay's CERTS cell.
    pub(crate) certificate: Option<Vec<u8>>,
}

impl LinkPipe {
    pub(crate) fn new(link: Arc<SharedLink>, certificate: Option<Vec<u8>>) -> LinkPipe {
        LinkPipe { link, certificate }
    }

    fn notify_task(&self) {
        self.link.pipe_changed.store(true, Ordering::SeqCst);
        self.link.task_waker.wake();
    }

    fn close(&self) {
        self.link.pipe.lock().is_dropped = true;
        self.notify_task();
    }
}

impl Drop for LinkPipe {
    fn drop(&mut self) {
        self.close();
    }
}

impl AsyncRead for LinkPipe {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.link.pipe.lock();
        if state.inward.is_empty() {
            let Some(end) = state.end else {
                state.reader = Some(cx.waker().clone());
                return Poll::Pending;
            };
            return Poll::Ready(end.map(|()| 0).map_err(io::Error::from));
        }
        let length = state.inward.read(buffer);
        let is_task_waiting = std::mem::take(&mut state.is_task_waiting);
        drop(state);
        if is_task_waiting {
            self.link.task_waker.wake();
        }
        Poll::Ready(length)
    }
}

impl AsyncWrite for LinkPipe {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.link.pipe.lock();
        if let Some(end) = state.end {
            return Poll::Ready(Err(end.err().unwrap_or(io::ErrorKind::BrokenPipe).into()));
        }
        if state.outward.len() >= limits::ARTI_BYTES_MAX {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        state.outward.extend_from_slice(bytes);
        drop(state);
        self.notify_task();
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        LAST_FLUSHED_CORE.set(Some(self.link.owner));
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.close();
        Poll::Ready(Ok(()))
    }
}
