//! The lock under which the process's services are changed, one change at a time. A reload takes
//! it, and so does adding a service, or changing the instances or the authorized clients.
//!
//! The lock does not know when a change is allowed. The crate `node` provides a function, the
//! *rule*, which decides that.

use std::sync::MutexGuard;

use rustbalance_admin::{AdminError, AdminErrorKind};
use rustbalance_types::sync::Mutex;

use crate::make_error::MakeError;
use crate::run_command::ChangeKind;

/// Why the set of services was not changed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The process is draining or stopping.
    #[error("the process is ending")]
    Ending,
    /// A new process, with its own configuration, is taking over.
    #[error("a new process is taking over; it has its own configuration")]
    HandingOver,
    /// The change would remove every service.
    #[error("no service would be left")]
    NoService,
    /// A new service cannot be made.
    #[error(transparent)]
    Service(#[from] MakeError),
}

impl From<ChangeError> for AdminError {
    fn from(error: ChangeError) -> AdminError {
        let kind = match error {
            ChangeError::Ending | ChangeError::HandingOver => AdminErrorKind::Busy,
            ChangeError::NoService => AdminErrorKind::Config,
            ChangeError::Service(_) => AdminErrorKind::Write,
        };
        AdminError::new(kind, error)
    }
}

/// The lock on changes of services.
pub struct ChangeLock {
    /// Held while services change.
    one_at_a_time: Mutex<()>,
    rule: Box<dyn Fn(ChangeKind) -> Result<(), ChangeError> + Send + Sync>,
}

impl ChangeLock {
    /// Creates the lock. `rule` says whether a change is allowed now, and must not block.
    pub fn new(
        rule: impl Fn(ChangeKind) -> Result<(), ChangeError> + Send + Sync + 'static,
    ) -> ChangeLock {
        ChangeLock { one_at_a_time: Mutex::default(), rule: Box::new(rule) }
    }

    /// Whether this change is allowed now. Does not take the lock.
    pub(crate) fn allows(&self, change: ChangeKind) -> bool {
        (self.rule)(change).is_ok()
    }

    /// Takes the lock without asking the rule. Waits for a change that is under way. No other
    /// thread changes a service until the guard is dropped.
    pub fn lock(&self) -> MutexGuard<'_, ()> {
        self.one_at_a_time.lock()
    }

    /// Takes the lock in order to make this change.
    ///
    /// # Errors
    /// When the change is not allowed now.
    pub(crate) fn begin_change(
        &self,
        change: ChangeKind,
    ) -> Result<MutexGuard<'_, ()>, ChangeError> {
        let guard = self.lock();
        (self.rule)(change)?;
        Ok(guard)
    }

    /// Calls [`Self::begin_change`] with [`ChangeKind::Settings`].
    ///
    /// # Errors
    /// When the settings may not change now.
    pub fn begin(&self) -> Result<MutexGuard<'_, ()>, ChangeError> {
        self.begin_change(ChangeKind::Settings)
    }
}
