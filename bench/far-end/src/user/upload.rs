//! The sending side of a user: a fixed window of DATA cells, XON and XOFF (proposal 324).
//!
//! Uploads are sealed before the clock starts, so the far end is faster than any service.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use rustbalance_circuit::cell::{CELL_BYTES, Cell};
use rustbalance_circuit::crypto::{Run, Tag, seal};
use rustbalance_circuit::message::{DATA_AT, DATA_BYTES_MAX, Message, command};
use rustbalance_fake_relay::{SENDME_CELLS, add_all};

use super::{Request, SENDME_HEADER, Users};

/// SENDMEs that the service may owe a user: the public network's least window, 124 cells.
const OWED_SENDMES_MAX: usize = 4;
/// Users of one batch, each with the cells of one SENDME.
const BATCH_USERS: usize = 8;
/// Bytes of all uploads of a command, which are in memory at once.
const SEALED_BYTES_MAX: u64 = 1 << 30;

/// Sealed DATA cells, of which only the last can call for a SENDME.
pub(crate) struct Burst {
    cells: Vec<Cell>,
    last_tag: Tag,
}

/// The DATA cells of a circuit that the service has not acknowledged.
#[derive(Default)]
pub(crate) struct Window {
    /// Cells since the last one that calls for a SENDME.
    cells: u8,
    /// The tags that the next SENDMEs must quote.
    tags: VecDeque<Tag>,
}

impl Window {
    pub(crate) fn note_sent(&mut self, cells: u8, last_tag: Tag) {
        self.cells = (self.cells + cells) % SENDME_CELLS;
        if self.cells == 0 {
            self.tags.push_back(last_tag);
        }
    }

    pub(crate) fn acknowledge(&mut self, sendme: &[u8]) -> Result<()> {
        let tag = self.tags.pop_front().context("a SENDME acknowledges nothing")?;
        ensure!(sendme.strip_prefix(&SENDME_HEADER) == Some(&tag), "a SENDME has a wrong tag");
        Ok(())
    }
}

impl Users {
    /// Begins an upload for each of these users, and returns the instant when all were sealed.
    pub(crate) fn begin_uploads(&mut self, users: Range<usize>, bytes: u64) -> Result<Instant> {
        let total = bytes.saturating_mul(users.len() as u64);
        ensure!(total <= SEALED_BYTES_MAX, "upload at most {SEALED_BYTES_MAX} bytes in all");
        for number in users.clone() {
            self.begin(number, Request::Upload(bytes), Instant::now())?;
        }
        for first in users.clone().step_by(BATCH_USERS) {
            while self.seal_bursts(first..users.end.min(first + BATCH_USERS)) {}
        }
        let now = Instant::now();
        for transfer in self.joined.iter_mut().filter_map(|user| user.transfer.as_mut()) {
            transfer.began = now;
        }
        Ok(now)
    }

    /// Sends as much of a user's upload as its window and its stream allow.
    pub(super) fn send_bursts(&mut self, number: usize) {
        let user = &mut self.joined[number];
        let Some(transfer) = &mut user.transfer else { return };
        while !transfer.is_stopped
            && user.window.tags.len() < OWED_SENDMES_MAX
            && let Some(Burst { cells, last_tag }) = transfer.sealed.pop_front()
        {
            user.window.note_sent(cells.len() as u8, last_tag);
            self.outgoing.extend(cells.iter().map(|cell| (user.link, *cell)));
        }
    }

    /// Seals the next burst of each of these users in one batch; `false` if none had one.
    fn seal_bursts(&mut self, users: Range<usize>) -> bool {
        self.cells.clear();
        let (numbers, mut runs): (Vec<usize>, Vec<Run>) =
            users.filter_map(|number| Some((number, self.cut_cells(number)?))).unzip();
        self.tags.resize(self.cells.len(), Tag::default());
        seal(&mut runs, &mut self.cells, &mut self.tags);
        for (number, Run { hop, cells, .. }) in numbers.into_iter().zip(runs) {
            let user = &mut self.joined[number];
            user.hop = Some(hop);
            let last_tag = self.tags[cells.end - 1];
            let mut cells = self.cells[cells].to_vec();
            add_all(&mut user.layers, &mut cells);
            let transfer = user.transfer.as_mut().expect("cells are cut from a transfer");
            transfer.sealed.push_back(Burst { cells, last_tag });
        }
        !self.cells.is_empty()
    }

    /// Appends a user's cells to the batch, up to the next one that calls for a SENDME.
    fn cut_cells(&mut self, number: usize) -> Option<Run> {
        let user = &mut self.joined[number];
        let transfer = user.transfer.as_mut().filter(|transfer| !transfer.unsealed.is_empty())?;
        let unsealed = &mut transfer.unsealed;
        let earlier_cells = if transfer.sealed.is_empty() { user.window.cells } else { 0 };
        let bytes_max = u64::from(SENDME_CELLS - earlier_cells) * DATA_BYTES_MAX as u64;
        let bytes = self.content.at(unsealed.start, bytes_max.min(unsealed.end - unsealed.start));
        unsealed.start += bytes.len() as u64;
        let start = self.cells.len();
        self.cells.extend(bytes.chunks(DATA_BYTES_MAX).map(|data| {
            let message = Message { command: command::DATA, stream: user.stream, data };
            let mut cell = [0; CELL_BYTES];
            cell[..DATA_AT].copy_from_slice(&message.header(user.circuit));
            cell[DATA_AT..][..data.len()].copy_from_slice(data);
            cell
        }));
        Some(user.lend_hop(start..self.cells.len()))
    }
}
