//! The files of a cluster, as the manual sets it up.

use std::path::Path;

use rustbalance_vault::sealed::{Passphrase, SealTo, seal_at_cost};
use rustbalance_vault::{MasterKey, file};

use crate::{sockets, world};

pub(crate) const ROULETTE: &str = "[cluster.roulette]\ndraw = \"auto\"\n";
pub(crate) const STANDBY: &str = "[cluster.hydra]\nstandby = 1\nmode = \"auto\"\n";
pub(crate) const PUZZLES: &str = "[service.pow]\nenabled = true\n";

/// scrypt's work factor, as a power of 2. The default one takes a second.
const SCRYPT_LOG: u8 = 2;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    /// The number of machines that found the cluster.
    pub size: usize,
    /// The number of further machines, which run outside until the operator lets them join.
    pub spares: usize,
    pub round_trip_ms: u64,
    /// Whether the machines begin with `profile = "wan"`.
    pub is_wan: bool,
    pub is_sealed: bool,
    pub is_private: bool,
    /// Whether the web servers have HTTP checks.
    pub has_checks: bool,
    /// Whether the publisher looks for a thief about once a minute, and not every four hours.
    pub looks_for_theft: bool,
    /// Further tables of the configuration.
    pub tables: &'static str,
}

impl Setup {
    pub(crate) fn lan(size: usize, tables: &'static str) -> Setup {
        Setup {
            size,
            spares: 0,
            round_trip_ms: 2,
            is_wan: false,
            is_sealed: false,
            is_private: false,
            has_checks: true,
            looks_for_theft: false,
            tables,
        }
    }

    pub(crate) fn machines(&self) -> usize {
        self.size + self.spares
    }

    /// Whether the round trips are short enough for the profile.
    pub(crate) fn fits_profile(&self) -> bool {
        self.round_trip_ms <= 1000
    }

    pub(crate) fn config(&self, machine: usize, state_dir: &Path) -> String {
        let key = if machine == 0 { "" } else { "key = \"cluster\"" };
        let is_wan = world::with(|world| world.machines[machine].is_wan);
        let profile = if is_wan { "wan" } else { "lan" };
        let address = sockets::address(machine);
        let theft = if self.looks_for_theft { "theft_check_s = 60" } else { "" };
        let check = if self.has_checks { "[service.port.check]\npath = \"/\"" } else { "" };
        let clients = format!("[service.clients]\ndirectory = {:?}", state_dir.join("clients"));
        let clients = if self.is_private { &clients } else { "" };
        format!(
            "state_dir = {state_dir:?}\n\
             [cluster]\nenabled = true\nname = \"node-{machine}\"\nprofile = \"{profile}\"\n\
             listen = \"{address}:7400\"\n\
             [[service]]\nname = \"main\"\n{key}\n{theft}\n\
             [[service.port]]\nvirtual = 80\nbackends = [\"127.0.0.1:8080\"]\n{check}\n\
             {clients}\n{}",
            self.tables
        )
    }

    /// Makes the master key in `state_dir`, and returns its onion address.
    pub(crate) fn write_key(&self, state_dir: &Path) -> String {
        let key = MasterKey::generate();
        let onion = key.onion_address().to_string();
        let path = state_dir.join("main.key");
        let mut contents = key.to_tor_file_bytes().to_vec();
        if self.is_sealed {
            let sealed = seal_at_cost(&contents, &SealTo::Passphrase(passphrase()), SCRYPT_LOG);
            contents = sealed.expect("the passphrase is long enough");
            let written = std::fs::write(file::sealed_address_file(&path), format!("{onion}\n"));
            written.expect("the directory exists");
        }
        file::create_new(&path, &contents).expect("the directory is private");
        onion
    }
}

pub(crate) fn passphrase() -> Passphrase {
    Passphrase::from_bytes(b"six words that nobody ever guesses").expect("the text is UTF-8")
}
