//! A circuit engine's end of a link that it shares with arti and other engines. Through its
//! [`LinkPort`], the engine receives the cells of its circuits, and sends cells in batches.
//!
//! *Credits* limit how far a port can run ahead of the link's task. A port spends one credit when
//! it queues a batch for the task. The task returns the credit when it has sent the batch. A port
//! on the task's own core sends directly, and spends a credit only if it has to wait afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use crossbeam_queue::SegQueue;
use rustbalance_circuit::cell::CELL_BYTES;
use rustbalance_runtime::current_core;
use rustbalance_runtime::ring::pool;

use super::parties::PortState;
use super::{PortMessage, SharedLink};
use crate::limits;

/// An engine's attachment to a link. Dropping it destroys the engine's circuits on the link.
pub struct LinkPort {
    link: Arc<SharedLink>,
    number: u32,
    state: Arc<PortState>,
    /// Whether the engine runs on the same core as the link's task, and so can send directly.
    is_local: bool,
}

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
        let state = Arc::new(PortState {
            inward: SegQueue::new(),
            inward_bytes: AtomicUsize::new(0),
            credits: AtomicUsize::new(if is_local { 1 } else { limits::BATCHES_OUTWARD_MAX }),
            engine_waker,
        });
        let number = link.connection().as_mut()?.attach(&state, padding_range)?;
        link.task_waker.wake();
        Some(LinkPort { link: Arc::clone(link), number, state, is_local })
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

    /// Whether the link accepts a batch now.
    pub fn has_room(&self) -> bool {
        self.state.credits.load(Ordering::SeqCst) > 0
    }

    /// Returns an empty buffer with capacity for `cells` cells and their TLS overhead.
    pub fn batch(cells: usize) -> Vec<u8> {
        pool::take(cells * CELL_BYTES + limits::BATCH_TLS_BYTES_MAX)
    }

    /// Sends a batch of whole cells. The caller must check [`Self::has_room`] first.
    pub fn send(&self, batch: Vec<u8>) {
        let message = if self.is_local
            && let Some(connection) = &mut *self.link.connection()
            && !connection.is_handing_over()
        {
            connection.send_for_engine(self.number, batch);
            let task_has_work = !self.link.messages.is_empty()
                || self.link.pipe_changed.load(Ordering::SeqCst)
                || connection.parties.has_ports_to_wake();
            // A direct send costs no credit, unless the engine has to wait: for room in the socket,
            // or for the link's task to do its pending work.
            if connection.stream.has_room() && !task_has_work {
                return;
            }
            PortMessage::SentDirectly
        } else {
            PortMessage::Cells(batch)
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
