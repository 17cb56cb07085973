//! Opens streams to backends that are onion services. The proxy calls [`OnionBackends`] through the
//! trait `OpenOnion`.
//!
//! Each data core has a pool of circuits to each backend that it uses, and a task that builds and
//! replaces them. The cores share the backend's descriptor and the record of their attempts.
//!
//! | module | job |
//! |---|---|
//! | `pool` | how many circuits a core wants, which one a stream gets, and when one goes; no I/O |
//! | `attempts` | when the next attempt at a circuit may begin; no I/O |
//! | `descriptor` | fetches the descriptor, and chooses an introduction point |
//! | `task` | makes the attempts |
//! | `stream` | begins a stream, on further circuits if the first is silent |
//!
//! A health check runs on the control core. It takes a circuit of the core that had the last
//! visitor, so it sees what visitors see.

mod attempts;
mod descriptor;
mod pool;
mod stream;
mod task;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rustbalance_runtime::{CoreId, current_core, time};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::stream::{BackendOnion, OnionStream, OpenOnion};
use rustbalance_types::sync::Mutex;
use tokio::sync::{mpsc, watch};

use self::task::{CoreCircuits, OnionBackend, PoolTask};
use crate::limits;

/// The onion backends of a process.
#[derive(Default)]
pub struct OnionBackends {
    /// A backend lives as long as a core has a task for it.
    backends: Mutex<HashMap<BackendOnion, Weak<OnionBackend>>>,
    /// Brings tasks to each data core. A queue has at most one task for each backend, and is closed
    /// while its core has no Tor stack.
    cores: watch::Sender<BTreeMap<u16, mpsc::Sender<PoolTask>>>,
}

impl std::fmt::Debug for OnionBackends {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OnionBackends([redacted])")
    }
}

impl OnionBackends {
    /// Builds the circuits of the calling data core, for as long as the future is polled.
    pub async fn build_circuits(&self, core: u16, tor: &CircuitPool) {
        let (sender, mut new_tasks) = mpsc::channel(limits::BACKEND_NEW_TASKS_MAX);
        self.cores.send_modify(|cores| drop(cores.insert(core, sender)));
        let mut tasks = FuturesUnordered::new();
        loop {
            tokio::select! {
                task = new_tasks.recv() => match task {
                    Some(task) => tasks.push(PoolTask::run(task, tor).boxed_local()),
                    None => return,
                },
                Some(()) = tasks.next() => {}
            }
        }
    }

    fn backend(&self, target: &BackendOnion) -> Arc<OnionBackend> {
        let mut backends = self.backends.lock();
        if let Some(backend) = backends.get(target).and_then(Weak::upgrade) {
            return backend;
        }
        backends.retain(|_, backend| backend.strong_count() > 0);
        let backend = Arc::new(OnionBackend::new(target.clone()));
        backends.insert(target.clone(), Arc::downgrade(&backend));
        backend
    }

    /// Returns the circuits that the calling thread uses, and starts their task if necessary.
    fn circuits(&self, backend: &Arc<OnionBackend>) -> io::Result<Arc<CoreCircuits>> {
        let own_core = data_core();
        own_core.inspect(|core| backend.last_core.store(*core, Ordering::Relaxed));
        let wanted = own_core.unwrap_or_else(|| backend.last_core.load(Ordering::Relaxed));
        let chosen = {
            let cores = self.cores.borrow();
            let mut running = cores.iter().filter(|(_, queue)| !queue.is_closed());
            let other = running.clone().next().filter(|_| own_core.is_none());
            let chosen = running.find(|(core, _)| **core == wanted).or(other);
            chosen.map(|(core, queue)| (*core, queue.clone()))
        };
        let not_ready = || io::Error::new(io::ErrorKind::NotConnected, "not connected to Tor yet");
        let (core, queue) = chosen.ok_or_else(not_ready)?;
        let (circuits, task) = backend.circuits_of(core);
        task.map_or(Ok(()), |task| queue.try_send(task)).map_err(|_| not_ready())?;
        Ok(circuits)
    }
}

#[async_trait]
impl OpenOnion for OnionBackends {
    async fn open_onion(&self, target: &BackendOnion, port: u16) -> io::Result<OnionStream> {
        let backend = self.backend(target);
        stream::open(&backend, || self.circuits(&backend), port).await
    }

    fn has_circuit(&self, target: &BackendOnion) -> bool {
        let backend = self.backends.lock().get(target).and_then(Weak::upgrade);
        let circuits = backend.zip(data_core()).and_then(|(backend, core)| backend.running(core));
        circuits.is_some_and(|circuits| circuits.pool.lock().has_circuit(time::cached_now()))
    }

    async fn ready(&self) {
        let mut cores = self.cores.subscribe();
        // Cannot fail: `self` has the sender.
        let _ = cores.wait_for(|cores| cores.values().any(|queue| !queue.is_closed())).await;
    }
}

fn data_core() -> Option<u16> {
    current_core().and_then(CoreId::data_index)
}
