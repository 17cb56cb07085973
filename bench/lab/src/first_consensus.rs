//! Makes the first consensus of a network whose authorities vote seldom. That consensus has to list
//! every relay, so the authorities hold their first vote back until they know all descriptors.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use crate::network::AUTHORITIES;
use crate::{Relay, wait_until};

/// The lines of an authority's torrc that hold the first vote back.
pub(crate) const AUTHORITY_TORRC: &str =
    "TestingV3AuthInitialVotingInterval 1800\nV3AuthNIntervalsValid 3\n";
/// The longest wait for each step of the start.
pub(crate) const STEP_SECONDS_MAX: u64 = 180;
/// The time after which a relay is asked again to publish or to download.
const REMINDER: Duration = Duration::from_secs(3);

/// Waits until each authority has the descriptor of each relay.
pub(crate) fn collect_descriptors(relays: &[Relay]) -> Result<()> {
    let authorities = relays[..AUTHORITIES].iter().map(|authority| authority.control());
    let mut authorities = authorities.collect::<Result<Vec<_>>>()?;
    let is_known = |relay: &Relay| {
        let query = format!("GETINFO desc/id/{}", relay.fingerprint);
        authorities.iter_mut().all(|authority| authority.command(&query).is_ok())
    };
    // A relay does not repeat an upload that has failed, but it publishes a change.
    let change = |round| format!("SETCONF ContactInfo=lab{round}@example");
    remind_until("the authorities know every relay", relays, is_known, change)
}

/// Has the authorities vote, and waits until each relay can serve the whole directory.
pub(crate) fn vote(relays: &[Relay]) -> Result<()> {
    let authorities = &relays[..AUTHORITIES];
    for authority in authorities {
        authority.control()?.command(
            "SETCONF TestingV3AuthInitialVotingInterval=10 TestingV3AuthInitialVoteDelay=2 \
             TestingV3AuthInitialDistDelay=2",
        )?;
    }
    let is_complete = |relay: &Relay| {
        let text = std::fs::read_to_string(relay.dir.join("cached-microdesc-consensus"));
        let listed = text.unwrap_or_default().lines().filter(|line| line.starts_with("r ")).count();
        listed == relays.len()
    };
    let has_voted = || authorities.iter().any(is_complete).then_some(());
    wait_until("a consensus with every relay", STEP_SECONDS_MAX, has_voted)?;
    let serves = |relay: &Relay| {
        let knows = || relay.control().and_then(|mut tor| tor.knows_every_relay());
        is_complete(relay) && knows().is_ok_and(|knows| knows.is_some())
    };
    // A reload ends the back-off of the downloads that have failed so far.
    remind_until("every relay has the directory", relays, serves, |_| "SIGNAL RELOAD".to_owned())
}

/// Waits until every relay is done, and sends a command now and then to those that are not.
fn remind_until(
    what: &str,
    relays: &[Relay],
    mut is_done: impl FnMut(&Relay) -> bool,
    command: impl Fn(u32) -> String,
) -> Result<()> {
    let mut waiting: Vec<&Relay> = relays.iter().collect();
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
