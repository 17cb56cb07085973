//! The terms in which the crate `node` directs the components. A [`RunCommand`] says whether to
//! keep serving, or how far to shut down. The whole process follows one such command, and each
//! service has its own. A [`ChangeKind`] names a change for which a component asks permission.

/// The command that threads and services follow. Each variant is a later stage of shutdown than the
/// variants before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunCommand {
    /// Serve clients normally.
    #[default]
    Serve,
    /// The process is ending. It still serves new clients, until the streams that were already open
    /// have ended.
    ServeLast,
    /// Another process, or a reconfigured copy of the service in this process, has taken over
    /// publishing. Serve the clients that still arrive, and drain soon.
    HandedOver,
    /// Accept no new client. End when the open streams have ended, or when the time limit for
    /// draining is reached.
    Drain,
    /// End now.
    Stop,
}

impl RunCommand {
    /// Whether the process or the service is waiting for its streams to end, or has stopped.
    pub(crate) fn is_draining(self) -> bool {
        self == RunCommand::ServeLast || self >= RunCommand::Drain
    }
}

/// A kind of change. Each kind is allowed at different times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Change the configured services, their keys or their instances.
    Settings,
    /// Change a service's authorized clients.
    Clients,
    /// Add or remove a service at run time.
    AddedServices,
    /// End a controller's service, or erase the files of services that have ended.
    Removal,
    /// Lock or wipe the keys.
    KeyLock,
}
