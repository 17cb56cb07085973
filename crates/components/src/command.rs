//! The command to the whole process, and to each service.

/// What threads and services are told to do. Each variant goes further than those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunCommand {
    /// Serve.
    #[default]
    Serve,
    /// The process ends, and serves new clients until its earlier streams have drained.
    Stopping,
    /// Another process, or another form of the same service in this one, publishes in its place:
    /// serve clients that still come, and drain soon.
    HandedOver,
    /// Take no new client; end when the open streams have, or at the deadline.
    Drain,
    /// End now.
    Stop,
}

impl RunCommand {
    /// Whether the process or the service waits for its streams, or has stopped.
    pub fn is_draining(self) -> bool {
        self == RunCommand::Stopping || self >= RunCommand::Drain
    }
}
