//! The subcredentials under which an INTRODUCE2 may be encrypted: one for each live time period,
//! and three for each master address.
//!
//! The publisher writes them before a period's first upload; every core reads them.

use std::sync::Arc;

use rustbalance_types::sync::RwLock;
use tor_hscrypto::Subcredential;

#[derive(Debug, Default)]
pub(crate) struct Subcredentials(RwLock<Arc<Vec<Subcredential>>>);

impl Subcredentials {
    /// Replaces the subcredentials. Every core uses the new ones from its next INTRODUCE2 on.
    pub(crate) fn set(&self, subcredentials: Vec<Subcredential>) {
        *self.0.write() = Arc::new(subcredentials);
    }

    pub(crate) fn get(&self) -> Arc<Vec<Subcredential>> {
        Arc::clone(&self.0.read())
    }
}
