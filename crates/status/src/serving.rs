//! The types that report whether a service can serve a new client, in this process.
//!
//! A client needs each [`ServingStep`] in turn. A [`ServingStatus`] names the first step that
//! fails, and the cause. `rustbalance_policy::serving` computes it for each service and port.
//! Readiness, the status, the metrics and the cluster all use that one result.
//!
//! A silent backend, a time-out or a high load does not count as a failure, because clients can
//! cause these. The only failure that clients can cause is a flood that keeps memory short even
//! while the largest circuits are being closed.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Whether clients are served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ServingLevel {
    /// No step fails.
    Up,
    /// Some clients are served: a step fails for one of several ports or Tor stacks.
    Degraded,
    /// No new client is served.
    #[default]
    Down,
}

/// A thing that a new client needs, in the order in which they are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ServingStep {
    /// The process accepts clients: it is not stopping.
    Process,
    /// The master key, or credentials for the current time period.
    Key,
    /// A Tor directory that has not expired.
    Directory,
    /// A guard that builds circuits.
    Guards,
    /// An established introduction point.
    Points,
    /// A descriptor on the HSDirs.
    Descriptor,
    /// A backend that accepts connections.
    Backend,
    /// Memory for a further client.
    Memory,
}

/// Whether a new client gets through to a service, or to all services of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServingStatus {
    /// Whether all, some or no clients are served.
    pub level: ServingLevel,
    /// The first step that fails; `None` at [`ServingLevel::Up`].
    pub step: Option<ServingStep>,
    /// Why that step fails, as a sentence for the operator.
    pub cause: Option<String>,
    /// When `level` or `step` last changed (RFC 3339, UTC).
    pub since: Option<String>,
    /// The same for each of a service's ports. Empty for a process and for a Tor stack.
    pub ports: Vec<PortServingStatus>,
}

/// Whether a new client gets through to one port of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PortServingStatus {
    /// The virtual port.
    pub port: u16,
    /// The first step that fails; `None` if clients are served.
    pub step: Option<ServingStep>,
    /// Why that step fails, as a sentence for the operator.
    pub cause: Option<String>,
}

impl ServingLevel {
    /// All levels, from the best to the worst.
    pub const ALL: &[ServingLevel] = &[Self::Up, Self::Degraded, Self::Down];

    /// Returns the level's name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Degraded => "degraded",
            Self::Down => "down",
        }
    }
}

impl ServingStep {
    /// All steps, in the order in which they are checked.
    pub const ALL: &[ServingStep] = &[
        Self::Process,
        Self::Key,
        Self::Directory,
        Self::Guards,
        Self::Points,
        Self::Descriptor,
        Self::Backend,
        Self::Memory,
    ];

    /// Returns the step's name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Key => "key",
            Self::Directory => "directory",
            Self::Guards => "guards",
            Self::Points => "points",
            Self::Descriptor => "descriptor",
            Self::Backend => "backend",
            Self::Memory => "memory",
        }
    }
}

impl fmt::Display for ServingLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl fmt::Display for ServingStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl ServingStatus {
    /// Whether at least some new clients are served.
    pub fn serves(&self) -> bool {
        self.level != ServingLevel::Down
    }
}
