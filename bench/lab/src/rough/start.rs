//! Brings a rough network up.
//!
//! The authorities vote every five minutes, so that a consensus outlasts an outage as on the public
//! network. The first consensus therefore has to list every relay: the authorities hold their first
//! vote back until they know all descriptors.

use std::path::Path;
use std::sync::atomic::AtomicU32;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::faults::{self, Switches};
use super::relay::dos_log;
use super::roles::Role;
use super::router::Router;
use super::{Rough, RoughOptions, RoughRelay};
use crate::keeper::Keeper;
use crate::network::{self, AUTHORITIES};
use crate::parameters::dos_torrc;
use crate::{Lab, LabOptions, Progress, Record, Relay, Size, node, require, wait_until};

/// Seconds between two consensuses. A time period is two hours.
const VOTING_SECONDS: u32 = 300;
/// The region of each relay in turn.
pub(super) const REGIONS: [usize; 10] = [0, 1, 0, 0, 1, 0, 0, 2, 0, 1];
/// The weight of a common relay.
const COMMON_WEIGHT: u32 = 1_000_000;
/// The weight of any other relay.
const ROLE_WEIGHT: u32 = 10;
/// The longest wait for each step of the start.
const STEP_SECONDS_MAX: u64 = 180;
/// The time after which a relay is asked again to publish or to download.
const REMINDER: Duration = Duration::from_secs(3);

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
        let keeper = Keeper::start(&dir, true)?;
        let router = Router::start()?;
        let relays = configure(&dir, &keeper, &router, options)?;
        progress.tell("starting the relays");
        for group in [&relays[..AUTHORITIES], &relays[AUTHORITIES..]] {
            let children = group.iter().map(RoughRelay::spawn).collect::<Result<Vec<_>>>()?;
            for (relay, mut child) in group.iter().zip(children) {
                node::wait_for_log(&relay.dir, &mut child, "Bootstrapped 0%", STEP_SECONDS_MAX)?;
            }
        }
        collect_descriptors(&relays)?;
        progress.tell("voting");
        vote(&relays)?;
        router.set_delay(options.delay);
        progress.done(&format!("{} relays in the consensus", relays.len()));
        let plain: Vec<Relay> = relays.iter().map(|relay| relay.relay.clone()).collect();
        let record = Record {
            size: Size::Full,
            dir_authorities: network::dir_authority_lines(&plain),
            relays: plain,
            namespaces: None,
            voting_seconds: VOTING_SECONDS,
            holder: std::process::id(),
        };
        let lab = Lab { dir, record, keeper, counter: AtomicU32::new(0), quiet: true, far: None };
        Ok(Rough { lab, relays, router })
    }
}

/// Makes each relay's host, keys and torrc.
fn configure(
    dir: &Path,
    keeper: &Keeper,
    router: &Router,
    options: RoughOptions,
) -> Result<Vec<RoughRelay>> {
    let library = faults::compile(dir)?;
    let mut roles = Vec::new();
    let mut hosts = Vec::new();
    let mut relays = Vec::new();
    for role in Role::ALL {
        for number in 0..role.count() {
            let host = router.add_host(keeper, REGIONS[hosts.len() % REGIONS.len()])?;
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
            keeper: Keeper::of_another(dir),
        });
    }
    Ok(configured)
}

/// Returns a relay's own lines. Of two lines with the same option, tor takes the second.
fn torrc(relay: &Relay, role: Role, options: RoughOptions) -> String {
    let builds = options.timeout_builds_min.map(|builds| ("cbtmincircs".to_owned(), builds.into()));
    let extra_params = Vec::from_iter(builds);
    let options =
        LabOptions { voting_seconds: Some(VOTING_SECONDS), extra_params, ..LabOptions::default() };
    let of_role = match role {
        Role::Authority => {
            // Each period has eight HSDirs, so with eight in all each one is responsible.
            let common = (0..Role::Common.count()).map(|number| Role::Common.nickname(number));
            let others = [Role::Authority.nickname(0), Role::HsDir.nickname(0)];
            format!(
                "TestingV3AuthInitialVotingInterval 1800\nV3AuthNIntervalsValid 3\n\
                 TestingDirAuthVoteHSDirIsStrict 1\nTestingDirAuthVoteHSDir {}\n",
                common.chain(others).collect::<Vec<_>>().join(",")
            )
        }
        Role::Guard | Role::SpareGuard => {
            format!("{}Log [dos]debug file {}\n", dos_torrc(), dos_log(relay).display())
        }
        Role::Common | Role::Layer2 | Role::Layer3 | Role::HsDir => String::new(),
    };
    network::own_torrc(relay, &options) + &of_role
}

/// Waits until each authority has the descriptor of each relay.
fn collect_descriptors(relays: &[RoughRelay]) -> Result<()> {
    let authorities = relays[..AUTHORITIES].iter().map(|authority| authority.control());
    let mut authorities = authorities.collect::<Result<Vec<_>>>()?;
    let is_known = |relay: &RoughRelay| {
        let query = format!("GETINFO desc/id/{}", relay.fingerprint);
        authorities.iter_mut().all(|authority| authority.command(&query).is_ok())
    };
    // A relay does not repeat an upload that has failed, but it publishes a change.
    let change = |round| format!("SETCONF ContactInfo=lab{round}@example");
    remind_until("the authorities know every relay", relays, is_known, change)
}

/// Has the authorities vote, and waits until each relay can serve the whole directory.
fn vote(relays: &[RoughRelay]) -> Result<()> {
    let authorities = &relays[..AUTHORITIES];
    for authority in authorities {
        authority.control()?.command(
            "SETCONF TestingV3AuthInitialVotingInterval=10 TestingV3AuthInitialVoteDelay=2 \
             TestingV3AuthInitialDistDelay=2",
        )?;
    }
    let is_complete = |relay: &RoughRelay| {
        let text = std::fs::read_to_string(relay.dir.join("cached-microdesc-consensus"));
        let listed = text.unwrap_or_default().lines().filter(|line| line.starts_with("r ")).count();
        listed == relays.len()
    };
    let has_voted = || authorities.iter().any(is_complete).then_some(());
    wait_until("a consensus with every relay", STEP_SECONDS_MAX, has_voted)?;
    let serves = |relay: &RoughRelay| {
        let knows = || relay.control().and_then(|mut tor| tor.knows_every_relay());
        is_complete(relay) && knows().is_ok_and(|knows| knows.is_some())
    };
    // A reload ends the back-off of the downloads that have failed so far.
    remind_until("every relay has the directory", relays, serves, |_| "SIGNAL RELOAD".to_owned())
}

/// Waits until every relay is done, and sends a command now and then to those that are not.
fn remind_until(
    what: &str,
    relays: &[RoughRelay],
    mut is_done: impl FnMut(&RoughRelay) -> bool,
    command: impl Fn(u32) -> String,
) -> Result<()> {
    let mut waiting: Vec<&RoughRelay> = relays.iter().collect();
    let mut due = Instant::now();
    let mut round = 0;
    let done = wait_until(what, STEP_SECONDS_MAX, || {
        waiting.retain(|relay| !is_done(relay));
        if Instant::now() >= due {
            round += 1;
            for relay in &waiting {
                // The next round tries again.
                let _ = relay.control().and_then(|mut tor| tor.command(&command(round)));
            }
            due = Instant::now() + REMINDER;
        }
        waiting.is_empty().then_some(())
    });
    let names = || waiting.iter().map(|relay| relay.nickname.as_str()).collect::<Vec<_>>();
    done.with_context(|| format!("still waiting for {}", names().join(", ")))
}
