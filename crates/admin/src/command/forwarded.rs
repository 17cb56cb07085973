//! The commands that the new process of an upgrade sends to the old one.
//!
//! An old process keeps its streams beyond `drain_s` only after [`DrainCommand::KeepStreams`], and
//! only while that connection is open. So it never serves for long without a new process that
//! passes the operator's commands on.

use serde::{Deserialize, Serialize};

use crate::traffic::AdmissionRequest;
use crate::{BackendRequest, Verdict};

/// A request line from the new process.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Revocation {
    /// Revoke each authorized client of a service that is not in `update`.
    Clients {
        /// The service's address.
        onion: String,
        /// The clients, as the crate `onion` exports them.
        update: serde_json::Value,
    },
    /// Set the verdict on a circuit.
    Verdict {
        /// The circuit's id.
        circuit: String,
        /// The verdict.
        verdict: Verdict,
        /// How long it holds.
        seconds: u64,
        /// Whether a ban spares the open streams. Release 0.6.0 ends them anyway.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        spares_streams: bool,
    },
    /// Close a circuit.
    Close {
        /// The circuit's id.
        circuit: String,
    },
    /// Take backends out of service, or put them back.
    Backend(BackendRequest),
    /// Tighten or reset the admission.
    Admission(AdmissionRequest),
    /// Keep, change or end the streams.
    Drain(DrainCommand),
}

/// A command of the new process about the old process's drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainCommand {
    /// Keep each stream for as long as it moves bytes. Comes before `{"handover":"published"}`.
    KeepStreams,
    /// Serve the further streams of an address with other ports, backends and circuit limits.
    Configure {
        /// The address.
        onion: String,
        /// A [`rustbalance_proxy::ProxySettings`].
        settings: serde_json::Value,
    },
    /// Remove every service but these.
    Retain {
        /// The addresses that stay.
        onions: Vec<String>,
        /// Whether a removed service refuses new streams and finishes its open ones. Otherwise it
        /// serves for `drain_s`.
        finishes_streams: bool,
    },
    /// Answer whether the process has keys that a lock is about to drop.
    HoldsKeys {
        /// The addresses whose keys are locked.
        onions: Vec<String>,
        /// Whether the credentials of the current time periods count too.
        all: bool,
    },
    /// End within `drain_s`, as after SIGTERM.
    Finish,
    /// End now.
    Stop {
        /// The reason, for the log.
        cause: String,
    },
    /// Never sent: the connection that has brought [`DrainCommand::KeepStreams`] has closed.
    #[serde(skip)]
    SuccessorEnded,
}
