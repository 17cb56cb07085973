//! A circuit engine's end of a link that it shares with arti and other engines. Through its
//! [`LinkPort`], the engine receives the cells of its circuits, and sends cells in batches.
//!
//! *Credits* limit how far a port can run ahead of the link's task. A port spends one credit when
//! it queues a batch for the task. The task returns the credit when it has sent the batch. A port
//! on the task's own core sends directly, and spends a credit only if it has to wait afterwards.
//!
//! A batch with downloads (*bulk*) also needs a share of the link's [budget](super::budget). An
//! *urgent* batch needs none, and may spend the port's last credit. A bulk batch may spend that
//! credit only in its turn at the budget, or right after an urgent batch. Otherwise an engine that
//! always has urgent batches waiting would leave a full link to the downloads of other engines.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use crossbeam_queue::SegQueue;
use rustbalance_circuit::cell::CELL_BYTES;
use rustbalance_runtime::current_core;
use rustbalance_runtime::ring::pool;

use super::engine_queues::PortState;
use super::{PortMessage, SharedLink};
use crate::limits;
use crate::tls::sealed_bytes_max;

/// An engine's attachment to a link. Dropping it destroys the engine's circuits on the link.
pub struct LinkPort {
    link: Arc<SharedLink>,
    number: u32,
    state: Arc<PortState>,
    /// Whether the engine runs on the same core as the link's task, and so can send directly.
    is_local: bool,
    /// Whether the last batch was queued for the link's task. A direct send must not overtake it.
    has_queued: AtomicBool,
    /// Whether the last batch was urgent.
    was_urgent: AtomicBool,
}

/// The credits of a port on the link's core: usually one for bulk, and one for an urgent batch.
const LOCAL_CREDITS: usize = 2;

impl LinkPort {
    /// Attaches an engine on the calling core. Returns `None` if the link has closed or has too
    /// many ports. `engine_waker` is woken when cells arrive, when the link has room, and when the
    /// link closes.
    ///
    /// From now on the link, rather than arti, times the PADDING cells. `padding_range` is the
    /// shortest and the longest idle time before such a cell.
    pub fn attach(
        link: &Arc<SharedLink>,
        padding_range: (Duration, Duration),
        engine_waker: Waker,
    ) -> Option<LinkPort> {
        let is_local = current_core() == Some(link.owner);
        let credits = if is_local { LOCAL_CREDITS } else { limits::BATCHES_OUTWARD_MAX + 1 };
        let state = Arc::new(PortState {
            inward: SegQueue::new(),
            inward_bytes: AtomicUsize::new(0),
            credits: AtomicUsize::new(credits),
            wants_turn: AtomicBool::new(false),
            has_turn: AtomicBool::new(false),
            engine_waker,
        });
        let number = link.connection.lock().as_mut()?.attach(&state, padding_range)?;
        link.task_waker.wake();
        Some(LinkPort {
            link: Arc::clone(link),
            number,
            state,
            is_local,
            has_queued: AtomicBool::new(false),
            was_urgent: AtomicBool::new(false),
        })
    }

    /// Passes the received cells to `read`, one or more whole cells in each call. Returns whether
    /// the link is still open.
    pub fn receive(&self, mut read: impl FnMut(Bytes)) -> bool {
        let is_open = !self.link.is_closed();
        let PortState { inward, inward_bytes, .. } = &*self.state;
        let mut bytes = 0;
        for cells in std::iter::from_fn(|| inward.pop()).take(inward.len()) {
            bytes += cells.len();
            read(cells);
        }
        if inward_bytes.fetch_sub(bytes, Ordering::SeqCst) >= limits::UNDELIVERED_BYTES_MAX {
            self.link.task_waker.wake();
        }
        is_open
    }

    /// Whether the link accepts a bulk batch now. If not, the engine is woken when the link does.
    pub fn has_room(&self) -> bool {
        let PortState { credits, wants_turn, has_turn, .. } = &*self.state;
        let credits = credits.load(Ordering::SeqCst);
        if credits == 0 {
            return false;
        }
        // A port that has asked for a turn at the budget must wait for that turn.
        if wants_turn.load(Ordering::Relaxed) {
            return has_turn.load(Ordering::SeqCst);
        }
        let is_free = self.link.budget.is_free();
        if !is_free {
            wants_turn.store(true, Ordering::Relaxed);
            self.link.budget.wait_for_turn(self.number);
            self.link.task_waker.wake();
        }
        is_free && (credits > 1 || self.was_urgent.load(Ordering::Relaxed))
    }

    /// Whether the link accepts an urgent batch now.
    pub fn has_urgent_room(&self) -> bool {
        self.state.credits.load(Ordering::SeqCst) > 0
    }

    /// Returns the most cells that the next batch should have: fewer on a slow link.
    pub fn batch_cells_max(&self) -> usize {
        self.link.budget.batch_cells_max()
    }

    /// Returns an empty buffer with capacity for `cells` cells and their TLS overhead.
    pub fn batch(cells: usize) -> Vec<u8> {
        pool::take(sealed_bytes_max(cells * CELL_BYTES))
    }

    /// Sends a bulk batch of whole cells. The caller must check [`Self::has_room`] first.
    pub fn send(&self, batch: Vec<u8>) {
        if self.state.wants_turn.load(Ordering::Relaxed)
            && self.state.has_turn.swap(false, Ordering::SeqCst)
        {
            self.state.wants_turn.store(false, Ordering::Relaxed);
        }
        self.was_urgent.store(false, Ordering::Relaxed);
        let bytes = batch.len();
        self.send_counted(batch, bytes);
    }

    /// Sends an urgent batch of whole cells. The caller must check [`Self::has_urgent_room`] first.
    pub fn send_urgent(&self, batch: Vec<u8>) {
        self.was_urgent.store(true, Ordering::Relaxed);
        self.send_counted(batch, 0);
    }

    /// Sends a batch, of which `counted_bytes` count towards the budget while it waits.
    fn send_counted(&self, batch: Vec<u8>, counted_bytes: usize) {
        // With all credits back, the task has sent every batch that this port has queued.
        let is_in_order = !self.has_queued.load(Ordering::Relaxed)
            || self.state.credits.load(Ordering::SeqCst) == LOCAL_CREDITS;
        let message = if self.is_local
            && is_in_order
            && let Some(connection) = &mut *self.link.connection.lock()
            && !connection.is_handing_over()
        {
            self.has_queued.store(false, Ordering::Relaxed);
            connection.send_for_engine(self.number, batch);
            let task_has_work = !self.link.messages.is_empty()
                || self.link.pipe_changed.load(Ordering::SeqCst)
                || connection.parties.engines.has_ports_to_wake();
            // A direct send costs no credit, unless the engine has to wait: for room in the socket,
            // or for the link's task to do its pending work.
            if connection.stream.has_room() && !task_has_work {
                return;
            }
            PortMessage::SentDirectly
        } else {
            self.has_queued.store(true, Ordering::Relaxed);
            self.link.budget.note_queued(counted_bytes);
            PortMessage::Cells(batch, counted_bytes)
        };
        self.state.credits.fetch_sub(1, Ordering::SeqCst);
        self.notify_task(message);
    }

    fn notify_task(&self, message: PortMessage) {
        self.link.messages.push((self.number, message));
        self.link.task_waker.wake();
    }
}

impl Drop for LinkPort {
    fn drop(&mut self) {
        self.notify_task(PortMessage::Detach);
    }
}
