//! Shares the decryption of introductions among the cores of a service. The effort is in the
//! encrypted part of an INTRODUCE2, so a backlog that overflows drops clients regardless of their
//! effort. A core therefore decrypts in batches, and takes batches from the longest backlog when
//! its own is empty.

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
    /// Notified when a backlog has more than a batch left.
    behind: Notify,
}

impl SharedBacklogs {
    /// Calls `accept` for each introduction in the `own` backlog of this `instance`, and in the
    /// backlogs of instances that are behind, for as long as the future is polled. `accept` gets
    /// the number and the counters of the instance that received the introduction.
    pub(crate) async fn take_all(
        &self,
        instance: usize,
        own: &Arc<Backlog>,
        accept: impl Fn(usize, &InstanceCounters, &Introduction),
    ) {
        self.lock().retain(|(_, backlog)| backlog.strong_count() > 0);
        self.lock().push((instance, Arc::downgrade(own)));
        loop {
            let next = match own.waiting() {
                0 => self.longest(),
                _ => Some((instance, Arc::clone(own))),
            };
            let Some((from, backlog)) = next else {
                tokio::select! {
                    () = own.addition() => {}
                    () = self.behind.notified() => {}
                }
                continue;
            };
            if backlog.waiting() > 2 * POW_BATCH {
                self.behind.notify_one();
            }
            let batch = std::iter::from_fn(|| backlog.take(Instant::now())).take(POW_BATCH);
            for introduction in batch {
                accept(from, backlog.counters(), &introduction);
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
