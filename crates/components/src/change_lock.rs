//! The lock under which the process's services are changed, one change at a time. A reload takes
//! it, and so does adding a service, or changing the instances or the authorized clients.
//!
//! A change is refused while the process is ending. It is also refused during the hand-over of an
//! upgrade, because the new process that takes over has its own configuration.

use std::sync::MutexGuard;
use std::sync::atomic::{AtomicBool, Ordering};

use rustbalance_onion::publish::revision::RevisionError;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

use crate::command::RunCommand;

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
    /// The revision counters of a new service cannot be read.
    #[doc(hidden)]
    #[error(transparent)]
    Revisions(#[from] RevisionError),
}

/// The lock on changes of services.
pub struct ChangeLock {
    /// Held while services change.
    one_at_a_time: Mutex<()>,
    /// Whether a new process is taking over. Only the control core writes this flag. It holds the
    /// lock when it first sets the flag.
    pub handing_over: AtomicBool,
    /// In the new process of an upgrade: whether the old process still runs. Set before the control
    /// core starts, and cleared by the control core.
    pub predecessor_runs: AtomicBool,
    /// Whether the process serves normally, or which stage of shutdown it has reached.
    command: watch::Receiver<RunCommand>,
}

impl ChangeLock {
    /// Create the lock, unlocked.
    pub fn new(command: watch::Receiver<RunCommand>) -> ChangeLock {
        ChangeLock {
            one_at_a_time: Mutex::default(),
            handing_over: AtomicBool::new(false),
            predecessor_runs: AtomicBool::new(false),
            command,
        }
    }

    /// Whether an upgrade is under way, with this process as either the old or the new one.
    pub(crate) fn is_upgrading(&self) -> bool {
        self.is_handing_over() || self.predecessor_runs.load(Ordering::Relaxed)
    }

    /// Whether a new process takes over, or has done so.
    pub fn is_handing_over(&self) -> bool {
        self.handing_over.load(Ordering::Relaxed)
    }

    /// Whether the process ends, or a new one takes over.
    #[cfg_attr(not(feature = "cluster"), expect(dead_code, reason = "only nodes ask"))]
    pub(crate) fn is_ending(&self) -> bool {
        *self.command.borrow() != RunCommand::Serve || self.is_handing_over()
    }

    /// Take the lock, even while the process is ending or handing over. Waits for a change that is
    /// under way. No other thread changes a service until the guard is dropped.
    pub fn lock(&self) -> MutexGuard<'_, ()> {
        self.one_at_a_time.lock()
    }

    /// Take the lock in order to change services.
    ///
    /// # Errors
    /// When the process is ending or handing over.
    pub fn begin(&self) -> Result<MutexGuard<'_, ()>, ChangeError> {
        self.begin_up_to(RunCommand::Serve)
    }

    /// Take the lock in order to change a service's authorized clients. Unlike [`Self::begin`],
    /// this succeeds at the stage [`RunCommand::Stopping`], where the process still accepts new
    /// clients.
    ///
    /// # Errors
    /// When the process no longer accepts new clients, or is handing over.
    pub fn begin_for_clients(&self) -> Result<MutexGuard<'_, ()>, ChangeError> {
        self.begin_up_to(RunCommand::Stopping)
    }

    /// Take the lock. Fails during a hand-over, or if shutdown has gone beyond `last_stage`.
    fn begin_up_to(&self, last_stage: RunCommand) -> Result<MutexGuard<'_, ()>, ChangeError> {
        let guard = self.lock();
        if *self.command.borrow() > last_stage {
            return Err(ChangeError::Ending);
        }
        if self.is_handing_over() {
            return Err(ChangeError::HandingOver);
        }
        Ok(guard)
    }
}
