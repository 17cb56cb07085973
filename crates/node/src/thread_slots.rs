//! Which data cores have a thread. A thread ends when its core is empty, and a new one starts when
//! the core gets an instance again. The lock serialises the two, so that no instance is assigned to
//! a thread that is ending.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustbalance_onion::Instances;

/// One slot for each data core, taken while the core has a thread.
pub(crate) struct ThreadSlots {
    instances: Arc<Instances>,
    taken: Mutex<BTreeSet<u16>>,
}

impl ThreadSlots {
    pub(crate) fn new(instances: Arc<Instances>) -> ThreadSlots {
        ThreadSlots { instances, taken: Mutex::default() }
    }

    /// Locked while an instance or a thread comes or goes.
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeSet<u16>> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an instance is on this core.
    pub(crate) fn is_needed(&self, core: u16) -> bool {
        self.instances.all().iter().any(|entry| entry.core == core)
    }

    /// Release the slot of a thread that wants to end; `false` if an instance has arrived
    /// meanwhile.
    pub(crate) fn give_up(&self, core: u16) -> bool {
        let mut taken = self.lock();
        !self.is_needed(core) && taken.remove(&core)
    }
}
