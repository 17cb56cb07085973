//! A rough network: relays in fixed roles that misbehave on demand, delay on every hop, and uplinks
//! that drop packets. It needs root, and `cc`.
//!
//! ```text
//!   service --> 2 guards --> 4 vanguards --> 8 vanguards --> 9 common relays <-- clients
//!               1 spare      of layer 2      of layer 3      1 further HSDir
//! ```
//!
//! Each relay and each [`Machine`] is a network namespace whose packets pass one router. A relay in
//! a role has next to no weight and clients exclude it. So it is on the services' paths and on no
//! client's, as among 10,000 relays. Only the guards have the public network's DoS defence.
//!
//! The roles are written into a service's state, not into its configuration: it runs with its
//! defaults, and is free to dial other relays.

mod faults;
mod machine;
mod relay;
mod roles;
mod router;
mod start;

use std::time::Duration;

use anyhow::Result;
use rand::seq::IndexedRandom as _;

pub use self::faults::Creates;
pub use self::machine::Machine;
pub use self::relay::RoughRelay;
use self::roles::Role;
use self::router::Router;
use crate::assignment::fingerprints;
use crate::far::lock;
use crate::{Client, Lab};

/// A client that is not served within this time is lost.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// A delay for [`RoughRelay::slow`] that stands out from the distance between relays.
pub const SLOW: Duration = Duration::from_millis(500);
/// A delay for [`RoughRelay::delay_creates`]. C tor queues handshakes for up to 1.75 s.
pub const FLOODED: Duration = Duration::from_millis(1500);

/// How a rough network is made.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoughOptions {
    /// Whether a packet takes 20 to 150 ms from one host to another, by their regions.
    pub delay: bool,
    /// No progress on standard error.
    pub quiet: bool,
    /// The builds after which C tor has learnt its circuit timeout (`cbtmincircs`), if not 100.
    pub timeout_builds_min: Option<u32>,
    /// Pairs of guards for services that must not share theirs: see [`Rough::further_guards`].
    pub further_guard_pairs: usize,
    /// The size of the largest packet of each [`Machine`], if not 9,000 bytes.
    pub machine_mtu: Option<u32>,
}

/// A running rough network. Dropping it ends all its processes.
pub struct Rough {
    /// Owns the directory and the exit handler.
    lab: Lab,
    /// The relays, in the order of [`Role::ALL`].
    relays: Vec<RoughRelay>,
    /// Carries all packets.
    router: Router,
    /// See [`RoughOptions::machine_mtu`].
    machine_mtu: Option<u32>,
}

impl Rough {
    /// Returns the two guards of every service.
    pub fn guards(&self) -> &[RoughRelay] {
        self.in_role(Role::Guard)
    }

    /// Returns two guards in the same regions as [`Rough::guards`], for a service of their own.
    ///
    /// # Panics
    /// When `pair`, from 0, is not below [`RoughOptions::further_guard_pairs`].
    pub fn further_guards(&self, pair: usize) -> &[RoughRelay] {
        &self.in_role(Role::FurtherGuard)[2 * pair..2 * pair + 2]
    }

    /// Returns the third primary guard, which a service takes when one of the two is down.
    pub fn spare_guard(&self) -> &RoughRelay {
        &self.in_role(Role::SpareGuard)[0]
    }

    /// Returns the four vanguards of layer 2, or the eight of layer 3.
    ///
    /// # Panics
    /// For another layer.
    pub fn vanguards(&self, layer: u8) -> &[RoughRelay] {
        assert!(matches!(layer, 2 | 3), "vanguards have the layers 2 and 3");
        self.in_role(if layer == 2 { Role::Layer2 } else { Role::Layer3 })
    }

    /// Returns an HSDir of every service in every period, which no client asks.
    pub fn hsdir(&self) -> &RoughRelay {
        &self.in_role(Role::HsDir)[0]
    }

    /// Returns all relays, the authorities first.
    pub fn relays(&self) -> &[RoughRelay] {
        &self.relays
    }

    /// Returns the two guards and the spare one.
    pub fn all_guards(&self) -> impl Iterator<Item = &RoughRelay> {
        self.guards().iter().chain([self.spare_guard()])
    }

    /// Moves each relay that is in a role to a random region, as if a service had drawn others.
    pub fn draw_regions(&self) {
        for relay in self.relays.iter().filter(|relay| !relay.role.is_common()) {
            let region = start::REGIONS.choose(&mut rand::rng()).expect("there are regions");
            lock(&relay.host.uplink).region = *region;
        }
    }

    /// Returns the relays to which the guards have sent bytes, those with the most first.
    pub fn second_hops(&self) -> Vec<&RoughRelay> {
        let bytes_to = |relay: &RoughRelay| -> usize {
            let sent = |guard: &RoughRelay| {
                lock(&guard.host.uplink).sent_bytes.get(&relay.host.address).copied()
            };
            self.all_guards().filter_map(sent).sum()
        };
        let mut hops = Vec::from_iter(self.relays.iter().filter(|relay| bytes_to(relay) > 0));
        hops.sort_by_cached_key(|relay| std::cmp::Reverse(bytes_to(relay)));
        hops
    }

    /// Empties [`Rough::second_hops`].
    pub fn forget_second_hops(&self) {
        self.all_guards().for_each(|guard| lock(&guard.host.uplink).sent_bytes.clear());
    }

    /// Starts C tor clients on a new machine, whose processes end with the result's first part.
    /// They give a circuit up after 2 s, and a request after [`PATIENCE`].
    ///
    /// # Errors
    /// When a client does not start.
    pub fn clients(&self, count: usize) -> Result<(Machine, Vec<Client>)> {
        self.clients_with(&vec![String::new(); count])
    }

    /// As [`Rough::clients`], with one client for each text of further lines for a torrc.
    ///
    /// # Errors
    /// When a client does not start.
    pub fn clients_with(&self, extras: &[String]) -> Result<(Machine, Vec<Client>)> {
        let machine = self.machine()?;
        let avoided = self.relays.iter().filter(|relay| !relay.role.is_common());
        // With the default of 32 pending circuits, a process's users would wait for each other.
        let torrc = format!(
            "CircuitBuildTimeout 2\nMaxClientCircuitsPending 1024\nStrictNodes 1\nExcludeNodes {}",
            fingerprints(avoided.map(|relay| &relay.relay))
        );
        let start = |(number, extra): (usize, &String)| {
            let torrc = format!("{torrc}\n{extra}");
            Ok(machine.lab.client_with(&number.to_string(), &torrc)?.with_timeout(PATIENCE))
        };
        let clients = extras.iter().enumerate().map(start).collect::<Result<_>>()?;
        Ok((machine, clients))
    }

    /// Returns the relays of a role.
    fn in_role(&self, role: Role) -> &[RoughRelay] {
        let first = self.relays.iter().take_while(|relay| relay.role != role).count();
        let count = self.relays[first..].iter().take_while(|relay| relay.role == role).count();
        &self.relays[first..first + count]
    }
}
