//! The threads of the data cores: one thread for each core that has an instance, or still has links
//! or streams after losing its instances. `start` starts the first threads; Turbo starts more as it
//! adds instances.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use rustbalance_components::turbo::{AddError, InstanceThreads};
use rustbalance_host::cpus::Plan;
use rustbalance_runtime::pinning;

use crate::data_core::DataCore;
use crate::thread_slots::ThreadSlots;

/// Starts and joins the data cores' threads.
pub(crate) struct DataCores {
    /// Cloned for each thread.
    template: DataCore,
    /// Assigns a CPU to each data core.
    plan: Plan,
    /// How many CPUs the threads may run on.
    cpus: usize,
    slots: Arc<ThreadSlots>,
    /// The threads by core number, including threads that have ended.
    threads: Mutex<BTreeMap<u16, JoinHandle<()>>>,
}

impl DataCores {
    pub(crate) fn new(template: DataCore, plan: Plan) -> DataCores {
        let slots = Arc::clone(&template.slots);
        let cpus =
            if plan.is_pinned() { plan.cpus.len() } else { pinning::available_cores().len() };
        DataCores { template, plan, cpus, slots, threads: Mutex::default() }
    }

    /// Start one thread for each data core of the plan.
    pub(crate) fn start(&self) -> io::Result<()> {
        let mut taken = self.slots.lock();
        for (core, _) in (0..).zip(&self.plan.data) {
            self.start_core(core)?;
            taken.insert(core);
        }
        Ok(())
    }

    /// Wait until all threads have ended. The caller has commanded them to stop.
    pub(crate) fn join(&self) {
        for (_, thread) in std::mem::take(&mut *self.threads()) {
            // Each data core catches and logs its own panics.
            let _ = thread.join();
        }
    }

    /// Start the thread of a core. The new thread first waits for the core's previous thread to
    /// end.
    fn start_core(&self, core: u16) -> io::Result<()> {
        let mut threads = self.threads();
        let cpu = self.plan.is_pinned().then(|| self.plan.cpu_of(core));
        let data_core = DataCore { number: core, cpu, ..self.template.clone() };
        let thread = data_core.spawn(threads.remove(&core))?;
        threads.insert(core, thread);
        Ok(())
    }

    fn threads(&self) -> MutexGuard<'_, BTreeMap<u16, JoinHandle<()>>> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl InstanceThreads for DataCores {
    fn cpus(&self) -> usize {
        self.cpus
    }

    fn add_instance(&self, core: u16) -> Result<u16, AddError> {
        let mut taken = self.slots.lock();
        let number = self.template.instances.add(core)?;
        if !taken.contains(&core) {
            if let Err(error) = self.start_core(core) {
                self.template.instances.remove(number)?;
                return Err(error.into());
            }
            taken.insert(core);
        }
        Ok(number)
    }
}
