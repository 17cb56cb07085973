//! Forwards of `config` and its modules.

use std::ops::{Deref, DerefMut};

use crate::config::Service;
use crate::onion::config::ServiceSettings;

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

/// Of `config` and `config::checked`.
pub(crate) mod checked {
    #[doc(hidden)]
    #[deprecated = "use `InstanceCount` and `StackCount`"]
    pub use crate::config::checked::{InstanceCount as Instances, StackCount as Stacks};
}

/// Of `config::import::onionbalance`.
#[cfg(feature = "cli")]
pub(crate) mod onionbalance {
    #[doc(hidden)]
    #[deprecated = "use `LocalPorts`"]
    pub use crate::config::import::onionbalance::LocalPorts as Served;
}
