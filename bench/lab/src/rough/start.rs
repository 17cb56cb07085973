//! Brings a rough network up.
//!
//! The authorities vote every five minutes, so that a consensus outlasts an outage as on the public
//! network.

use std::path::Path;

use anyhow::Result;

use super::faults::{self, Switches};
use super::relay::dos_log;
use super::roles::Role;
use super::router::Router;
use super::{Rough, RoughOptions, RoughRelay};
use crate::exit_handler::ExitHandler;
use crate::parameters::dos_torrc;
use crate::{
    Lab, LabOptions, Progress, Record, Relay, Size, first_consensus, network, node, require,
};

/// Seconds between two consensuses. A time period is two hours.
const VOTING_SECONDS: u32 = 300;
/// The region of each relay in turn.
pub(super) const REGIONS: [usize; 10] = [0, 1, 0, 0, 1, 0, 0, 2, 0, 1];
/// The weight of a common relay.
const COMMON_WEIGHT: u32 = 1_000_000;
/// The weight of any other relay.
const ROLE_WEIGHT: u32 = 10;

impl Rough {
    /// Brings a network up, in about 30 s.
    ///
    /// # Errors
    /// When the caller is not root, a program is missing, or no consensus comes.
    pub fn start(options: RoughOptions) -> Result<Rough> {
        require(&["tor", "tor-gencert", "ip", "ss", "cc"])?;
        let mut progress = Progress::new("rough lab", 30, options.quiet);
        progress.tell("making keys");
        let dir = tempfile::Builder::new().prefix("rustbalance-lab-").tempdir()?.keep();
        crate::set_private(&dir)?;
        let exit_handler = ExitHandler::start(&dir)?;
        let router = Router::start()?;
        let relays = configure(&dir, &exit_handler, &router, options)?;
        let plain: Vec<Relay> = relays.iter().map(|relay| relay.relay.clone()).collect();
        first_consensus::start(&plain, &mut progress, |at| relays[at].spawn())?;
        router.set_delay(options.delay);
        progress.done(&format!("{} relays in the consensus", relays.len()));
        let record = Record {
            size: Size::Full,
            dir_authorities: network::dir_authority_lines(&plain),
            relays: plain,
            namespaces: None,
            voting_seconds: VOTING_SECONDS,
            holder: std::process::id(),
        };
        let lab = Lab::of(dir, record, exit_handler);
        Ok(Rough { lab, relays, router, machine_mtu: options.machine_mtu })
    }
}

/// Makes each relay's host, keys and torrc.
fn configure(
    dir: &Path,
    exit_handler: &ExitHandler,
    router: &Router,
    options: RoughOptions,
) -> Result<Vec<RoughRelay>> {
    let library = faults::compile(dir)?;
    let mut roles = Vec::new();
    let mut hosts = Vec::new();
    let mut relays = Vec::new();
    for role in Role::ALL {
        for number in 0..role.count(options) {
            // Each further pair of guards is as far away as the first pair.
            let first_guard = roles.iter().position(|earlier| *earlier == Role::Guard);
            let place = match (role, first_guard) {
                (Role::FurtherGuard, Some(first)) => first + number % 2,
                _ => hosts.len(),
            };
            let host = router.add_host(exit_handler, REGIONS[place % REGIONS.len()])?;
            let address = host.address.to_string();
            relays.push(Relay::planned(
                dir,
                role.nickname(number),
                address,
                role == Role::Authority,
            )?);
            roles.push(role);
            hosts.push(host);
        }
    }
    network::make_authority_keys(&relays)?;
    let own: Vec<String> =
        relays.iter().zip(&roles).map(|(relay, role)| torrc(relay, *role, options)).collect();
    network::learn_identities(&mut relays, &own)?;
    let weight = |at: usize| if roles[at].is_common() { COMMON_WEIGHT } else { ROLE_WEIGHT };
    network::write_bandwidths(&relays, weight)?;
    let authorities = network::dir_authority_lines(&relays);
    let mut configured = Vec::new();
    for (((relay, role), host), own) in relays.into_iter().zip(roles).zip(hosts).zip(own) {
        let path = node::write_torrc(&relay.dir, &(own + &authorities))?;
        // tor would join this list to the authorities' own.
        let text = std::fs::read_to_string(&path)?.replace("TestingDirAuthVoteHSDir *\n", "");
        std::fs::write(path, text)?;
        let switches = Switches::create(&relay.dir, &library)?;
        configured.push(RoughRelay {
            relay,
            role,
            host,
            switches,
            exit_handler: ExitHandler::of_another(dir),
        });
    }
    Ok(configured)
}

/// Returns a relay's own lines. Of two lines with the same option, tor takes the second.
fn torrc(relay: &Relay, role: Role, options: RoughOptions) -> String {
    let builds = options.timeout_builds_min.map(|builds| ("cbtmincircs".to_owned(), builds.into()));
    let extra_params = Vec::from_iter(builds);
    let lab_options =
        LabOptions { voting_seconds: Some(VOTING_SECONDS), extra_params, ..LabOptions::default() };
    let of_role = match role {
        Role::Authority => {
            // Each period has eight HSDirs, so with eight in all each one is responsible.
            let common =
                (0..Role::Common.count(options)).map(|number| Role::Common.nickname(number));
            let others = [Role::Authority.nickname(0), Role::HsDir.nickname(0)];
            format!(
                "{}TestingDirAuthVoteHSDirIsStrict 1\nTestingDirAuthVoteHSDir {}\n",
                first_consensus::authority_torrc(),
                common.chain(others).collect::<Vec<_>>().join(",")
            )
        }
        Role::Guard | Role::SpareGuard | Role::FurtherGuard => {
            format!("{}Log [dos]debug file {}\n", dos_torrc(), dos_log(relay).display())
        }
        Role::Common | Role::Layer2 | Role::Layer3 | Role::HsDir => String::new(),
    };
    network::own_torrc(relay, &lab_options) + &of_role
}
