//! The send queue of one circuit. Its cells are not yet padded or encrypted. They wait here until
//! the engine moves them into a *batch*: the bytes of the next write to the circuit's first relay.
//!
//! ```text
//!   copied:  [ CONNECTED ]                  [ DATA, not full ] [ END ]
//!   shared:                [ DATA DATA ... ]
//! ```
//!
//! The queue has two parts, which the drawing shows in sending order, from left to right.
//! Ordinarily a cell is *copied* into the queue. The full DATA cells of a large write are *shared*:
//! their bytes stay in the writer's buffer. They are copied only once, from there directly into the
//! batch.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use rand::Rng;

use crate::buffer::{BufferMemory, StreamBuffer};
use crate::cell::{CELL_BYTES, Cell};
use crate::message::{self, DATA_AT, DATA_BYTES_MAX, Message, command};

/// A FIFO queue of cells.
pub(crate) struct CellQueue {
    /// The circuit ID for the cells' headers.
    circuit_id: u32,
    /// Whole cells that were copied into the queue.
    copied: StreamBuffer,
    /// Cells whose bytes are still in their writers' buffers.
    shared: VecDeque<SharedCells>,
    /// The number of cells in `copied` and `shared` together.
    cells: usize,
}

/// Full DATA cells of one stream, whose bytes are still in the writer's buffer.
struct SharedCells {
    /// The number of copied cells that are sent between the previous shared cells and these.
    copied_before: usize,
    stream: u16,
    data: Bytes,
    /// The bytes that are charged to the engine's [`BufferMemory`] until these cells are sent.
    memory_bytes: usize,
}

impl CellQueue {
    pub(crate) fn new(circuit_id: u32) -> CellQueue {
        CellQueue { circuit_id, copied: StreamBuffer::default(), shared: VecDeque::new(), cells: 0 }
    }

    pub(crate) fn cells(&self) -> usize {
        self.cells
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.copied.capacity() + self.shared.iter().map(|cells| cells.memory_bytes).sum::<usize>()
    }

    /// Make room to copy this many cells.
    pub(crate) fn reserve(&mut self, cells: usize, memory: &mut BufferMemory) {
        self.copied.reserve(cells * CELL_BYTES, memory);
    }

    /// Append a cell with a message, and zeros after its data.
    pub(crate) fn push(&mut self, message: &Message<'_>, memory: &mut BufferMemory) {
        let copied = self.copied.reserve(CELL_BYTES, memory);
        let end = copied.len() + CELL_BYTES;
        copied.extend_from_slice(&message.header(self.circuit_id));
        copied.extend_from_slice(message.data);
        copied.resize(end, 0);
        self.cells += 1;
    }

    /// Put a cell with a message before all others.
    pub(crate) fn push_front(&mut self, message: &Message<'_>, memory: &mut BufferMemory) {
        self.push(message, memory);
        self.copied.as_mut_slice().rotate_right(CELL_BYTES);
        if let Some(first) = self.shared.front_mut() {
            first.copied_before += 1;
        }
    }

    /// Whether any cell fulfils `condition`, which gets the cell's command and stream ID.
    pub(crate) fn has_cell(&self, condition: impl Fn(u8, u16) -> bool) -> bool {
        let mut copied = self.copied.as_slice().as_chunks().0.iter().filter_map(Message::of_tor1);
        self.shared.iter().any(|cells| condition(command::DATA, cells.stream))
            || copied.any(|message| condition(message.command, message.stream))
    }

    /// Remove all cells of `stream`. Returns how many of them were DATA.
    pub(crate) fn remove_stream(&mut self, stream: u16, memory: &mut BufferMemory) -> usize {
        let (cells, _) = self.copied.as_mut_slice().as_chunks_mut::<CELL_BYTES>();
        let mut read = 0;
        let mut kept = 0;
        let mut removed_other = 0;
        // Moves the kept ones of the next `count` copied cells up; returns how many were kept.
        let mut compact = |count: usize| {
            let kept_before = kept;
            for _ in 0..count.min(cells.len() - read) {
                match Message::of_tor1(&cells[read]).filter(|message| message.stream == stream) {
                    Some(message) => removed_other += usize::from(message.command != command::DATA),
                    None => {
                        cells.copy_within(read..=read, kept);
                        kept += 1;
                    }
                }
                read += 1;
            }
            kept - kept_before
        };
        let mut copied_before = 0;
        self.shared.retain_mut(|cells| {
            copied_before += compact(cells.copied_before);
            let is_dropped = cells.stream == stream;
            if is_dropped {
                memory.used_bytes -= cells.memory_bytes;
            } else {
                cells.copied_before = std::mem::take(&mut copied_before);
            }
            !is_dropped
        });
        compact(usize::MAX);
        self.copied.truncate(kept * CELL_BYTES, memory);
        let shared: usize = self.shared.iter().map(|cells| cells.data.len() / DATA_BYTES_MAX).sum();
        std::mem::replace(&mut self.cells, kept + shared) - self.cells - removed_other
    }

