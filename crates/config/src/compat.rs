//! Forwards released fields. Rust allows these impls only in the crate of their type.

use std::ops::{Deref, DerefMut};

use rustbalance_onion::config::ServiceSettings;

use crate::Service;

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
