//! Starts and joins the threads of the data cores. A core has a thread while it runs an instance.
//! After losing its last instance, it keeps the thread until its links and streams have ended.
//!
//! The module `start` starts the first threads. Turbo, which changes the number of instances at run
//! time, starts more through [`InstanceThreads`].

use std::collections::BTreeMap;
use std::io;
use std::thread::JoinHandle;

use crate::turbo::{AddError, InstanceThreads};
use rustbalance_host::cpus::Plan;
use rustbalance_runtime::pinning;
use rustbalance_types::sync::Mutex;

use crate::data_core::DataCore;

/// Starts and joins the data cores' threads.
pub(crate) struct DataCores {
    /// Each thread gets a copy of this value, with its own core number and CPU.
    template: DataCore,
    /// Assigns a CPU to each data core.
    plan: Plan,
    /// How many CPUs the threads may run on.
    cpu_count: usize,
    /// The threads by core number, including threads that have ended.
    threads: Mutex<BTreeMap<u16, JoinHandle<()>>>,
}

impl DataCores {
    pub(crate) fn new(template: DataCore, plan: Plan) -> DataCores {
        let cpu_count =
            if plan.is_pinned() { plan.cpus.len() } else { pinning::available_cores().len() };
        DataCores { template, plan, cpu_count, threads: Mutex::default() }
    }

    /// Start one thread for each data core of the plan.
    pub(crate) fn start(&self) -> io::Result<()> {
        let mut cores_with_thread = self.template.cores_with_thread.lock();
        for (core, _) in (0..).zip(&self.plan.data) {
            self.start_core(core)?;
            cores_with_thread.insert(core);
        }
        Ok(())
    }

    /// Wait until all threads have ended. The caller has commanded them to stop.
    pub(crate) fn join(&self) {
        for (_, thread) in std::mem::take(&mut *self.threads.lock()) {
            // Each data core catches and logs its own panics.
            let _ = thread.join();
        }
    }

    /// Start the thread of a core. The new thread first waits for the core's previous thread to
    /// end.
    fn start_core(&self, core: u16) -> io::Result<()> {
        let mut threads = self.threads.lock();
        let cpu = self.plan.is_pinned().then(|| self.plan.cpu_of(core));
        let data_core = DataCore { number: core, cpu, ..self.template.clone() };
        let thread = data_core.spawn(threads.remove(&core))?;
        threads.insert(core, thread);
        Ok(())
    }
}

impl InstanceThreads for DataCores {
    fn cpus(&self) -> usize {
        self.cpu_count
    }

    fn add_instance(&self, core: u16) -> Result<u16, AddError> {
        let mut cores_with_thread = self.template.cores_with_thread.lock();
        let number = self.template.instances.add(core)?;
        if !cores_with_thread.contains(&core) {
            if let Err(error) = self.start_core(core) {
                self.template.instances.remove(number)?;
                return Err(error.into());
            }
            cores_with_thread.insert(core);
        }
        Ok(number)
    }
}
