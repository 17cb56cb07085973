//! A relay of a rough network: its faults, and what it knows of a service's address.

use std::ops::Deref;
use std::path::PathBuf;
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;

use super::Machine;
use super::faults::{Creates, Field, Switches};
use super::roles::Role;
use super::router::Host;
use crate::exit_handler::ExitHandler;
use crate::far::lock;
use crate::{Relay, measure, namespaces, node, wait_until};

/// A [`Relay`] that misbehaves on demand. Each fault lasts until it is switched off.
pub struct RoughRelay {
    /// Its identity and files.
    pub(super) relay: Relay,
    /// Its role.
    pub(super) role: Role,
    /// Its namespace.
    pub(super) host: Arc<Host>,
    /// Shared with its process.
    pub(super) switches: Switches,
    /// The lab's exit handler.
    pub(super) exit_handler: ExitHandler,
}

impl Deref for RoughRelay {
    type Target = Relay;

    fn deref(&self) -> &Relay {
        &self.relay
    }
}

impl RoughRelay {
    /// Has the relay answer so many of 1,000 CREATE2 cells with DESTROY. The reason is PROTOCOL,
    /// where an overloaded relay gives RESOURCELIMIT.
    pub fn refuse(&self, per_mille: u32) {
        self.switches.set(Field::RefusedPerMille, per_mille);
    }

    /// Has each CREATE2 that the relay does not refuse wait for this time, as in a queue of
    /// handshakes. All other cells pass meanwhile.
    pub fn delay_creates(&self, delay: Duration) {
        let ms = u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
        self.switches.set(Field::CreateDelayMs, ms);
    }

    /// Has the relay lose every CREATED2: it takes circuits, and never answers an EXTEND2.
    pub fn cannot_extend(&self, is_broken: bool) {
        self.switches.set(Field::LosesCreated, is_broken.into());
    }

    /// Delays each packet to and from the relay by this further time, such as [`super::SLOW`].
    pub fn slow(&self, delay: Duration) {
        lock(&self.host.uplink).delay = delay;
    }

    /// Sets the relay's `BandwidthRate`. Its burst, and the receive buffer of each later link, hold
    /// one second of that rate: the kernel's megabytes would hide a slow relay for a minute.
    ///
    /// # Errors
    /// When the relay does not run, or the rate is below [`crate::limited::RELAY_KB_MIN`].
    pub fn limit_bandwidth(&self, bytes_per_second: u32) -> Result<()> {
        let sizes = format!("4096 {} {bytes_per_second}", bytes_per_second / 2);
        let resize = || Ok(std::fs::write("/proc/sys/net/ipv4/tcp_rmem", sizes)?);
        namespaces::within(&self.host.namespace, resize).context("cannot set tcp_rmem")?;
        let rate = format!("\"{bytes_per_second} bytes\"");
        self.control()?.command(&format!("SETCONF BandwidthRate={rate} BandwidthBurst={rate}"))?;
        Ok(())
    }

    /// Stops the process. Its kernel keeps links open, and accepts new ones.
    ///
    /// # Errors
    /// When the relay does not run.
    pub fn freeze(&self) -> Result<()> {
        self.signal(Signal::SIGSTOP)
    }

    /// Ends [`RoughRelay::freeze`].
    ///
    /// # Errors
    /// When the relay does not run.
    pub fn thaw(&self) -> Result<()> {
        self.signal(Signal::SIGCONT)
    }

    /// Kills the process. The relay stays in the consensus.
    ///
    /// # Errors
    /// When the relay does not run.
    pub fn kill(&self) -> Result<()> {
        let pid = self.pid().with_context(|| format!("{} does not run", self.nickname))?;
        self.stop()?;
        // Its port and its lock are free only when its last thread has ended.
        let threads = || std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
        let is_over = || (measure::has_ended(pid) && threads() <= 1).then_some(());
        wait_until("the relay's threads end", 10, is_over)
    }

    /// Starts a relay that was killed, and returns when it listens.
    ///
    /// # Errors
    /// When it does not start.
    pub fn revive(&self) -> Result<()> {
        node::wait_for_log(&self.dir, &mut self.spawn()?, "Bootstrapped 0%", 60)
    }

    /// Restarts the relay with a new onion key. As after a rotation, it accepts the old one.
    ///
    /// # Errors
    /// When it does not run, or does not start.
    pub fn rotate_onion_key(&self) -> Result<()> {
        self.kill()?;
        let key = self.dir.join("keys/secret_onion_key_ntor");
        std::fs::rename(&key, key.with_extension("old"))?;
        self.revive()
    }

    /// Returns the CREATE2 cells so far. Only services send any to a guard.
    pub fn creates(&self) -> Creates {
        let received = self.switches.get(Field::Creates);
        Creates { received, refused: self.switches.get(Field::Refused) }
    }

    /// Returns the links that the relay itself holds from a machine, dead ones included.
    pub fn links_from(&self, machine: &Machine) -> usize {
        let from = format!("{}:", machine.address());
        let connections = self.pid().map(measure::connections).unwrap_or_default();
        connections.iter().filter(|(_, remote)| remote.starts_with(&from)).count()
    }

    /// Returns whether this guard's DoS defence has ever marked a machine's address.
    /// [`Relay::circuits_refused`] has the circuits that the defence has refused since.
    ///
    /// # Errors
    /// When the relay is no guard.
    pub fn has_marked(&self, machine: &Machine) -> Result<bool> {
        let log = std::fs::read_to_string(dos_log(self));
        let log = log.with_context(|| format!("{} has no DoS defence", self.nickname))?;
        let mark = format!("Detected circuit creation DoS by address: {}\n", machine.address());
        Ok(log.contains(&mark))
    }

    /// Returns the circuits that the relay holds on its links from a machine.
    ///
    /// # Errors
    /// When the relay does not run.
    pub fn circuits_from(&self, machine: &Machine) -> Result<usize> {
        let from = format!("remote address is {},", machine.address());
        let count = |link: &str| -> Option<usize> {
            link.split_once("active circuits out of ")?.1.split_once(' ')?.0.parse().ok()
        };
        Ok(self.control()?.link_statistics()?.split(&from).skip(1).filter_map(count).sum())
    }

    /// Starts the process.
    pub(super) fn spawn(&self) -> Result<Child> {
        let mut tor = namespaces::inside(&self.host.namespace, "env");
        tor.args(&self.switches.environment).arg("tor");
        node::start(&self.exit_handler, tor, &self.dir)
    }
}

/// Returns the file in which a guard's DoS defence names the addresses that it marks.
pub(super) fn dos_log(guard: &Relay) -> PathBuf {
    guard.dir.join("dos.log")
}
