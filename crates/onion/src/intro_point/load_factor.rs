//! The *load factor* of a service: for how many instances a published holder receives
//! introductions, rounded up. It is above 1 only if the default leaves some instances without
//! points. A holder's backlog, its floor in Hydra and the introductions that its points serve are
//! multiplied by it, so that the machine bears the same load as with points on every instance.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::limits;

/// Written with the choice of holders, and read by every core. The default is 1.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadFactor(Arc<AtomicU32>);

impl LoadFactor {
    /// Sets the factor for so many `instances`, of which `holders` are published.
    pub(crate) fn set(&self, instances: usize, holders: usize) {
        let factor = u32::try_from(instances.div_ceil(holders)).unwrap_or(u32::MAX);
        self.0.store(factor, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed).clamp(1, limits::LOAD_FACTOR_MAX)
    }
}
