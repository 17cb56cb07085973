//! The counters behind the dashboard's charts.
//!
//! The status will not do for them. It omits the instances that Turbo has removed, and all services
//! of a process that has handed over and still has clients.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What the instances in this process have counted since its start. No count ever falls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VisitTotals {
    /// Introductions that arrived.
    pub introductions: u64,
    /// Introductions that could not be decrypted or parsed.
    pub invalid_introductions: u64,
    /// Introductions that were refused as replays.
    pub replays: u64,
    /// Rendezvous that were built.
    pub rendezvous: u64,
    /// Clients that were not served.
    pub failed: u64,
    /// Streams that were refused because their circuit is banned, or broke a limit.
    pub refused_streams: u64,
    /// Payload from clients, in bytes.
    pub bytes_in: u64,
    /// Payload to clients, in bytes.
    pub bytes_out: u64,
}

impl VisitTotals {
    /// Replaces each count with the result of `operation` on it and on that of `other`.
    pub fn combine(&mut self, other: &VisitTotals, operation: fn(u64, u64) -> u64) {
        *self = VisitTotals {
            introductions: operation(self.introductions, other.introductions),
            invalid_introductions: operation(
                self.invalid_introductions,
                other.invalid_introductions,
            ),
            replays: operation(self.replays, other.replays),
            rendezvous: operation(self.rendezvous, other.rendezvous),
            failed: operation(self.failed, other.failed),
            refused_streams: operation(self.refused_streams, other.refused_streams),
            bytes_in: operation(self.bytes_in, other.bytes_in),
            bytes_out: operation(self.bytes_out, other.bytes_out),
        };
    }
}

/// The totals of a process and of its services.
#[derive(Clone, Debug, Default)]
pub struct ProcessTotals {
    /// All services that the process has had, except the dashboard's own.
    pub process: VisitTotals,
    /// Each service that has not ended, by its onion address.
    pub services: BTreeMap<String, VisitTotals>,
}
