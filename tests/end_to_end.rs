//! RustBalance as its users run it: the real binary beside a private Tor network of C tor nodes, a
//! stock C tor client that reaches it, and a real nginx behind it.
//!
//! The lab is the one that `RUSTBALANCE_LAB_DIR` names, or a new one. `.config/nextest.toml` says
//! which tests run beside others; under `cargo test`, run them with one test thread.

#[path = "end_to_end/added.rs"]
mod added;
#[path = "end_to_end/arti.rs"]
mod arti;
#[path = "end_to_end/backends.rs"]
mod backends;
#[path = "end_to_end/bandwidth.rs"]
mod bandwidth;
#[path = "end_to_end/busy_site.rs"]
mod busy_site;
#[path = "end_to_end/charts.rs"]
mod charts;
#[path = "end_to_end/classic.rs"]
mod classic;
#[path = "end_to_end/clients.rs"]
mod clients;
#[path = "end_to_end/cluster.rs"]
mod cluster;
#[path = "end_to_end/containers.rs"]
mod containers;
#[path = "end_to_end/control_keys.rs"]
mod control_keys;
#[path = "end_to_end/control_port.rs"]
mod control_port;
#[path = "end_to_end/cores.rs"]
mod cores;
#[cfg(feature = "pow")]
#[path = "end_to_end/counts.rs"]
mod counts;
#[path = "end_to_end/daemons.rs"]
mod daemons;
#[path = "end_to_end/dashboard.rs"]
mod dashboard;
#[path = "end_to_end/defence.rs"]
mod defence;
#[path = "end_to_end/descriptor.rs"]
mod descriptor;
#[path = "end_to_end/drain.rs"]
mod drain;
#[path = "end_to_end/embed.rs"]
mod embed;
#[cfg(feature = "pow")]
#[path = "end_to_end/embed_cluster.rs"]
mod embed_cluster;
#[path = "end_to_end/endings.rs"]
mod endings;
#[path = "end_to_end/engines.rs"]
mod engines;
#[path = "end_to_end/exhaustion.rs"]
mod exhaustion;
#[path = "end_to_end/faults.rs"]
mod faults;
#[path = "end_to_end/filter.rs"]
mod filter;
#[path = "end_to_end/front_ends.rs"]
mod front_ends;
#[path = "end_to_end/full_disk.rs"]
mod full_disk;
#[path = "end_to_end/guards.rs"]
mod guards;
#[path = "end_to_end/hydra.rs"]
mod hydra;
#[path = "end_to_end/links.rs"]
mod links;
#[path = "end_to_end/listeners.rs"]
mod listeners;
#[path = "end_to_end/losses.rs"]
mod losses;
#[path = "end_to_end/machine.rs"]
mod machine;
#[cfg(feature = "pow")]
#[path = "end_to_end/marks.rs"]
mod marks;
#[path = "end_to_end/observer.rs"]
mod observer;
#[path = "end_to_end/offline.rs"]
mod offline;
#[path = "end_to_end/old_process.rs"]
mod old_process;
#[path = "end_to_end/onion_backends.rs"]
mod onion_backends;
#[path = "end_to_end/onionbalance.rs"]
mod onionbalance;
#[path = "end_to_end/points.rs"]
mod points;
#[cfg(feature = "pow")]
#[path = "end_to_end/pow.rs"]
mod pow;
#[path = "end_to_end/probe.rs"]
mod probe;
#[cfg(feature = "pow")]
#[path = "end_to_end/protections.rs"]
mod protections;
#[path = "end_to_end/reload.rs"]
mod reload;
#[path = "end_to_end/sealed.rs"]
mod sealed;
#[path = "end_to_end/secrets.rs"]
mod secrets;
#[path = "end_to_end/serve.rs"]
mod serve;
#[path = "end_to_end/single_onion.rs"]
mod single_onion;
#[path = "end_to_end/steady.rs"]
mod steady;
#[path = "end_to_end/systemd.rs"]
mod systemd;
#[path = "end_to_end/torrc.rs"]
mod torrc;
#[path = "end_to_end/turbo.rs"]
mod turbo;
#[path = "end_to_end/unreachable.rs"]
mod unreachable;
#[path = "end_to_end/upgrade.rs"]
mod upgrade;
#[path = "end_to_end/vaults.rs"]
mod vaults;

use std::path::PathBuf;
use std::sync::OnceLock;

use rustbalance_lab::{Client, Lab, LabOptions};
use support::{
    arti_client, daemon, drop_in, instances, introducer, named, nodes, offline as offline_master,
    recovery, service, spellings, upgrading,
};

/// One lab and one client for all tests of this process.
fn lab() -> &'static (Lab, Client) {
    static LAB: OnceLock<(Lab, Client)> = OnceLock::new();
    LAB.get_or_init(|| {
        let lab = Lab::shared_or(LabOptions::hourly()).expect("a lab can be had");
        let torrc = format!("Log [rend]info file {}", client_log(&lab).display());
        let client = lab.client_with("test", &torrc).expect("a client starts");
        (lab, client)
    })
}

/// What that client says of its requests. Other processes share the lab, but not this file.
fn client_log(lab: &Lab) -> PathBuf {
    lab.dir().join(format!("client-of-the-tests-{}.log", std::process::id()))
}
