//! Cells for a link: circuits take turns, and each batch is encrypted layer by layer.

use std::time::{Duration, Instant};

use super::{Batch, Engine, Timer, client, wait_for_pacing, wake_writer};
use crate::cell::{BODY_AT, CELL_BYTES, Cell};
use crate::crypto::{self, Run, Tag};
use crate::event::{CircuitKey, LinkKey};
use crate::message::command;
use crate::{copy, limits};

impl Engine {
    /// Whether [`Engine::transmit`] may have cells for this link.
    pub fn has_cells(&self, link: LinkKey) -> bool {
        self.links.get(link.0).is_some_and(|link| link.control.len() + link.ready.len() > 0)
    }

    /// A link that has got cells since it was last named here: thousands of links cost no search.
    pub fn poll_link(&mut self) -> Option<LinkKey> {
        let key = self.sendable.pop_front()?;
        self.links.get_mut(key.0)?.is_listed = false;
        Some(key)
    }

    /// Whether [`Engine::poll_link`] would name a link.
    pub fn has_links_to_poll(&self) -> bool {
        !self.sendable.is_empty()
    }

    /// Append encrypted cells until `cells` has `cells_max`. They have to reach the link, in order.
    pub fn transmit(
        &mut self,
        link: LinkKey,
        cells: &mut Vec<Cell>,
        cells_max: usize,
        now: Instant,
    ) {
        self.take_control(link, cells, cells_max);
        let mut batch = std::mem::take(&mut self.batch);
        while cells.len() < cells_max && self.has_cells(link) {
            self.take_turns(link, cells, cells_max, &mut batch);
            self.encrypt(cells, &mut batch, now);
        }
        self.batch = batch;
    }

    /// [`Engine::transmit`] for several links. The vector code takes no longer for four circuits
    /// than for one, so links with few circuits each are encrypted together.
    pub fn transmit_together(
        &mut self,
        batches: &mut [(LinkKey, Vec<Cell>)],
        cells_max: usize,
        now: Instant,
    ) {
        for batches in batches.chunks_mut(limits::LINKS_TOGETHER_MAX) {
            let circuits = |link: LinkKey| self.links.get(link.0).map_or(0, |it| it.ready.len());
            let has_few = |link| (1..limits::LINKS_TOGETHER_MAX).contains(&circuits(link));
            let joins: [bool; limits::LINKS_TOGETHER_MAX] =
                std::array::from_fn(|at| batches.get(at).is_some_and(|(link, _)| has_few(*link)));
            if joins.iter().filter(|joins| **joins).count() > 1 {
                self.transmit_joined(batches, joins, cells_max, now);
            }
            for (link, cells) in batches {
                self.transmit(*link, cells, cells_max, now);
            }
        }
    }

    /// One turn for each circuit of the links that join, as one batch.
    fn transmit_joined(
        &mut self,
        batches: &mut [(LinkKey, Vec<Cell>)],
        joins: [bool; limits::LINKS_TOGETHER_MAX],
        cells_max: usize,
        now: Instant,
    ) {
        let mut batch = std::mem::take(&mut self.batch);
        let mut joined = std::mem::take(&mut batch.cells);
        joined.clear();
        joined.reserve(batches.len() * cells_max);
        let mut ranges = [const { 0..0 }; limits::LINKS_TOGETHER_MAX];
        for (at, (link, cells)) in batches.iter_mut().enumerate().filter(|(at, _)| joins[*at]) {
            self.take_control(*link, cells, cells_max);
            let (start, room) = (joined.len(), cells_max.saturating_sub(cells.len()));
            self.take_turns(*link, &mut joined, start + room, &mut batch);
            ranges[at] = start..joined.len();
        }
        self.encrypt(&mut joined, &mut batch, now);
        for ((_, cells), range) in batches.iter_mut().zip(ranges) {
            let pieces = joined[range].chunks(copy::PIECE_BYTES / CELL_BYTES);
            pieces.for_each(|piece| cells.extend_from_slice(piece));
        }
        batch.cells = joined;
        self.batch = batch;
    }

    /// Append the cells that build or end a link's circuits.
    fn take_control(&mut self, link: LinkKey, cells: &mut Vec<Cell>, cells_max: usize) {
        let Some(link) = self.links.get_mut(link.0) else { return };
        let count = link.control.len().min(cells_max.saturating_sub(cells.len()));
        cells.extend(link.control.drain(..count));
    }

