//! Bounds the bytes that wait for a link whose relay or path is slower than the cores. The link's
//! task and the engines' ports share one [`SendBudget`].
//!
//! Cells that have left their engine keep their order. So a short answer waits for all bytes that
//! are queued before it: in the link's messages, in the ring and in the kernel. The *budget* is the
//! number of bytes that the link sends in [`limits::BUDGET_MS`]. The messages may hold the whole
//! budget. The ring and the kernel may each hold half of the budget.
//!
//! ```text
//!   engines --> the link's messages --> ring (io_uring) --> kernel --> relay
//! ```
//!
//! Once the budget is used up, downloads (*bulk* cells) wait in their engines. *Urgent* cells, such
//! as handshakes and short answers, need no share of the budget, and so pass the downloads.
//!
//! The link's task measures the rate only while the kernel has unsent bytes. So a core that is
//! short of CPU time never lowers a budget.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::{Duration, Instant};

use crossbeam_queue::SegQueue;
use rustbalance_circuit::cell::CELL_BYTES;

use crate::limits;

/// The budget of one link, and the ports that wait for a share of it.
pub(super) struct SendBudget {
    /// The budget. Written by the link's task.
    bytes: AtomicUsize,
    /// The bytes of bulk batches in the link's messages. Ports add, and the task subtracts.
    queued_bytes: AtomicUsize,
    /// The numbers of the ports that wait for a *turn*: the permission to send one bulk batch.
    /// Holds each port at most once.
    waiting: SegQueue<u32>,
}

/// The state of a link at one moment.
#[derive(Clone, Copy)]
pub(super) struct RateSample {
    pub(super) at: Instant,
    /// All bytes that the socket has taken so far.
    pub(super) sent_bytes: u64,
    /// Whether the kernel had [`SendBudget::kernel_full_bytes`] unsent.
    pub(super) is_kernel_full: bool,
}

impl Default for SendBudget {
    fn default() -> SendBudget {
        SendBudget {
            bytes: AtomicUsize::new(limits::BUDGET_BYTES_MAX),
            queued_bytes: AtomicUsize::new(0),
            waiting: SegQueue::new(),
        }
    }
}

impl SendBudget {
    /// Returns the bytes that a batch may have, and that the ring and the kernel may each hold.
    pub(super) fn half_bytes(&self) -> usize {
        self.bytes.load(Relaxed) / 2
    }

    /// Returns the number of unsent bytes at which the kernel counts as full. That is half of what
    /// the kernel may hold, because it accepts further bytes only below that mark.
    pub(super) fn kernel_full_bytes(&self) -> usize {
        (self.half_bytes() / 2).min(limits::KERNEL_FULL_BYTES_MAX)
    }

    pub(super) fn batch_cells_max(&self) -> usize {
        (self.half_bytes() / CELL_BYTES).min(limits::BATCH_CELLS_MAX)
    }

    /// Whether a port may send a bulk batch without waiting for a turn.
    pub(super) fn is_free(&self) -> bool {
        self.waiting.is_empty() && self.queued_bytes.load(SeqCst) < self.bytes.load(Relaxed)
    }

    pub(super) fn note_queued(&self, bytes: usize) {
        self.queued_bytes.fetch_add(bytes, SeqCst);
    }

    pub(super) fn note_dequeued(&self, bytes: usize) {
        self.queued_bytes.fetch_sub(bytes, SeqCst);
    }

    /// Adds a port to those that wait. The caller must then wake the link's task.
    pub(super) fn wait_for_turn(&self, port: u32) {
        self.waiting.push(port);
    }

    /// Returns the ports whose turn it is: the longest waiting, as many as the unused budget
    /// allows.
    pub(super) fn take_turns(&self) -> impl Iterator<Item = u32> {
        let free_bytes = self.bytes.load(Relaxed).saturating_sub(self.queued_bytes.load(SeqCst));
        let turns = free_bytes.div_ceil(self.batch_cells_max() * CELL_BYTES);
        std::iter::from_fn(|| self.waiting.pop()).take(turns)
    }

    /// Sets the budget from the link's last two samples. While the kernel stays full, the budget
    /// follows the measured rate. Otherwise the link could send more, and the budget grows
    /// fourfold.
    pub(super) fn adjust(&self, previous: Option<RateSample>, current: RateSample) {
        let span_max = Duration::from_millis(limits::RATE_SAMPLE_MS.end);
        let bytes = match previous {
            _ if !current.is_kernel_full => 4 * self.bytes.load(Relaxed),
            Some(previous) if previous.is_kernel_full && current.at - previous.at <= span_max => {
                let share = Duration::from_millis(limits::BUDGET_MS)
                    .div_duration_f64(current.at - previous.at);
                ((current.sent_bytes - previous.sent_bytes) as f64 * share) as usize
            }
            // The link may have been idle since the previous sample.
            _ => return,
        };
        self.bytes.store(bytes.clamp(limits::BUDGET_BYTES_MIN, limits::BUDGET_BYTES_MAX), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{Duration, RateSample, SendBudget, limits};

    /// Returns the budget after samples: each has its time in ms, the kB so far, and whether the
    /// kernel was full.
    fn budget_after(samples: &[(u64, u64, bool)]) -> SendBudget {
        let start = clock::now();
        let budget = SendBudget::default();
        let mut previous = None;
        for &(ms, kb, is_kernel_full) in samples {
            let at = start + Duration::from_millis(ms);
            let current = RateSample { at, sent_bytes: 1000 * kb, is_kernel_full };
            budget.adjust(previous.replace(current), current);
        }
        budget
    }

    #[test]
    fn the_budget_follows_the_rate_only_while_the_kernel_stays_full() {
        let bytes = |samples: &[_]| 2 * budget_after(samples).half_bytes();
        assert_eq!(bytes(&[(0, 0, true), (160, 1600, true)]), 100_000);
        assert_eq!(bytes(&[(0, 0, true), (160, 1600, true), (260, 1601, false)]), 400_000);
        assert_eq!(bytes(&[(0, 0, true), (100, 0, true)]), limits::BUDGET_BYTES_MIN);
        for not_the_links_rate in [
            [(0, 0, false), (100, 1, false)],
            [(0, 0, false), (100, 1, true)],
            [(0, 0, true), (60_000, 1, true)],
        ] {
            assert_eq!(bytes(&not_the_links_rate), limits::BUDGET_BYTES_MAX);
        }
    }

    #[test]
    fn ports_get_turns_in_order_and_only_while_the_budget_lasts() {
        let budget = budget_after(&[(0, 0, true), (100, 0, true)]);
        assert!(budget.is_free());
        budget.note_queued(limits::BUDGET_BYTES_MIN);
        assert!(!budget.is_free());
        (1..=4).for_each(|port| budget.wait_for_turn(port));
        assert_eq!(budget.take_turns().count(), 0);
        budget.note_dequeued(1);
        assert_eq!(Vec::from_iter(budget.take_turns()), [1]);
        budget.note_dequeued(limits::BUDGET_BYTES_MIN - 1);
        assert!(!budget.is_free(), "no port passes those that wait");
        assert_eq!(Vec::from_iter(budget.take_turns()), [2, 3]);
    }
}
