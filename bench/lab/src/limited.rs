//! A network on loopback whose relays have unequal bandwidths, for the suite `turbo`.
//!
//! ```text
//!   service --> guards --> vanguards --> any relay by weight <-- unlimited relays <-- clients
//! ```
//!
//! The authorities vote once an hour, as on the public network. That keeps a hundred relays idle,
//! and gives OnionBalance the time periods that it expects.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicU32;

use anyhow::{Context as _, Result};

pub use crate::assignment::Assignment;
use crate::assignment::fingerprints;
use crate::control::ControlAddress;
use crate::first_consensus::{self, AUTHORITY_TORRC, STEP_SECONDS_MAX};
use crate::keeper::Keeper;
use crate::network::{self, AUTHORITIES};
use crate::{
    Lab, LabOptions, OnionBalance, OnionService, OnionServiceSpec, Progress, Record, Relay, Size,
    node, require,
};

/// The lowest `BandwidthRate` that C tor allows a relay, in kB/s.
pub const RELAY_KB_MIN: u32 = 77;
/// Seconds between two consensuses.
const VOTING_SECONDS: u32 = 3600;
/// The relays without a limit, the authorities among them.
const UNLIMITED: usize = AUTHORITIES + 3;
/// Runs OnionBalance with shorter pauses before its first descriptor. Its first argument is the
/// number of points that it takes of each daemon.
const ONIONBALANCE: &str = "import sys
from onionbalance.hs_v3 import params
params.N_INTROS_PER_INSTANCE = int(sys.argv.pop(1))
params.INITIAL_CALLBACK_DELAY, params.FETCH_DESCRIPTOR_FREQUENCY = 5, 20
params.PUBLISH_DESCRIPTOR_CHECK_FREQUENCY = 10
from onionbalance.hs_v3 import manager
from onionbalance.common import argparser
manager.main(argparser.get_common_argparser().parse_args())";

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
        let keeper = Keeper::start(&dir, true)?;
        let relays = configure(&dir, bandwidths_kb, median_kb)?;
        progress.tell("starting the relays");
        for group in [&relays[..AUTHORITIES], &relays[AUTHORITIES..]] {
            let start = |relay: &Relay| node::start(&keeper, Command::new("tor"), &relay.dir);
            let children = group.iter().map(start).collect::<Result<Vec<_>>>()?;
            for (relay, mut child) in group.iter().zip(children) {
                node::wait_for_log(&relay.dir, &mut child, "Bootstrapped 0%", STEP_SECONDS_MAX)?;
            }
        }
        first_consensus::collect_descriptors(&relays)?;
        progress.tell("voting");
        first_consensus::vote(&relays)?;
        progress.done(&format!("{} relays in the consensus", relays.len()));
        let record = Record {
            size: Size::Full,
            dir_authorities: network::dir_authority_lines(&relays),
            relays,
            namespaces: None,
            voting_seconds: VOTING_SECONDS,
            holder: std::process::id(),
        };
        let lab = Lab { dir, record, keeper, counter: AtomicU32::new(0), quiet: true, far: None };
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
            "EntryNodes {unlimited}\nMiddleNodes {unlimited}\nVanguardsLiteEnabled 0\n\
             MaxClientCircuitsPending 1024"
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
        let ControlAddress::Tcp(control) = tor.control_address() else {
            unreachable!("on loopback a client's control port is a TCP port");
        };
        let mut command = Command::new("/usr/bin/python3");
        command.args(["-c", ONIONBALANCE, if daemons.len() > 10 { "1" } else { "2" }]);
        command.args(["-i", "127.0.0.1", "-p", &control.port().to_string(), "-c"]);
        command.arg(&frontend.config).stdout(Stdio::null());
        let child = lab.keeper().spawn(command.stderr(std::fs::File::create(frontend.log())?))?;
        Ok((OnionBalance { hostname: frontend.hostname, pid: child.id(), tor }, daemons))
    }
}

/// Makes each relay's keys and torrc, and the authorities' file of weights.
fn configure(dir: &Path, bandwidths_kb: &[u32], median_kb: u32) -> Result<Vec<Relay>> {
    let options = LabOptions { voting_seconds: Some(VOTING_SECONDS), ..LabOptions::default() };
    let mut relays = network::plan(dir, UNLIMITED + bandwidths_kb.len(), &options, None)?;
    network::make_authority_keys(&relays)?;
    let limit = |at: usize| Some(bandwidths_kb[at.checked_sub(UNLIMITED)?]);
    let torrc = |(at, relay)| {
        let more = match limit(at) {
            Some(kb) => format!("BandwidthRate {kb}000 bytes\nBandwidthBurst {kb}000 bytes\n"),
            None if at < AUTHORITIES => AUTHORITY_TORRC.to_owned(),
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
