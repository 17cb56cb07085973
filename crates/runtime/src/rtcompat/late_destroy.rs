//! A link's TLS stream, on which DESTROY cells reach arti [`limits::DESTROY_HELD_MS`] late.
//!
//! tor-proto 0.47 ends a link, with every circuit in it, when a DESTROY comes for a circuit that
//! has just ended on our side and whose end the link's reactor has not handled yet (arti's issue
//! 269; the log says "Programming error"). Both sides often end a circuit for the same reason at
//! the same time, and a client can cause that on purpose. By the time that a held DESTROY is passed
//! on, the reactor has long known of such an end.
//!
//! ```text
//!   relay --> TLS --> [ RELAY | DESTROY 7 | RELAY ] --> [ RELAY | PADDING | RELAY ] --> reactor
//!                             '--- held --------------------- DESTROY 7 ------------>'
//! ```
//!
//! No cell moves: a PADDING cell, which the reactor ignores, takes the DESTROY's place. Cells are
//! as in tor-spec, "Cell format". [`super::link_tls`] puts this stream before arti.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::io::AsyncRead;

use crate::limits;
use crate::time::{self, Sleep};

/// A cell of fixed length: circuit ID, command, 509 bytes.
const CELL_BYTES: usize = 514;
/// The longest start of a cell that tells its length: circuit ID, command, length.
pub(super) const START_BYTES: usize = 7;
const PADDING: u8 = 0;
pub(super) const DESTROY: u8 = 4;
/// The command VERSIONS, of the one cell below 128 that has a length.
const VERSIONS: u8 = 7;
/// From this command on, cells have a length.
const VARIABLE: u8 = 128;

/// The length of a cell, by its start: a circuit ID of `id_bytes`, and three bytes more.
pub(super) fn cell_bytes(start: &[u8], id_bytes: usize) -> usize {
    let command = start[id_bytes];
    if command == VERSIONS || command >= VARIABLE {
        let length = u16::from_be_bytes([start[id_bytes + 1], start[id_bytes + 2]]);
        return id_bytes + 3 + usize::from(length);
    }
    id_bytes + 1 + 509
}

/// A DESTROY that arti does not know of yet.
struct HeldCell {
    /// Circuit ID, command and reason.
    cell: [u8; 6],
    due: Instant,
}

/// Which cell the link is at.
struct Cells {
    /// Bytes of a circuit ID: 2 in the first cell, VERSIONS; 4 in all others.
    id_bytes: usize,
    /// Bytes of the current cell that are still to come.
    rest: usize,
    /// The next cell as far as it has come, where that does not tell its length yet.
    start: Vec<u8>,
    /// Those that are held, the oldest first.
    held: VecDeque<HeldCell>,
}

impl Cells {
    fn new() -> Cells {
        let start = Vec::with_capacity(START_BYTES);
        Cells { id_bytes: 2, rest: 0, start, held: VecDeque::new() }
    }

    /// Take the DESTROYs out of what has come. Returns how many of the `bytes` arti gets now; those
    /// after them are in `start`.
    fn hold(&mut self, bytes: &mut [u8], now: Instant) -> usize {
        let mut at = 0;
        loop {
            let current = self.rest.min(bytes.len() - at);
            self.rest -= current;
            at += current;
            let next = &mut bytes[at..];
            if next.len() < self.id_bytes + 3 {
                self.start.extend_from_slice(next);
                return at;
            }
            self.rest = self.begin(next, now);
        }
    }

    /// The length of the cell that begins here; a DESTROY becomes a PADDING.
    fn begin(&mut self, cell: &mut [u8], now: Instant) -> usize {
        let id_bytes = std::mem::replace(&mut self.id_bytes, 4);
        if cell[id_bytes] == DESTROY && id_bytes == 4 {
            let mut held = [0; 6];
            held.copy_from_slice(&cell[..6]);
            let due = now + Duration::from_millis(limits::DESTROY_HELD_MS);
            self.held.push_back(HeldCell { cell: held, due });
            cell[..6].fill(PADDING);
        }
        cell_bytes(cell, id_bytes)
    }

    /// When arti gets the oldest that is held: at once when there are too many.
    fn due(&self, now: Instant) -> Option<Instant> {
        let oldest = self.held.front()?;
        Some(if self.held.len() > limits::DESTROYS_HELD_MAX { now } else { oldest.due })
    }

    /// Give those that are due, between two cells; how many bytes these are.
    fn give(&mut self, wanted: &mut [u8], now: Instant) -> usize {
        let mut given = 0;
        while self.due(now).is_some_and(|due| due <= now)
            && let Some(cell) = wanted.get_mut(given..given + CELL_BYTES)
            && let Some(held) = self.held.pop_front()
        {
            cell.fill(0);
            cell[..held.cell.len()].copy_from_slice(&held.cell);
            given += CELL_BYTES;
        }
        given
    }
}

/// Reads a link's stream, and holds its DESTROYs.
pub(super) struct LateDestroy<S> {
    /// The stream, to which arti writes directly.
    pub(super) tls: S,
    cells: Cells,
    /// Ready when a DESTROY is due, and when that is.
    timer: Option<(Instant, Sleep)>,
}

impl<S> LateDestroy<S> {
    pub(super) fn new(tls: S) -> LateDestroy<S> {
        LateDestroy { tls, cells: Cells::new(), timer: None }
    }

    /// Ready when a DESTROY is due.
    fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(due) = self.cells.due(time::now()) else { return Poll::Pending };
        let (set, timer) = self.timer.get_or_insert_with(|| (due, time::sleep_until(due)));
        if *set != due {
            timer.reset(due);
            *set = due;
        }
        ready!(Pin::new(timer).poll(cx));
        self.timer = None;
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LateDestroy<S> {
    /// Fails for less room than a cell needs; arti has 8 KiB.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        wanted: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if wanted.len() < CELL_BYTES {
            return Poll::Ready(Err(io::ErrorKind::InvalidInput.into()));
        }
        loop {
            let now = time::now();
            let is_due = this.cells.due(now).is_some_and(|due| due <= now);
            if is_due && this.cells.rest == 0 {
                return Poll::Ready(Ok(this.cells.give(wanted, now)));
            }
            // One that is due comes right after the current cell.
            let room = if is_due { this.cells.rest.min(wanted.len()) } else { wanted.len() };
            let begun = this.cells.start.len();
            wanted[..begun].copy_from_slice(&this.cells.start);
            match Pin::new(&mut this.tls).poll_read(cx, &mut wanted[begun..room]) {
                Poll::Ready(Ok(length)) => {
                    this.cells.start.clear();
                    if length == 0 {
                        return Poll::Ready(Ok(begun));
                    }
                    let whole = this.cells.hold(&mut wanted[..begun + length], now);
                    if whole > 0 {
                        return Poll::Ready(Ok(whole));
                    }
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending if is_due => return Poll::Pending,
                Poll::Pending => ready!(this.poll_due(cx)),
            }
        }
    }
}

#[cfg(test)]
mod tests;
