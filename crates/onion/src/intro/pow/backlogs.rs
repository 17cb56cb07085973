//! Shares the decryption of introductions among the cores of a service that uses proof of work.
//! Each instance has a *backlog*: its queue of INTRODUCE2 messages that are not yet decrypted. A
//! client's effort is in the encrypted part, so a backlog that overflows drops clients regardless
//! of their effort. To avoid that, a core whose own backlog is empty takes batches of messages from
//! the longest backlog.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;

use rustbalance_types::counters::InstanceCounters;
use tokio::sync::Notify;

use crate::intro_point::Introduction;
use crate::intro_point::backlog::Backlog;
use crate::limits::POW_BATCH;

/// The backlogs of all instances of a service.
#[derive(Default)]
pub(crate) struct SharedBacklogs {
    /// Each backlog, with the number of its instance.
    backlogs: Mutex<Vec<(usize, Weak<Backlog>)>>,
    /// Wakes an idle core when another core's backlog has more than a batch left.
    help_needed: Notify,
}

impl SharedBacklogs {
    /// Calls `accept` for each introduction in `own_backlog`, which belongs to `instance`, for as
    /// long as the future is polled. While that backlog is empty, takes introductions from the
    /// longest backlog of another instance. `accept` gets the number and the counters of the
    /// instance that received the introduction.
    pub(crate) async fn accept_all(
        &self,
        instance: usize,
        own_backlog: &Arc<Backlog>,
        accept: impl Fn(usize, &InstanceCounters, &Introduction),
    ) {
        self.lock().retain(|(_, backlog)| backlog.strong_count() > 0);
        self.lock().push((instance, Arc::downgrade(own_backlog)));
        loop {
            let next = match own_backlog.waiting() {
                0 => self.longest(),
                _ => Some((instance, Arc::clone(own_backlog))),
            };
            let Some((receiver, backlog)) = next else {
                tokio::select! {
                    () = own_backlog.addition() => {}
                    () = self.help_needed.notified() => {}
                }
                continue;
            };
            if backlog.waiting() > 2 * POW_BATCH {
                self.help_needed.notify_one();
            }
            let batch = std::iter::from_fn(|| backlog.take(Instant::now())).take(POW_BATCH);
            for introduction in batch {
                accept(receiver, backlog.counters(), &introduction);
            }
            tokio::task::yield_now().await;
        }
    }

    /// The longest backlog, if it has more than a batch.
    fn longest(&self) -> Option<(usize, Arc<Backlog>)> {
        let backlogs = self.lock();
        let alive = backlogs.iter().filter_map(|(number, weak)| Some((*number, weak.upgrade()?)));
        alive
            .max_by_key(|(_, backlog)| backlog.waiting())
            .filter(|(_, backlog)| backlog.waiting() > POW_BATCH)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(usize, Weak<Backlog>)>> {
        self.backlogs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
