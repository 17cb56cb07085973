//! Cells for a link: circuits take turns, and each batch is encrypted layer by layer.

use std::time::{Duration, Instant};

use super::{Batch, Engine, Timer, client, wake_writer};
use crate::cell::{BODY_AT, Cell};
use crate::crypto::{self, Run, Tag};
use crate::event::{CircuitKey, LinkKey};
use crate::limits;
use crate::message::command;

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
        let Some(state) = self.links.get_mut(link.0) else { return };
        let count = state.control.len().min(cells_max.saturating_sub(cells.len()));
        cells.extend(state.control.drain(..count));
        let mut batch = std::mem::take(&mut self.batch);
        while cells.len() < cells_max && self.has_cells(link) {
            self.take_turns(link, cells, cells_max, &mut batch);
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
        self.batch = batch;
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
        let (room, writers) = (client.room(), client.writers.len());
        if room == 0 || writers == 0 {
            return;
        }
        let turn = (writers > 1).then(|| room.div_ceil(writers));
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
