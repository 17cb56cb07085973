//! The command to the whole process, and to each service.

/// The command that threads and services follow. Each variant is a later stage of shutdown than the
/// variants before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunCommand {
    /// Serve clients normally.
    #[default]
    Serve,
    /// The process is ending, but serves new clients until its earlier streams have drained.
    Stopping,
    /// Another process, or a reconfigured copy of the service in this process, has taken over
    /// publishing. Serve the clients that still arrive, and drain soon.
    HandedOver,
    /// Accept no new client. End when the open streams have ended, or at the deadline.
    Drain,
    /// End now.
    Stop,
}

impl RunCommand {
    /// Whether the process or the service is waiting for its streams to end, or has stopped.
    pub fn is_draining(self) -> bool {
        self == RunCommand::Stopping || self >= RunCommand::Drain
    }
}
