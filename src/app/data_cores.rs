//! The threads of the data cores: one for each core that has an instance, or had one and is not
//! empty yet. Those of the start are started by `start`, later ones with the instance that needs
//! them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use super::data_core::DataCore;
use super::places::Places;
use crate::onion::InstancesError;
use crate::runtime::pinning::{self, Plan};

/// See the module.
pub(super) struct DataCores {
    /// What each of them is made from.
    model: DataCore,
    /// Which CPU each runs on.
    plan: Plan,
    /// CPUs that they may run on.
    cpus: usize,
    /// Which of them have a thread.
    places: Arc<Places>,
    /// The threads, also those that have ended since.
    threads: Mutex<BTreeMap<u16, JoinHandle<()>>>,
}

/// Why there is no new instance.
#[derive(Debug, thiserror::Error)]
pub(super) enum AddError {
    /// The list of instances has no place.
    #[error(transparent)]
    Instances(#[from] InstancesError),
    /// Its core has no thread.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] io::Error),
}

impl DataCores {
    /// None runs yet.
    pub(super) fn new(model: DataCore, plan: Plan) -> DataCores {
        let places = Arc::clone(&model.places);
        let cpus =
            if plan.is_pinned() { plan.cpus.len() } else { pinning::available_cores().len() };
        DataCores { model, plan, cpus, places, threads: Mutex::default() }
    }

    /// CPUs that they may run on.
    pub(super) fn cpus(&self) -> usize {
        self.cpus
    }

    /// Start the threads of the start.
    ///
    /// # Errors
    /// When one cannot be started.
    pub(super) fn start(&self) -> io::Result<()> {
        let mut taken = self.places.lock();
        for (core, _) in (0..).zip(&self.plan.data) {
            self.start_one(core)?;
            taken.insert(core);
        }
        Ok(())
    }

    /// Add an instance on this core, and start the core's thread if it has none.
    ///
    /// # Errors
    /// [`AddError`]; nothing has changed then.
    pub(super) fn add_instance(&self, core: u16) -> Result<u16, AddError> {
        let mut taken = self.places.lock();
        let number = self.model.instances.add(core)?;
        if !taken.contains(&core) {
            if let Err(error) = self.start_one(core) {
                self.model.instances.remove(number)?;
                return Err(error.into());
            }
            taken.insert(core);
        }
        Ok(number)
    }

    /// Wait until all threads have ended; they were told to.
    pub(super) fn join(&self) {
        for (_, thread) in std::mem::take(&mut *self.threads()) {
            // A data core's panic was caught and reported by itself.
            let _ = thread.join();
        }
    }

    /// Start the thread of a core; it begins when an earlier one of that core has ended.
    fn start_one(&self, core: u16) -> io::Result<()> {
        let mut threads = self.threads();
        let cpu = self.plan.is_pinned().then(|| self.plan.cpu_of(core));
        let one = DataCore { number: core, cpu, ..self.model.clone() };
        let thread = one.spawn(threads.remove(&core))?;
        threads.insert(core, thread);
        Ok(())
    }

    /// The threads.
    fn threads(&self) -> MutexGuard<'_, BTreeMap<u16, JoinHandle<()>>> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
