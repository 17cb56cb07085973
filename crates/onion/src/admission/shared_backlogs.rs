//! Shares the decryption of introductions among the cores of a service. Each instance has a
//! *backlog*: its queue of INTRODUCE2 messages that are not yet decrypted. A flood can aim at one
//! point, and a backlog that overflows drops honest clients too. So a core whose own backlog is
//! empty takes batches of messages from the longest backlog.

use std::sync::{Arc, Weak};

use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::sync::RwLock;
use tokio::sync::Notify;

use crate::intro_point::Introduction;
use crate::intro_point::backlog::Backlog;
use crate::limits::INTRODUCTIONS_BATCH;

/// The backlogs of all instances of a service.
#[derive(Debug, Default)]
pub(crate) struct SharedBacklogs {
    /// Each backlog, with the number of its instance. Written when an instance starts.
    backlogs: RwLock<Vec<(usize, Weak<Backlog>)>>,
    /// Wakes an idle core when another core's backlog has more than a batch left.
    help_needed: Notify,
}

impl SharedBacklogs {
    /// Calls `accept` for each batch of introductions in `own_backlog`, which belongs to
    /// `instance`, for as long as the future is polled. While that backlog is empty, takes batches
    /// from the longest backlog of another instance. `accept` gets the number and the counters of
    /// the instance that received the batch.
    pub(crate) async fn accept_all(
        &self,
        instance: usize,
        own_backlog: &Arc<Backlog>,
        accept: impl Fn(usize, &InstanceCounters, &[Introduction]),
    ) {
        self.add(instance, own_backlog);
        // The other backlogs are read only after a call for help, not after each ordinary client.
        let mut is_helping = true;
        loop {
            let next = match own_backlog.waiting() {
                0 if is_helping => self.longest(),
                0 => None,
                _ => Some((instance, Arc::clone(own_backlog))),
            };
            let Some((owner, backlog)) = next else {
                is_helping = tokio::select! {
                    () = own_backlog.addition() => false,
                    () = self.help_needed.notified() => true,
                };
                continue;
            };
            let batch = backlog.take(INTRODUCTIONS_BATCH, clock::now());
            if backlog.waiting() > INTRODUCTIONS_BATCH {
                self.help_needed.notify_one();
            }
            accept(owner, backlog.counters(), &batch);
            // After a full batch, let the core do its I/O next. Only this core can receive its
            // points' next messages, whereas any core can decrypt them.
            if batch.len() == INTRODUCTIONS_BATCH {
                runtime::executor::end_batch_early();
            }
            drop(batch);
            tokio::task::yield_now().await;
        }
    }

    fn add(&self, instance: usize, backlog: &Arc<Backlog>) {
        let mut backlogs = self.backlogs.write();
        backlogs.retain(|(_, backlog)| backlog.strong_count() > 0);
        backlogs.push((instance, Arc::downgrade(backlog)));
    }

    /// The longest backlog, if it has more than a batch.
    fn longest(&self) -> Option<(usize, Arc<Backlog>)> {
        let backlogs = self.backlogs.read();
        let alive = backlogs.iter().filter_map(|(number, weak)| Some((*number, weak.upgrade()?)));
        alive
            .max_by_key(|(_, backlog)| backlog.waiting())
            .filter(|(_, backlog)| backlog.waiting() > INTRODUCTIONS_BATCH)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::pin::pin;

    use futures::FutureExt as _;
    use rustbalance_types::clock;

    use super::{Arc, Backlog, INTRODUCTIONS_BATCH, Introduction, SharedBacklogs};
    use crate::intro_point::PointKeys;
    use crate::simulated_client::{introduce2, parse_introduce2};

    #[test]
    fn an_idle_core_decrypts_for_one_that_is_behind() {
        let shared = SharedBacklogs::default();
        let taken = RefCell::new(Vec::new());
        let [flooded, idle] = [(); 2].map(|()| Backlog::new(&Arc::default()));
        let help = |from, _: &_, batch: &[_]| taken.borrow_mut().push((from, batch.len()));
        let mut helping = pin!(shared.accept_all(1, &idle, help));
        assert!((&mut helping).now_or_never().is_none());
        let keys = PointKeys::generate();
        let body = introduce2(&keys, [1; 32].into(), b"");
        for _ in 0..4 * INTRODUCTIONS_BATCH {
            let message = parse_introduce2(&body).expect("it is whole");
            flooded.add(Introduction { keys: Arc::clone(&keys), message, arrived: clock::now() });
        }
        let mut behind = pin!(shared.accept_all(0, &flooded, |_, _, _| {}));
        assert!((&mut behind).now_or_never().is_none());
        assert!((&mut helping).now_or_never().is_none());
        assert_eq!(taken.take(), [(0, INTRODUCTIONS_BATCH)]);
        assert_eq!(flooded.waiting(), 2 * INTRODUCTIONS_BATCH);
    }
}
