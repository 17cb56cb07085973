//! A network on loopback whose relays have unequal bandwidths, for the suite `turbo`.
//!
//! ```text
//!   service --> guards --> vanguards --> any relay by weight <-- unlimited relays <-- clients
//! ```
//!
//! The authorities vote once an hour, as on the public network. That keeps a hundred relays idle,
//! and gives OnionBalance the time periods that it expects.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

pub use crate::assignment::Assignment;
use crate::assignment::fingerprints;
use crate::exit_handler::ExitHandler;
use crate::network::{self, AUTHORITIES, HOURLY_SECONDS};
use crate::{
    Lab, LabOptions, OnionBalance, OnionService, OnionServiceSpec, Progress, Record, Relay, Size,
    first_consensus, node, require,
};

/// The lowest `BandwidthRate` that C tor allows a relay, in kB/s.
pub const RELAY_KB_MIN: u32 = 77;
/// The relays without a limit, the authorities among them.
const UNLIMITED: usize = AUTHORITIES + 3;

/// A running network. Dropping it ends all its processes.
pub struct LimitedNetwork {
    /// Starts services and clients.
    pub lab: Lab,
}

impl LimitedNetwork {
    /// Brings a network up that has a relay for each of `bandwidths_kb`, in kB/s.
    ///
    /// A relay's weight in the consensus is its bandwidth, but at most `median_kb`; the unlimited
    /// relays have that weight too. That makes `median_kb` the network's weighted median, although
    /// the network lacks the many small relays that no service draws.
    ///
    /// # Errors
    /// When a program is missing, a relay does not start, or no consensus comes.
    pub fn start(bandwidths_kb: &[u32], median_kb: u32) -> Result<LimitedNetwork> {
        require(&["tor", "tor-gencert"])?;
        let mut progress = Progress::new("limited lab", 30 + bandwidths_kb.len() as u64, false);
        progress.tell("making keys");
        let dir = tempfile::Builder::new().prefix("rustbalance-lab-").tempdir()?.keep();
        crate::set_private(&dir)?;
        let exit_handler = ExitHandler::start(&dir)?;
        let relays = configure(&dir, bandwidths_kb, median_kb)?;
        let spawn = |at: usize| node::start(&exit_handler, Command::new("tor"), &relays[at].dir);
        first_consensus::start(&relays, &mut progress, spawn)?;
        progress.done(&format!("{} relays in the consensus", relays.len()));
        let record = Record {
            size: Size::Full,
            dir_authorities: network::dir_authority_lines(&relays),
            relays,
            namespaces: None,
            voting_seconds: HOURLY_SECONDS,
            holder: std::process::id(),
        };
        let lab = Lab::of(dir, record, exit_handler);
        Ok(LimitedNetwork { lab })
    }

    /// Returns the relays with a limit, in the order of their bandwidths.
    pub fn limited(&self) -> &[Relay] {
        &self.lab.relays()[UNLIMITED..]
    }

    /// Returns the lines of a torrc for a client that stands for many visitors. Its own hops have
    /// no limit.
    pub fn client_torrc(&self) -> String {
        let unlimited = fingerprints(&self.lab.relays()[..UNLIMITED]);
        format!(
            "EntryNodes {unlimited}\nMiddleNodes {unlimited}\nExitNodes {unlimited}\n\
             VanguardsLiteEnabled 0\nMaxClientCircuitsPending 1024"
        )
    }

    /// Starts a C tor daemon for each of `assignments`, and OnionBalance in front of them. Their
    /// `port` leads to `target`.
    ///
    /// OnionBalance takes two introduction points of each daemon, and clients accept 20. So with
    /// more than ten daemons it is made to take one.
    ///
    /// # Errors
    /// When a program does not start.
    pub fn onionbalance(
        &self,
        assignments: &[Assignment],
        (port, target): (u16, &str),
    ) -> Result<(OnionBalance, Vec<OnionService>)> {
        let lab = &self.lab;
        let ports = vec![(port, target.to_owned())];
        let frontend = lab.balanced(1, 0, &ports)?.0.pop().context("one frontend was made")?;
        let mut daemons = Vec::new();
        for assignment in assignments {
            let mut spec = OnionServiceSpec::instance(ports.clone());
            spec.extra.push_str(&format!("\n{}", assignment.torrc()));
            let state = assignment.c_tor_state(lab)?;
            let daemon = lab.service_balanced_by(&spec, &[&frontend.hostname], Some(&state))?;
            frontend.add_instance(&daemon)?;
            daemons.push(daemon);
        }
        let tor = lab.client_with("onionbalance", &self.client_torrc())?;
        let points = if daemons.len() > 10 { 1 } else { 2 };
        Ok((lab.start_onionbalance_with(&frontend, &tor, "warning", points)?, daemons))
    }
}

/// Makes each relay's keys and torrc, and the authorities' file of weights.
fn configure(dir: &Path, bandwidths_kb: &[u32], median_kb: u32) -> Result<Vec<Relay>> {
    let options = LabOptions::hourly();
    let mut relays = network::plan(dir, UNLIMITED + bandwidths_kb.len(), &options, None)?;
    network::make_authority_keys(&relays)?;
    let limit = |at: usize| Some(bandwidths_kb[at.checked_sub(UNLIMITED)?]);
    let torrc = |(at, relay)| {
        let more = match limit(at) {
            Some(kb) => format!("BandwidthRate {kb}000 bytes\nBandwidthBurst {kb}000 bytes\n"),
            None => String::new(),
        };
        network::own_torrc(relay, &options) + &more
    };
    let own: Vec<String> = relays.iter().enumerate().map(torrc).collect();
    network::learn_identities(&mut relays, &own)?;
    network::write_bandwidths(&relays, |at| limit(at).map_or(median_kb, |kb| kb.min(median_kb)))?;
    let authorities = network::dir_authority_lines(&relays);
    for (relay, own) in relays.iter().zip(own) {
        node::write_torrc(&relay.dir, &(own + &authorities))?;
    }
    Ok(relays)
}
