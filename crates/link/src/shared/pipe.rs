//! arti's end of a shared link: a stream of the bytes that are not an engine's.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_runtime::CoreId;

use super::SharedLink;
use crate::limits;

thread_local! {
    /// The core that owns the link which arti has flushed last on this thread.
    static FLUSHED: Cell<Option<CoreId>> = const { Cell::new(None) };
}

/// The core that owns the link whose reactor arti spawns now: it does so right after it has flushed
/// its NETINFO, in the same poll. The reactor has to live as long as the link's task, so both run
/// on one core.
pub(crate) fn take_flushed_owner() -> Option<CoreId> {
    FLUSHED.take()
}

/// Both directions between arti and the link's task.
#[derive(Default)]
pub(super) struct PipeState {
    /// What arti has not read.
    pub(super) inward: VecDeque<u8>,
    /// What the task has not taken.
    pub(super) outward: Vec<u8>,
    /// arti's task, while it waits to read.
    pub(super) reader: Option<Waker>,
    /// The same, while it waits to write.
    pub(super) writer: Option<Waker>,
    /// Whether the task waits until arti has read.
    pub(super) is_awaited: bool,
    /// How the link has ended: `Ok` if the relay has closed it.
    pub(super) end: Option<Result<(), io::ErrorKind>>,
    /// Whether arti has closed or dropped its end.
    pub(super) is_dropped: bool,
}

/// The stream. Dropping it closes the link.
pub(crate) struct LinkPipe(Arc<SharedLink>);

impl SharedLink {
    pub(super) fn pipe(&self) -> MutexGuard<'_, PipeState> {
        self.pipe.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LinkPipe {
    pub(crate) fn new(link: Arc<SharedLink>) -> LinkPipe {
        LinkPipe(link)
    }

    fn tell_task(&self) {
        self.0.pipe_has_news.store(true, Ordering::SeqCst);
        self.0.task.wake();
    }

    fn close(&self) {
        self.0.pipe().is_dropped = true;
        self.tell_task();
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
        room: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.pipe();
        if state.inward.is_empty() {
            let Some(end) = state.end else {
                state.reader = Some(cx.waker().clone());
                return Poll::Pending;
            };
            return Poll::Ready(end.map(|()| 0).map_err(io::Error::from));
        }
        let (length, is_awaited) = (state.inward.read(room), std::mem::take(&mut state.is_awaited));
        drop(state);
        if is_awaited {
            self.0.task.wake();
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
        let mut state = self.0.pipe();
        if let Some(end) = state.end {
            return Poll::Ready(Err(end.err().unwrap_or(io::ErrorKind::BrokenPipe).into()));
        }
        if state.outward.len() >= limits::ARTI_BYTES_MAX {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        state.outward.extend_from_slice(bytes);
        drop(state);
        self.tell_task();
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        FLUSHED.set(Some(self.0.owner));
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.close();
        Poll::Ready(Ok(()))
    }
}
