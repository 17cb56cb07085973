//! The task that owns a shared link's TLS stream.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;

use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_circuit::cell::{CELL_BYTES, Cell};
use rustbalance_circuit::link::{Multiplexer, Party};

use super::port::PortQueues;
use super::{PortMessage, SharedLink};
use crate::limits;
use crate::time::{self, Sleep};

thread_local! {
    /// Room for one read, for all links of a core.
    static READ: std::cell::Cell<Vec<u8>> = const { std::cell::Cell::new(Vec::new()) };
}

/// Carries cells between the stream and the parties, until the link closes.
pub(super) struct LinkTask<S> {
    link: Arc<SharedLink>,
    tls: S,
    /// Decides which party a cell belongs to.
    multiplexer: Multiplexer,
    inboxes: Inboxes,
    /// arti's cells and the link's own, which go before the next batch.
    wire: Vec<u8>,
    /// The batch that is being written, with its port.
    batch: Option<(u32, Vec<Cell>)>,
    /// Bytes of the batch, or without one of `wire`, that TLS has taken.
    written: usize,
    /// Ready when padding may be due.
    padding: Option<Sleep>,
    /// How the link has ended, for arti.
    end: Result<(), io::ErrorKind>,
}

/// Cells that their parties do not have yet.
#[derive(Default)]
struct Inboxes {
    /// Those of each port.
    ports: BTreeMap<u32, (Arc<PortQueues>, Vec<Cell>)>,
    /// The ports that have some.
    filled: Vec<u32>,
    arti: Vec<u8>,
    /// Whether the pipe was full when it was last seen.
    is_pipe_full: bool,
}

impl Inboxes {
    fn put(&mut self, party: Party, bytes: &[u8]) {
        match party {
            Party::Arti => self.arti.extend_from_slice(bytes),
            Party::Engine(port) => {
                let Some((_, cells)) = self.ports.get_mut(&port) else { return };
                if cells.is_empty() {
                    self.filled.push(port);
                }
                cells.extend_from_slice(bytes.as_chunks().0);
            }
        }
    }

