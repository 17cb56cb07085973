//! The interface between a trial and the program that it measures, and that program's machines.

use std::time::Duration;

use anyhow::Result;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{Far, Lab, Latency, wait_until};

use super::schedule::Event;

/// Between a machine and the relays.
pub(crate) const LATENCY: Latency = Latency::ms(75, 0);
/// An event that waits longer than this for anything has failed.
pub(crate) const WAIT_SECONDS_MAX: u64 = 240;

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

/// Sends a signal to a process.
pub(crate) fn signal(pid: u32, signal: Signal) -> Result<()> {
    Ok(kill(Pid::from_raw(pid.try_into()?), signal)?)
}

/// Waits until a process has ended, with all its threads: only then are its files closed.
pub(crate) fn wait_for_end(pid: u32) -> Result<()> {
    let threads = || std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    let is_over = || (has_ended(pid) && threads() <= 1).then_some(());
    wait_until("the process ends", WAIT_SECONDS_MAX, is_over)
}
