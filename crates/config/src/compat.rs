//! The released shapes of functions that have changed since, for `src/compat/`; and forwards for
//! released fields, which Rust allows only in the crate of their type.

use std::ops::{Deref, DerefMut};

use rustbalance_onion::config::ServiceSettings;

use crate::{Config, Service};

/// Print a configuration, with the defaults of the keys that `config` cannot carry.
pub fn explain(config: &Config) -> String {
    crate::explain::explain(&config.clone().into())
}

/// The changes that take effect only at the next start, of the keys that a `Config` carries.
pub fn differences(before: &Config, now: &Config) -> Vec<String> {
    crate::restart::differences(&before.clone().into(), &now.clone().into())
}

/// `service.name` is `service.settings.name`, and so for each field of the settings.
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
