//! The plain data of two commands against a client that takes too much: the list of the busiest
//! circuits, and the tightening of the admission of new clients.

use std::time::Duration;

use rustbalance_status::AdmissionLimits;
use serde::{Deserialize, Serialize};

use crate::{CircuitId, Verdict};

/// A client's circuit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct BusyCircuit {
    /// The id with which the circuit is banned or closed.
    pub circuit: String,
    /// The name of the circuit's service.
    pub service: String,
    /// Streams that are open, or wait for a backend.
    pub streams: u64,
    /// The payload so far, in both directions; unknown for a listener's circuit.
    pub bytes: Option<u64>,
    /// Seconds since the circuit opened; unknown for a listener's circuit.
    pub age_s: Option<u64>,
    /// The verdict on the circuit.
    pub verdict: Verdict,
}

/// How long a ban lasts, unless the operator gives a time.
pub const BAN_TIME: Duration = Duration::from_secs(3600);

/// A button of the dashboard, or a key of `top`, for a listed circuit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CircuitAction {
    /// Ban the circuit for [`BAN_TIME`].
    Ban,
    /// Close the circuit.
    Close,
}

impl CircuitAction {
    /// Returns the question that precedes the action.
    pub fn question(self, circuit: CircuitId) -> String {
        match self {
            CircuitAction::Ban => {
                format!("Ban circuit {circuit} for an hour, and end its streams?")
            }
            CircuitAction::Close => format!("Close circuit {circuit}, with all its streams?"),
        }
    }

    /// Returns the notice that follows the action.
    pub fn effect(self, circuit: CircuitId) -> String {
        match self {
            CircuitAction::Ban => format!("Circuit {circuit} is banned for an hour."),
            CircuitAction::Close => format!("Circuit {circuit} is closed."),
        }
    }
}

/// A command that tightens or resets the admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmissionRequest {
    /// The service; `None`: every one that has proof of work.
    pub service: Option<String>,
    /// The limits; `None` ends them.
    pub limits: Option<AdmissionLimits>,
}

/// The admission of one service after a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct ServiceAdmission {
    /// The service's name.
    pub service: String,
    /// The limits that are in force, which may be stricter than those of the command.
    pub tightened: Option<AdmissionLimits>,
}
