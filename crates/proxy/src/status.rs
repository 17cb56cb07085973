//! The types with which an operator steers backends and circuits.

use serde::{Deserialize, Serialize};

/// What an operator wants of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "admin", schema(as = BackendOrder))]
pub enum BackendCommand {
    /// Give the backend streams.
    Ready,
    /// Give the backend no new stream; open ones go on, and it is still checked.
    Drain,
    /// Give the backend no new stream, and do not check it.
    Maintenance,
}

/// A backend that the operator has drained or put into maintenance, as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenOutBackend {
    /// The address, as in the configuration.
    pub address: String,
    /// The first virtual port of its range.
    pub port: u16,
    /// The operator's last command.
    pub command: BackendCommand,
}

impl BackendCommand {
    /// Describes a backend's state after the command, as the rest of a sentence about the backend.
    pub fn effect(self) -> &'static str {
        match self {
            BackendCommand::Ready => "gets streams when it is up",
            BackendCommand::Drain => "gets no new stream",
            BackendCommand::Maintenance => "gets no new stream and is not checked",
        }
    }
}

/// The operator's, or the embedding program's, verdict on a client's circuit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub enum Verdict {
    /// The circuit gets the ordinary backends.
    #[default]
    Normal,
    /// The circuit gets the backends for preferred circuits, where there are some.
    Preferred,
    /// The circuit gets the backends for banned circuits, where there are some, or is refused.
    Banned,
}
