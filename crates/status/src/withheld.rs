//! A configured service that the process does not serve.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A service that would lose its address or one of its protections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithheldService {
    /// The name in the configuration.
    pub name: String,
    /// Why it is withheld, and a way to have it served.
    pub reason: String,
}

impl WithheldService {
    /// Returns the service `name`, which is withheld for `reason`.
    pub fn new(name: &str, reason: String) -> WithheldService {
        WithheldService { name: name.to_owned(), reason }
    }
}

impl fmt::Display for WithheldService {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "service {:?} is withheld: {}", self.name, self.reason)
    }
}
