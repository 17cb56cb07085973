//! The report of `rustbalance probe`, which visits an onion service as a client does. The crate
//! `onion` makes the report, and the admin socket carries it. `docs/reference/probe.md` describes
//! its fields.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The result of a probe.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProbeReport {
    /// The onion address with the port.
    pub address: String,
    /// Whether the probe was served.
    pub served: bool,
    /// The time until the probe was served or gave up.
    pub time_ms: u64,
    /// The step at which the probe failed, if it did.
    pub failed_step: Option<ProbeStepKind>,
    /// Why that step has failed.
    pub cause: Option<String>,
    /// The status code, if the answer began with an HTTP status line.
    pub http_status: Option<u16>,
    /// All steps, in the order in which they ended.
    pub steps: Vec<ProbeStep>,
}

/// One step of a probe.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProbeStep {
    /// The kind of step.
    pub step: ProbeStepKind,
    /// The number of the HSDir, or of the introduction point in the descriptor, from 1.
    pub number: Option<usize>,
    /// Whether the step has succeeded.
    pub ok: bool,
    /// The time that the step took.
    pub time_ms: u64,
    /// The step's result or the cause of its failure, in printable ASCII.
    pub detail: String,
}

/// The kinds of steps, in the order in which a client makes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProbeStepKind {
    /// Getting the Tor directory.
    Directory,
    /// Fetching and decrypting the descriptor of one HSDir.
    Hsdir,
    /// Solving the descriptor's puzzle.
    Puzzle,
    /// Building a circuit to a rendezvous point, and leaving a cookie there.
    RendezvousPoint,
    /// Sending an introduction through one point.
    IntroductionPoint,
    /// Waiting for the service at the rendezvous point.
    Rendezvous,
    /// Opening a stream to the port.
    Stream,
    /// Sending the request, and waiting for the first byte of the answer.
    FirstByte,
}

impl fmt::Display for ProbeStepKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            ProbeStepKind::Directory => "directory",
            ProbeStepKind::Hsdir => "HSDir",
            ProbeStepKind::Puzzle => "puzzle",
            ProbeStepKind::RendezvousPoint => "rendezvous point",
            ProbeStepKind::IntroductionPoint => "introduction point",
            ProbeStepKind::Rendezvous => "rendezvous",
            ProbeStepKind::Stream => "stream",
            ProbeStepKind::FirstByte => "first byte",
        })
    }
}
