//! [`AdminError`], the one error of all commands.

use std::error::Error;
use std::fmt;

use crate::LevelRefused;

/// Why a command was not carried out. Nothing has changed, unless the message says so.
#[derive(Debug)]
pub struct AdminError {
    /// Decides how each interface reports the error.
    pub kind: AdminErrorKind,
    /// A sentence for the operator about each problem. It holds no secret.
    pub problems: Vec<String>,
    /// The error whose message that is.
    pub cause: Option<Box<dyn Error + Send + Sync>>,
}

/// The kind of an [`AdminError`]. The HTTP status, the control port's code and the library's
/// `ErrorKind` each follow from it in one `match`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminErrorKind {
    /// An argument is malformed or out of bounds.
    Invalid,
    /// There is no such service, instance or backend.
    NotFound,
    /// The process serves this onion address already.
    AddressTaken,
    /// The configuration does not allow the command.
    Config,
    /// A key, or a list of authorized clients, cannot be used as the command asks.
    Key,
    /// The process is ending, or an upgrade is under way.
    Busy,
    /// The command may succeed later.
    NotYet,
    /// A file cannot be written, so nothing has changed.
    Write,
    /// The command holds in memory, and the process keeps trying to store it.
    NotStored,
    /// Any other failure, such as a command that the cluster refuses.
    Other,
}

impl AdminError {
    /// Makes an error from a message, or from another error.
    pub fn new(kind: AdminErrorKind, cause: impl Into<Box<dyn Error + Send + Sync>>) -> AdminError {
        let cause = cause.into();
        AdminError { kind, problems: vec![cause.to_string()], cause: Some(cause) }
    }

    /// Makes an error of the kind [`AdminErrorKind::Invalid`].
    pub fn invalid(problems: Vec<String>) -> AdminError {
        AdminError { kind: AdminErrorKind::Invalid, problems, cause: None }
    }
}

impl fmt::Display for AdminError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.problems.join("\n"))
    }
}

impl Error for AdminError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.cause.as_ref()?.source()
    }
}

impl From<LevelRefused> for AdminError {
    fn from(error: LevelRefused) -> AdminError {
        let kind = match error {
            LevelRefused::NoLogBook => AdminErrorKind::Config,
            _ => AdminErrorKind::Invalid,
        };
        AdminError::new(kind, error)
    }
}
