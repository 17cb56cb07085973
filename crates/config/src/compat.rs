//! Keeps programs compiling that were written for an earlier release of the library.
//!
//! The functions here take a [`Config`], as they did then, and `src/compat/` of the top-level crate
//! exports them. The `Deref` for [`Service`] gives access to the fields that have since moved into
//! `Service::settings`. The orphan rule requires that `impl` to be in this crate.

use std::ops::{Deref, DerefMut};

use rustbalance_onion::config::ServiceSettings;

use crate::{Config, Service};

/// Returns the configuration as commented TOML, as `rustbalance check --explain` prints it. Keys
/// of the file for which `Config` has no field are printed with their defaults.
pub fn explain(config: &Config) -> String {
    crate::explain::explain(&config.clone().into())
}

/// Returns the keys that differ between `before` and `now`, and whose change takes effect only at
/// the next start. Compares only the keys for which `Config` has a field.
pub fn differences(before: &Config, now: &Config) -> Vec<String> {
    crate::restart::differences(&before.clone().into(), &now.clone().into())
}

/// Lets callers write `service.name` for `service.settings.name`, and likewise for the other
/// fields.
#[doc(hidden)]
impl Deref for Service {
    type Target = ServiceSettings;

    fn deref(&self) -> &ServiceSettings {
        &self.settings
    }
}

#[doc(hidden)]
impl DerefMut for Service {
    fn deref_mut(&mut self) -> &mut ServiceSettings {
        &mut self.settings
    }
}