    /// Append `data` as shared DATA cells, without copying it. Its length must be a multiple of a
    /// cell's capacity.
    pub(crate) fn push_shared(&mut self, stream: u16, data: Bytes) {
        debug_assert!(!data.is_empty() && data.len().is_multiple_of(DATA_BYTES_MAX));
        let earlier: usize = self.shared.iter().map(|cells| cells.copied_before).sum();
        let copied_before = self.copied.as_slice().len() / CELL_BYTES - earlier;
        self.cells += data.len() / DATA_BYTES_MAX;
        self.shared.push_back(SharedCells { copied_before, stream, data, memory_bytes: 0 });
    }

    /// Charge `bytes` to `memory` for the writer's buffer, which the queue keeps alive. The charge
    /// is released when the shared cells that were pushed last are sent.
    pub(crate) fn charge_shared(&mut self, bytes: usize, memory: &mut BufferMemory) {
        if let Some(last) = self.shared.back_mut() {
            last.memory_bytes += bytes;
            memory.used_bytes += bytes;
        }
    }

    /// Returns the last copied cell.
    pub(crate) fn last_copied(&mut self) -> Option<&mut Cell> {
        self.copied.as_mut_slice().last_chunk_mut()
    }

    /// Pad at most `cells_max` cells, and move them to a batch.
    pub(crate) fn take(
        &mut self,
        cells_max: usize,
        batch: &mut Vec<u8>,
        memory: &mut BufferMemory,
        rng: &mut impl Rng,
    ) {
        let mut remaining = cells_max.min(self.cells);
        self.cells -= remaining;
        while remaining > 0 {
            remaining -= match self.shared.front() {
                Some(SharedCells { copied_before: 0, .. }) => {
                    self.take_shared(remaining, batch, memory)
                }
                _ => self.take_copied(remaining, batch, memory, rng),
            };
        }
    }

    /// Free unused capacity.
    pub(crate) fn trim(&mut self) {
        self.shared.shrink_to_fit();
    }

    /// Drop all cells.
    pub(crate) fn close(mut self, memory: &mut BufferMemory) {
        self.copied.clear(memory);
        memory.used_bytes -= self.memory_bytes();
    }

    /// Move at most `count` copied cells to the batch, stopping at the next shared cells; returns
    /// how many.
    fn take_copied(
        &mut self,
        mut count: usize,
        batch: &mut Vec<u8>,
        memory: &mut BufferMemory,
        rng: &mut impl Rng,
    ) -> usize {
        if let Some(next) = self.shared.front_mut() {
            count = count.min(next.copied_before);
            next.copied_before -= count;
        }
        for cell in &mut self.copied.as_mut_slice().as_chunks_mut().0[..count] {
            message::pad(DATA_AT, cell, rng);
            batch.extend_from_slice(cell);
        }
        self.copied.consume(count * CELL_BYTES, memory);
        count
    }

    /// Build at most `cells_max` cells in the batch from the first entry of `shared`; returns how
    /// many.
    fn take_shared(
        &mut self,
        cells_max: usize,
        batch: &mut Vec<u8>,
        memory: &mut BufferMemory,
    ) -> usize {
        let first = &mut self.shared[0];
        let (cells, _) = first.data.as_chunks::<DATA_BYTES_MAX>();
        let count = cells.len().min(cells_max);
        let message = Message { command: command::DATA, stream: first.stream, data: &cells[0] };
        let header = message.header(self.circuit_id);
        for data in &cells[..count] {
            batch.extend_from_slice(&header);
            batch.extend_from_slice(data);
        }
        first.data.advance(count * DATA_BYTES_MAX);
        if first.data.is_empty() {
            memory.used_bytes -= first.memory_bytes;
            self.shared.pop_front();
        }
        count
    }
}
