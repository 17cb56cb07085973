//! The state of the managed C tor daemons that all threads share: the guard relays to which each
//! daemon is connected, and each daemon's queue of circuits to close. The parent module owns it.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustbalance_ctor::Close;
use rustbalance_proxy::listener::CloseCircuit;
use rustbalance_types::sync::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::limits;

/// The shared state of all daemons. Each daemon is identified by its number.
#[derive(Default)]
pub(super) struct KnownDaemons {
    guards: Mutex<Guards>,
    /// For each running daemon, the queue of circuits that it should close.
    close_queues: Arc<Mutex<BTreeMap<u16, mpsc::Sender<Close>>>>,
}

/// The guards to which the daemons have links.
#[derive(Debug, Default)]
struct Guards {
    /// For each daemon's number, the IDs of the daemon's guards.
    linked: BTreeMap<u16, Vec<u64>>,
    /// The ID of each guard. IDs count from 0, in the order in which the guards are first seen.
    ids: BTreeMap<String, u64>,
}

impl KnownDaemons {
    /// Make the queue of circuits that daemon `number` is to close, and return its receiving end.
    pub(super) fn close_requests(&self, number: u16) -> mpsc::Receiver<Close> {
        let (sender, receiver) = mpsc::channel(limits::CTOR_CLOSES_MAX);
        self.close_queues.lock().insert(number, sender);
        receiver
    }

    /// Returns a function that closes circuits of daemon `number` from any thread. If the daemon
    /// does not run, or its queue is full, the circuit stays open, but the circuit's stream still
    /// ends.
    pub(super) fn closer(&self, number: u16) -> Arc<CloseCircuit> {
        let close_queues = Arc::clone(&self.close_queues);
        Arc::new(move |circuit| {
            let (closed, answer) = oneshot::channel();
            // If the request is not queued, `closed` is dropped. The caller then gets an error from
            // `answer`, which means that nothing was closed.
            if let Some(daemon) = close_queues.lock().get(&number) {
                let _ = daemon.try_send(Close { circuit, closed });
            }
            answer
        })
    }

    /// Record the guards of daemon `number`. A guard is *shared* if several daemons have links to
    /// it. Returns the number of shared guards, if that number has grown.
    pub(super) fn note_guards(&self, number: u16, guards: &[String]) -> Option<usize> {
        let mut known = self.guards.lock();
        let before = known.shared_count();
        let mut ids: Vec<u64> = guards.iter().map(|guard| known.id_of(guard)).collect();
        ids.sort_unstable();
        known.linked.insert(number, ids);
        let after = known.shared_count();
        (after > before).then_some(after)
    }

    /// The IDs of the guards that daemon `number` has links to.
    pub(super) fn guards(&self, number: u16) -> Vec<u64> {
        let known = self.guards.lock();
        known.linked.get(&number).cloned().unwrap_or_default()
    }
}

impl Guards {
    /// Returns the ID of a guard, and assigns one if the guard is new.
    fn id_of(&mut self, guard: &str) -> u64 {
        let next = self.ids.len() as u64;
        *self.ids.entry(guard.to_owned()).or_insert(next)
    }

    /// The number of guards that more than one daemon has a link to.
    fn shared_count(&self) -> usize {
        let mut links: BTreeMap<u64, usize> = BTreeMap::new();
        for guard in self.linked.values().flatten() {
            *links.entry(*guard).or_default() += 1;
        }
        links.values().filter(|links| **links > 1).count()
    }
}

#[cfg(test)]
mod tests {
    use super::KnownDaemons;

    fn guards(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn guards_are_shared_by_daemons_that_have_links_to_them() {
        let known = KnownDaemons::default();
        assert_eq!(known.note_guards(1, &guards(&["a", "b"])), None);
        assert_eq!(known.note_guards(2, &guards(&["c"])), None);
        assert_eq!(known.note_guards(3, &guards(&["d", "b", "a"])), Some(2));
        assert_eq!([1, 2, 3].map(|id| known.guards(id)), [vec![0, 1], vec![2], vec![0, 1, 3]]);
        assert_eq!(known.note_guards(3, &[]), None);
        assert_eq!([1, 2, 3].map(|id| known.guards(id)), [vec![0, 1], vec![2], vec![]]);
        // A guard that becomes shared again is reported again.
        assert_eq!(known.note_guards(3, &guards(&["c"])), Some(1));
        assert_eq!(known.guards(3), [2], "a guard keeps its number");
    }

    #[tokio::test]
    async fn a_circuit_of_a_daemon_that_does_not_run_is_not_closed() {
        let known = KnownDaemons::default();
        let close = known.closer(1);
        close(6).await.expect_err("the daemon does not run yet");
        let mut closings = known.close_requests(1);
        let answer = close(7);
        let asked = closings.recv().await.expect("the request is queued");
        assert_eq!(asked.circuit, 7);
        asked.closed.send(true).expect("the caller waits");
        assert_eq!(answer.await, Ok(true));
        drop(closings);
        close(8).await.expect_err("the daemon is gone");
    }
}
