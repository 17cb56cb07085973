//! The interface between a trial and the program that it measures, and that program's machines.

use std::time::Duration;

use anyhow::Result;
use rustbalance_lab::{Far, Lab, Latency};

use super::schedule::Event;

/// Between a machine and the relays.
pub(crate) const LATENCY: Latency = Latency::ms(75, 0);

/// A network namespace with an address of its own. Its processes end with it.
pub(crate) struct Machine {
    /// Starts processes there.
    pub lab: Lab,
    /// Its path to the relays.
    pub far: Far,
}

impl Machine {
    /// Makes a machine that is [`LATENCY`] from the relays.
    pub(crate) fn new(lab: &Lab) -> Result<Machine> {
        Machine::with_latency(lab, LATENCY)
    }

    /// Makes a machine that is so far from the relays.
    pub(crate) fn with_latency(lab: &Lab, latency: Latency) -> Result<Machine> {
        lab.far(latency).map(|(lab, far)| Machine { lab, far })
    }
}

/// A running service, with one node on each machine.
pub(crate) trait Deployment {
    /// Returns its address, with `.onion`.
    fn onion(&self) -> &str;

    /// Applies an event to a node's process, and returns when the node can take the next event.
    /// The result is the time until the program reported success, which may be earlier.
    fn apply(&mut self, event: Event, node: usize) -> Result<Duration>;
}