    /// Add all layers to the batch's runs, and give their circuits the hops back.
    fn encrypt(&mut self, cells: &mut [Cell], batch: &mut Batch, now: Instant) {
        batch.tags.resize(cells.len(), Tag::default());
        crypto::seal(&mut batch.runs, cells, &mut batch.tags);
        for (run, (key, _)) in batch.runs.drain(..).zip(batch.circuits.drain(..)) {
            let Some(circuit) = self.circuits.get_mut(key.0) else { continue };
            let Some(client) = &mut circuit.client else { continue };
            for at in run.cells.clone().filter(|at| batch.is_data[*at]) {
                client.window.note_sent(&batch.tags[at], now);
            }
            let sealed = &mut cells[run.cells];
            circuit.layers.iter_mut().rev().for_each(|layer| layer.encrypt(sealed));
            (client.hop, client.is_listed, client.served_at) = (Some(run.hop), false, now);
            self.wake_writers(key, now);
            self.list_for_link(key, now);
        }
    }

    /// Give the circuits with cells one turn each, of an equal share of the batch.
    fn take_turns(
        &mut self,
        link: LinkKey,
        cells: &mut Vec<Cell>,
        cells_max: usize,
        batch: &mut Batch,
    ) {
        let Some(link) = self.links.get_mut(link.0) else { return };
        if cells.capacity() < cells_max {
            // A vector that grew between two turns would leave plaintext behind.
            let ready = link.ready.iter().filter_map(|key| self.circuits.get(key.0));
            let clients = ready.filter_map(|circuit| circuit.client.as_ref()).take(cells_max);
            let queued: usize = clients.map(|client| client.queued_cells()).sum();
            cells.reserve(queued.min(cells_max - cells.len()));
        }
        let share = (cells_max - cells.len()).div_ceil(link.ready.len().max(1));
        let quantum = share.max(limits::QUANTUM_CELLS_MIN);
        while cells.len() < cells_max
            && let Some(key) = link.ready.pop_front()
        {
            let Some(client) = client(&mut self.circuits, key) else { continue };
            let Some(hop) = client.hop.take() else { continue };
            let start = cells.len();
            client.dequeue(quantum.min(cells_max - start), cells, &mut self.memory, &mut self.rng);
            batch.is_data.resize(start, false);
            batch.is_data.extend(cells[start..].iter().map(|cell| cell[BODY_AT] == command::DATA));
            batch.runs.push(Run { hop, cells: start..cells.len(), recognized: 0 });
            batch.circuits.push((key, None));
        }
    }

    /// Have a circuit wait for its turn on the link, if it has cells.
    pub(super) fn list_for_link(&mut self, key: CircuitKey, now: Instant) {
        if let Some(circuit) = self.circuits.get_mut(key.0)
            && let Some(client) = &mut circuit.client
            && !client.is_listed
            && client.queued_cells() > 0
            && let Some(link) = self.links.get_mut(circuit.link.0)
        {
            (client.is_listed, client.served_at) = (true, now);
            link.ready.push_back(key);
            link.list(circuit.link, &mut self.sendable);
        }
    }

    /// Share a circuit's room among the streams that wait for it, in their order.
    pub(super) fn wake_writers(&mut self, key: CircuitKey, now: Instant) {
        let Some(client) = client(&mut self.circuits, key) else { return };
        wait_for_pacing(key, client, &mut self.timers, now);
        let (room, writers) = (client.room(now), client.writers.len());
        let is_early = client.queued_cells() > limits::QUEUED_DATA_CELLS_LOW
            || client.window.paced_until(now).is_some();
        if room == 0 || writers == 0 || is_early {
            return;
        }
        let turn = (writers > 1).then(|| (room / writers).max(1));
        for key in client.writers.drain(..room.min(writers)) {
            let Some(stream) = self.streams.get_mut(key.0) else { continue };
            (stream.is_queued, stream.turn) = (false, turn);
            wake_writer(key, stream, &mut self.events);
        }
        if !client.writers.is_empty() && !std::mem::replace(&mut client.has_timer, true) {
            let at = now + Duration::from_millis(limits::TURN_MS_MAX);
            self.timers.insert((at, Timer::Turn(key)));
        }
    }
}
