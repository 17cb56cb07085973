//! [`Error`], which says why a start, a reload or a command has failed. This crate makes such
//! errors, and the command line or an embedding program reads them.

use std::fmt;

use rustbalance_admin::{AdminError, AdminErrorKind};
use rustbalance_config::ConfigError;

/// The error of a lower crate from which an [`Error`] was made.
pub(crate) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why [`Launch::spawn`](crate::Launch::spawn) or a method of [`Running`](crate::Running) has
/// failed.
///
/// One call can find several problems. `Display` prints a line for each of them, ready to show to
/// an operator. [`kind`](Error::kind) and [`source`](std::error::Error::source) belong to the first
/// problem. The source is the operating system's [`std::io::Error`] if a socket could not be bound,
/// the state directory could not be opened, or a thread could not be started.
///
/// A [`ConfigError`] converts into this type, so one function can configure and start with `?`.
#[derive(Debug)]
pub struct Error {
    kind: ErrorKind,
    is_transient: bool,
    problems: Vec<String>,
    cause: Option<Cause>,
}

/// The subject of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The configuration is wrong, or does not fit this machine, this program or the running
    /// services.
    Config,
    /// A service's key, or its list of authorized clients, cannot be used.
    Key,
    /// The state directory, or a file in it, cannot be used.
    StateDir,
    /// A local address or socket cannot be used, for example because another program listens there.
    Address,
    /// Another process runs with this state directory.
    AlreadyRunning,
    /// This process cannot replace the running process, as
    /// [`Launch::take_over`](crate::Launch::take_over) has requested.
    TakeOver,
    /// The process is ending or is being replaced, or its keys have changed during the call.
    Busy,
    /// Any other failure, such as a thread that cannot be started, or a command that the cluster
    /// refuses. A later release may give such a failure a kind of its own.
    Other,
}

impl Error {
    /// Makes a permanent error, with one sentence for each problem.
    pub(crate) fn new(kind: ErrorKind, problems: Vec<String>) -> Error {
        Error { kind, is_transient: false, problems, cause: None }
    }

    /// Makes a permanent error of the kind [`ErrorKind::Config`].
    pub(crate) fn config(problems: Vec<String>) -> Error {
        Error::new(ErrorKind::Config, problems)
    }

    /// Makes a permanent error with the message and the source of `cause`.
    pub(crate) fn from_cause(kind: ErrorKind, cause: impl Into<Cause>) -> Error {
        let cause = cause.into();
        Error::new(kind, vec![cause.to_string()]).with_cause(Some(cause))
    }

    /// Sets the cause of the first problem.
    pub(crate) fn with_cause(self, cause: Option<Cause>) -> Error {
        Error { cause, ..self }
    }

    /// Marks the error as transient.
    pub(crate) fn transient(self) -> Error {
        Error { is_transient: true, ..self }
    }

    /// Returns the subject of the first problem.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the reason may pass, as with an address in use, so that a later attempt may succeed.
    /// Otherwise the same call fails again until the operator changes something.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }

    /// Returns a message for each problem. The wording may change in any release.
    pub fn problems(&self) -> &[String] {
        &self.problems
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.problems.join("\n"))
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        // The cause's message is this error's own message, so the chain continues below the cause.
        self.cause.as_ref()?.source()
    }
}

impl From<AdminError> for Error {
    fn from(AdminError { kind, problems, cause }: AdminError) -> Error {
        let is_transient = matches!(kind, AdminErrorKind::Busy | AdminErrorKind::NotYet);
        let kind = match kind {
            AdminErrorKind::Invalid
            | AdminErrorKind::NotFound
            | AdminErrorKind::AddressTaken
            | AdminErrorKind::Config => ErrorKind::Config,
            AdminErrorKind::Key => ErrorKind::Key,
            AdminErrorKind::Busy => ErrorKind::Busy,
            AdminErrorKind::Write | AdminErrorKind::NotStored => ErrorKind::StateDir,
            AdminErrorKind::NotYet | AdminErrorKind::Other => ErrorKind::Other,
        };
        Error { kind, is_transient, problems, cause }
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Error {
        Error::config(error.messages()).with_cause(Some(error.into()))
    }
}
