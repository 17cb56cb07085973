//! Records which data cores have a thread. A core's thread ends when the core has no work left. A
//! new thread starts when the core gets an instance (a set of introduction points and circuits)
//! again. Both happen under one lock, so that no instance is assigned to a thread that is ending.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard};

use rustbalance_onion::Instances;
use rustbalance_types::sync::Mutex;

/// One slot for each data core, taken while the core has a thread.
pub(crate) struct ThreadSlots {
    instances: Arc<Instances>,
    cores_with_thread: Mutex<BTreeSet<u16>>,
}

impl ThreadSlots {
    pub(crate) fn new(instances: Arc<Instances>) -> ThreadSlots {
        ThreadSlots { instances, cores_with_thread: Mutex::default() }
    }

    /// Lock the set of cores that have a thread. Hold the lock while adding an instance, and while
    /// starting or ending a thread.
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeSet<u16>> {
        self.cores_with_thread.lock()
    }

    /// Whether an instance is assigned to this core.
    pub(crate) fn has_instance(&self, core: u16) -> bool {
        self.instances.all().iter().any(|entry| entry.core == core)
    }

    /// Release a core's slot, so that its thread can end. Returns `false`, and keeps the slot, if
    /// the core has got an instance meanwhile.
    pub(crate) fn try_release(&self, core: u16) -> bool {
        let mut cores_with_thread = self.lock();
        !self.has_instance(core) && cores_with_thread.remove(&core)
    }
}
