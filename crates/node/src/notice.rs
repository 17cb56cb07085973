//! [`Notice`], a message of a start or a reload that is not an error. The command line logs its
//! text, and an embedding program gets it through a callback.

use std::fmt;
use std::path::PathBuf;

/// A message from [`Launch::spawn`](crate::Launch::spawn) or
/// [`Running::reconfigure`](crate::Running::reconfigure) that is not an error.
///
/// Notices are not logged, so the caller should show them. `Display` gives text for an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A sentence about something that is probably a mistake, or that takes effect only after a
    /// restart.
    Warning(String),
    /// A service had no key, so a new one was written to this file. The key determines the onion
    /// address, so back the file up.
    NewKey(PathBuf),
}

impl fmt::Display for Notice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Notice::Warning(warning) => formatter.write_str(warning),
            Notice::NewKey(path) => write!(formatter, "made a new key: {}", path.display()),
        }
    }
}
