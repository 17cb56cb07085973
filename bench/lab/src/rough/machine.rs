//! A machine beside the relays of a rough network, and its uplink.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::router::Host;
use super::{Rough, RoughRelay};
use crate::control::{Control, ControlAddress};
use crate::far::lock;
use crate::namespaces::{ip, within};
use crate::{Lab, OnionService};

/// A network namespace with an address of its own. All machines are in the same region.
pub struct Machine {
    /// Starts processes there, which end with the machine. They reach a backend of the caller by a
    /// unix socket, such as [`Lab::pattern_backend`].
    pub lab: Lab,
    /// The namespace.
    host: Arc<Host>,
    /// The nickname of each relay.
    relays: BTreeMap<Ipv4Addr, String>,
}

impl Rough {
    /// Makes a machine for a service or for clients.
    ///
    /// # Errors
    /// When no network namespace can be made.
    pub fn machine(&self) -> Result<Machine> {
        let host = self.router.add_host(self.lab.exit_handler(), 0)?;
        let lab = Lab { far: Some(host.namespace.clone()), ..self.lab.handle()? };
        let relays = self.relays.iter().map(|relay| (relay.host.address, relay.nickname.clone()));
        let machine = Machine { lab, host, relays: relays.collect() };
        self.machine_mtu.map_or(Ok(()), |bytes| machine.set_mtu(bytes))?;
        Ok(machine)
    }
}

impl Machine {
    /// Returns the address at which relays see the machine.
    pub fn address(&self) -> Ipv4Addr {
        self.host.address
    }

    /// Has all packets from and to the machine vanish, or pass again.
    pub fn drop_packets(&self, drops: bool) {
        lock(&self.host.uplink).drops = drops;
    }

    /// Makes each packet from and to the machine take so much longer.
    pub fn set_delay(&self, delay: Duration) {
        lock(&self.host.uplink).delay = delay;
    }

    /// Returns a listener on a free port of the machine's address.
    ///
    /// # Errors
    /// When no port is free.
    pub fn listen(&self) -> Result<TcpListener> {
        within(&self.host.namespace, || Ok(TcpListener::bind((self.host.address, 0))?))
    }

    /// Lets the machine send no more than so many bytes a second, with a queue of 50 ms.
    pub fn limit_uplink(&self, bytes_per_second: u32) {
        lock(&self.host.uplink).sending.bytes_per_second = Some(bytes_per_second);
    }

    /// As [`Machine::limit_uplink`], for the bytes that the machine receives.
    pub fn limit_downlink(&self, bytes_per_second: u32) {
        lock(&self.host.uplink).receiving.bytes_per_second = Some(bytes_per_second);
    }

    /// Calls `make` on the machine. The sockets and threads that it makes stay there.
    ///
    /// # Errors
    /// Those of `make`.
    pub fn within<T: Send>(&self, make: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        within(&self.host.namespace, make)
    }

    /// Sets the size of the largest packet on later connections. It is 9,000 bytes otherwise.
    ///
    /// # Errors
    /// When the kernel refuses the size.
    pub fn set_mtu(&self, bytes: u32) -> Result<()> {
        ip(&format!("-n {} link set uplink mtu {bytes}", self.host.namespace))
    }

    /// Returns the bytes of the IP packets that have left the machine for a relay.
    pub fn bytes_sent_to(&self, relay: &RoughRelay) -> usize {
        lock(&self.host.uplink).sent_bytes.get(&relay.host.address).copied().unwrap_or(0)
    }

    /// Drops all packets for a time, and returns at its end.
    pub fn drop_for(&self, time: Duration) {
        self.drop_packets(true);
        std::thread::sleep(time);
        self.drop_packets(false);
    }

    /// Has the kernel forget the machine's TCP connections, as in a power cut. Call it while
    /// packets are dropped: else a killed process's links would be closed once packets pass.
    ///
    /// # Errors
    /// When a connection remains, since the kernel lacks `CONFIG_INET_DIAG_DESTROY`.
    pub fn forget_connections(&self) -> Result<()> {
        let filter = ["--tcp", "--no-header", "state", "connected", "exclude", "time-wait"];
        self.lab.command("ss").arg("--kill").args(filter).output()?;
        let left = self.lab.command("ss").args(filter).output()?;
        let text = String::from_utf8_lossy(&left.stdout);
        ensure!(left.status.success() && text.is_empty(), "ss --kill has failed: {text}");
        Ok(())
    }

    /// Opens a conversation with the control port of a C tor service on this machine.
    ///
    /// # Errors
    /// When the service does not answer.
    pub fn control(&self, service: &OnionService) -> Result<Control> {
        let address = ControlAddress::Tcp((Ipv4Addr::LOCALHOST, service.control_port).into());
        within(&self.host.namespace, || Control::connect(&address))
    }

    /// Returns the nicknames of the relays that the machine has tried to connect to.
    pub fn dialled(&self) -> BTreeSet<String> {
        let uplink = lock(&self.host.uplink);
        uplink.dialled.iter().filter_map(|address| self.relays.get(address).cloned()).collect()
    }

    /// Empties [`Machine::dialled`]. A first start fetches the directory from any relay.
    pub fn forget_dialled(&self) {
        lock(&self.host.uplink).dialled.clear();
    }
}
