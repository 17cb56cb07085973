//! Keeps programs that use the released API compiling. It has functions with their released
//! signatures, which `src/compat/` exports, and a `Deref` for the fields that have moved out of
//! `Service`. The orphan rule requires that `Deref` to be in this crate.

use std::ops::{Deref, DerefMut};

use rustbalance_onion::config::ServiceSettings;

use crate::{Config, Service};

/// Returns the text of `check --explain`. Keys for which `Config` has no field show their defaults.
pub fn explain(config: &Config) -> String {
    crate::explain::explain(&config.clone().into())
}

/// Returns the changed keys that take effect only at the next start. Compares only the keys for
/// which `Config` has a field.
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
