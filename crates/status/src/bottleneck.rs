//! The one thing that limits a process's clients, with the evidence for it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The reply to "What limits it?". It is only reported, because clients can influence it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BottleneckStatus {
    /// What clients wait for.
    pub cause: Bottleneck,
    /// The figures that show it, as a sentence for the operator.
    pub evidence: String,
    /// The next step, if there is one.
    pub advice: Option<String>,
    /// When `cause` last changed (RFC 3339, UTC).
    pub since: Option<String>,
}

/// What clients wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Bottleneck {
    /// No client waits long for anything that the process can measure.
    Nothing,
    /// Clients wait or fail, and the evidence does not say why.
    #[default]
    Undecided,
    /// A backend answers late, is full, or is down.
    Backend,
    /// The machine's connection to the internet is full, in either direction.
    Uplink,
    /// A guard reads or answers slowly, or refuses circuits.
    Guard,
    /// Circuits are slow at the vanguards, or further out.
    Relays,
    /// A data core has more work than time.
    Core,
    /// Introductions that lead to no request, or more than are admitted.
    Flood,
}

impl Bottleneck {
    /// All replies.
    pub const ALL: &[Bottleneck] = &[
        Self::Nothing,
        Self::Undecided,
        Self::Backend,
        Self::Uplink,
        Self::Guard,
        Self::Relays,
        Self::Core,
        Self::Flood,
    ];

    /// Whether the reply names a cause.
    pub fn is_found(self) -> bool {
        !matches!(self, Self::Nothing | Self::Undecided)
    }

    /// Returns the name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Undecided => "undecided",
            Self::Backend => "backend",
            Self::Uplink => "uplink",
            Self::Guard => "guard",
            Self::Relays => "relays",
            Self::Core => "core",
            Self::Flood => "flood",
        }
    }
}

/// The reply in words, such as `the backend`.
impl fmt::Display for Bottleneck {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Nothing => "nothing",
            Self::Undecided => "not clear",
            Self::Backend => "the backend",
            Self::Uplink => "the uplink",
            Self::Guard => "a guard",
            Self::Relays => "relays beyond the guards",
            Self::Core => "a core",
            Self::Flood => "a flood",
        })
    }
}