    /// Give the parties what they have room for, with one wake for each. Returns whether the link
    /// may be read; if not, a party wakes the task later.
    fn deliver(&mut self, link: &SharedLink) -> bool {
        let mut has_room = true;
        self.filled.retain(|port| {
            let Some((queues, cells)) = self.ports.get_mut(port) else { return false };
            if queues.inward.queue.is_full() {
                queues.inward.wait();
            }
            if let Err(kept) = queues.inward.queue.push(std::mem::take(cells)) {
                has_room &= kept.len() < limits::LINK_UNDELIVERED_CELLS_MAX;
                *cells = kept;
                return true;
            }
            *cells = queues.spare.pop().unwrap_or_default();
            queues.engine.wake();
            false
        });
        if !self.arti.is_empty() || self.is_pipe_full {
            let mut pipe = link.pipe();
            pipe.inward.extend(&self.arti);
            self.arti.clear();
            self.is_pipe_full =
                pipe.inward.len() >= limits::LINK_UNDELIVERED_CELLS_MAX * CELL_BYTES;
            pipe.is_awaited = self.is_pipe_full;
            let reader = pipe.reader.take();
            drop(pipe);
            reader.into_iter().for_each(Waker::wake);
        }
        has_room && !self.is_pipe_full
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> LinkTask<S> {
    /// On a stream on which no cell has gone yet.
    pub(super) fn new(link: Arc<SharedLink>, tls: S) -> LinkTask<S> {
        LinkTask {
            link,
            tls,
            multiplexer: Multiplexer::default(),
            inboxes: Inboxes::default(),
            wire: Vec::new(),
            batch: None,
            written: 0,
            padding: None,
            end: Err(io::ErrorKind::ConnectionAborted),
        }
    }

    fn poll_link(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.link.task.register(cx.waker());
        let now = time::now();
        if self.poll_send(cx, now)?.is_ready() || self.poll_receive(cx, now)?.is_ready() {
            return Poll::Ready(Ok(()));
        }
        // The time at which padding is due only moves on, so a timer that runs is left alone.
        while self.padding.as_mut().is_none_or(|timer| Pin::new(timer).poll(cx).is_ready()) {
            let before = self.wire.len();
            let due = self.multiplexer.pad(&mut self.wire, time::now(), &mut rand::rng());
            if self.wire.len() > before {
                cx.waker().wake_by_ref();
            }
            self.padding = due.map(time::sleep_until);
            if due.is_none() {
                break;
            }
        }
        Poll::Pending
    }

    /// Write what the parties have. Ready when arti has dropped its end.
    fn poll_send(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        for _ in 0..limits::LINK_TURNS_MAX {
            let is_written = self.poll_write(cx)?.is_ready();
            if self.link.pipe_has_news.load(Ordering::SeqCst) {
                if is_written && self.take_from_arti(now) {
                    continue;
                }
                if self.link.pipe().is_dropped {
                    return Poll::Ready(Ok(()));
                }
            }
            if !is_written {
                return Poll::Pending;
            }
            if !self.take_from_engine(now) {
                ready!(Pin::new(&mut self.tls).poll_flush(cx))?;
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Write the batch, and then `wire`.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let all = self.batch.as_ref().map_or(&self.wire[..], |(_, cells)| cells.as_flattened());
            if self.written < all.len() {
                match ready!(Pin::new(&mut self.tls).poll_write(cx, &all[self.written..]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    length => self.written += length,
                }
                continue;
            }
            self.written = 0;
            let Some((port, mut cells)) = self.batch.take() else {
                self.wire.clear();
                return Poll::Ready(Ok(()));
            };
            cells.clear();
            if let Some((queues, _)) = self.inboxes.ports.get(&port) {
                let _ = queues.empty.queue.push(cells);
                queues.empty.wake(&queues.engine);
            }
        }
    }

    /// Move what arti has written to `wire`; whether there was any.
    fn take_from_arti(&mut self, now: Instant) -> bool {
        let mut pipe = self.link.pipe();
        self.link.pipe_has_news.store(pipe.is_dropped, Ordering::SeqCst);
        let (bytes, writer) = (std::mem::take(&mut pipe.outward), pipe.writer.take());
        drop(pipe);
        writer.into_iter().for_each(Waker::wake);
        let refuse = |cell: &Cell| self.inboxes.put(Party::Arti, cell);
        self.multiplexer.send_for_arti(&bytes, &mut self.wire, now, refuse);
        !bytes.is_empty()
    }

    /// Take the next message of a port; whether there was one.
    fn take_from_engine(&mut self, now: Instant) -> bool {
        let message = self.multiplexer.is_between_cells().then(|| self.link.messages.pop());
        match message.flatten() {
            Some(PortMessage::Attach(port, queues, padding)) => {
                self.inboxes.ports.insert(port, (queues, Vec::new()));
                self.multiplexer.take_over_padding(padding);
            }
            Some(PortMessage::Cells(port, mut cells)) => {
                let refuse = |cell: &Cell| self.inboxes.put(Party::Engine(port), cell);
                self.multiplexer.send_for_engine(port, &mut cells, now, refuse);
                self.batch = Some((port, cells));
            }
            Some(PortMessage::Detach(port)) => {
                self.inboxes.ports.remove(&port);
                self.multiplexer.remove_engine(port, &mut self.wire, now);
                self.link.ports.fetch_sub(1, Ordering::SeqCst);
            }
            None => return false,
        }
        true
    }

    /// Read what has come, and deliver it together. Ready when the relay has closed the link.
    fn poll_receive(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        if !self.inboxes.deliver(&self.link) {
            return Poll::Pending;
        }
        let mut room = READ.take();
        room.resize(limits::LINK_READ_BYTES, 0);
        let polled = self.poll_read(cx, &mut room, now);
        READ.set(room);
        polled
    }

    /// [`Self::poll_receive`], through this `room`.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        room: &mut [u8],
        now: Instant,
    ) -> Poll<io::Result<()>> {
        let mut turns = 0;
        while let Poll::Ready(length) = Pin::new(&mut self.tls).poll_read(cx, room)? {
            if length == 0 {
                return Poll::Ready(Ok(()));
            }
            let put = |party, bytes: &[u8]| self.inboxes.put(party, bytes);
            self.multiplexer.receive(&room[..length], now, put);
            turns += 1;
            if turns == limits::LINK_TURNS_MAX {
                cx.waker().wake_by_ref();
                break;
            }
        }
        self.inboxes.deliver(&self.link);
        Poll::Pending
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Future for LinkTask<S> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.end = ready!(self.poll_link(cx)).map_err(|error| error.kind());
        Poll::Ready(())
    }
}

/// Runs when the task's core dies, too.
impl<S> Drop for LinkTask<S> {
    fn drop(&mut self) {
        self.inboxes.deliver(&self.link);
        self.link.is_closed.store(true, Ordering::SeqCst);
        self.inboxes.ports.values().for_each(|(queues, _)| queues.engine.wake());
        while let Some(message) = self.link.messages.pop() {
            if let PortMessage::Attach(_, queues, _) = message {
                queues.engine.wake();
            }
        }
        let mut pipe = self.link.pipe();
        pipe.end = Some(self.end);
        let waiting = [pipe.reader.take(), pipe.writer.take()];
        drop(pipe);
        waiting.into_iter().flatten().for_each(Waker::wake);
    }
}
