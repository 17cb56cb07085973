//! Sets arti's memory quota, which limits the data in the queues of links, circuits and streams to
//! a part of the process's memory budget.
//!
//! When the quota is exceeded, tor-memquota closes the links, circuits and streams whose queues
//! hold data, starting with the oldest data. It stops when the counted usage is below a low-water
//! mark.
//!
//! The counted usage includes an *advance* for each end of each queue: an amount that is reserved
//! even if the queue is empty, and that takes no real memory. With many circuits, the advances
//! alone can exceed the low-water mark. Then every queue that holds a cell is closed, even the
//! queue of a link, and with it all circuits of that link. To prevent this, the quota and the mark
//! are raised and lowered with the number of circuits and streams.

use std::sync::Arc;

use rustbalance_link::CoreRuntime;
use tor_config::Reconfigure;
use tor_memquota::{MemoryQuotaTracker, StartupError};

use crate::config::queues::quota;
use crate::config::{ArtiSettings, report};
use crate::engine_memory::EngineMemory;
use crate::limits;

/// The quota for arti's queues. All stacks of a process share it.
#[derive(Clone, Debug)]
pub struct QueueQuota {
    /// Counts the bytes in the queues.
    pub(crate) tracker: Arc<MemoryQuotaTracker>,
    /// Bytes of data that the queues may hold; `None` if `[arti.system.memory]` decides.
    data_bytes_max: Option<u64>,
    /// The limit for the queues of our own circuit engines.
    pub(crate) engines: Arc<EngineMemory>,
}

impl QueueQuota {
    /// Create the quota from `settings`. Starts a task on the calling core.
    pub(crate) fn new(settings: &ArtiSettings) -> Result<QueueQuota, StartupError> {
        let tracker = MemoryQuotaTracker::new(&CoreRuntime, settings.memory().clone())?;
        let engines = settings.data_bytes_max().unwrap_or(limits::ENGINE_MEMORY_BYTES_DEFAULT);
        let engines = EngineMemory::new(engines);
        Ok(QueueQuota { tracker, data_bytes_max: settings.budget_bytes_max, engines })
    }

    /// Adjust the quota to the number of open circuits and streams: add room for the advance of
    /// each.
    ///
    /// Normally the largest possible advance is added. But the real advances may be smaller, and
    /// queued data can then fill the rest of the added room. So while the process exceeds its
    /// memory budget (`is_overrun`), only the smaller advance of a new circuit or stream is added.
    pub fn follow(&self, circuits_and_streams: u64, is_overrun: bool) {
        let advance = if is_overrun {
            limits::QUEUE_ADVANCES_BYTES_NEW
        } else {
            limits::QUEUE_ADVANCES_BYTES_MAX
        };
        let advances = circuits_and_streams.saturating_mul(advance);
        let quota = self.data_bytes_max.and_then(|bytes| quota(bytes, advances));
        let Some(quota) = quota else { return };
        if let Err(error) = self.tracker.reconfigure(quota, Reconfigure::AllOrNothing) {
            tracing::warn!("cannot change the quota of arti's queues: {}", report(&error));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::LocalPool;
    use futures::{FutureExt as _, SinkExt as _};
    use rustbalance_link::CoreRuntime;
    use tor_memquota::mq_queue::{ChannelSpec as _, MpscSpec, Receiver, Sender};
    use tor_memquota::{Account, EnabledToken, HasMemoryCost, MemoryQuotaTracker};
    use tor_rtcompat::DynTimeProvider;

    use super::QueueQuota;
    use crate::config::queues::quota;

    /// The bytes that queues may hold in these tests.
    const DATA_BYTES_MAX: u64 = 4_000_000;

    /// Stands for this many bytes in a queue.
    #[derive(Debug)]
    struct QueuedBytes(usize);

    impl HasMemoryCost for QueuedBytes {
        fn memory_cost(&self, _: EnabledToken) -> usize {
            self.0
        }
    }

    /// A queue with an account of its own.
    fn queue(
        quota: &QueueQuota,
    ) -> (Sender<QueuedBytes, MpscSpec>, Receiver<QueuedBytes, MpscSpec>, Account) {
        let account = quota.tracker.new_account(None).expect("the tracker lives");
        let ends = MpscSpec::new(8).new_mq(DynTimeProvider::new(CoreRuntime), &account);
        let (sender, receiver) = ends.expect("the account lives");
        (sender, receiver, account)
    }

    /// Whether a queue that holds `bytes` stays open beside 500 streams with empty queues, when the
    /// quota allows for `known` streams.
    fn stays_open(bytes: usize, known: u64, is_overrun: bool) -> bool {
        let mut tasks = LocalPool::new();
        let config = quota(DATA_BYTES_MAX, 0).expect("the quota is large enough");
        let tracker = MemoryQuotaTracker::new(&tasks.spawner(), config).expect("tasks run");
        let engines = super::EngineMemory::new(0);
        let quota = QueueQuota { tracker, data_bytes_max: Some(DATA_BYTES_MAX), engines };
        let (mut sender, _receiver, _account) = queue(&quota);
        let mut takes = |bytes| {
            sender.send(QueuedBytes(bytes)).now_or_never().expect("the queue has room").is_ok()
        };
        assert!(takes(bytes));
        let _empty: Vec<_> = (0..2 * 500).map(|_| queue(&quota)).collect();
        quota.follow(known, is_overrun);
        tasks.run_until_stalled();
        takes(1)
    }

    #[test]
    fn empty_queues_close_no_other_queue_and_data_above_the_quota_still_does() {
        assert!(!stays_open(514, 0, false), "arti counts no advances: this module can go");
        assert!(stays_open(514, 500, false));
        assert!(!stays_open(50_000_000, 500, false));
    }

    #[test]
    fn empty_queues_make_no_room_for_data_in_a_process_that_is_over_its_budget() {
        assert!(stays_open(3_900_000, 500, true));
        assert!(!stays_open(4_100_000, 500, true));
    }

    #[test]
    fn arti_takes_the_quota_for_any_number_of_streams() {
        for advances in (0..48).map(|bits| 1 << bits) {
            assert!(quota(DATA_BYTES_MAX, advances).is_some(), "{advances}");
        }
    }
}
