//! Makes the first consensus of a network whose authorities vote seldom. That consensus has to list
//! every relay, so the authorities hold their first vote back until they know all descriptors.

use std::process::Child;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result};

use crate::network::AUTHORITIES;
use crate::{Progress, Relay, node, wait_until};

/// Without a consensus the authorities vote at multiples of this time, the longest that tor allows.
const HELD_VOTE_SECONDS: u64 = 1800;
/// A vote that would come sooner than this is moved by as much. No lab that starts here has a
/// shorter voting interval, which is tor's limit.
const VOTE_OFFSET_SECONDS: u64 = 300;
/// The longest wait for each step of the start.
const STEP_SECONDS_MAX: u64 = 180;
/// The time after which a relay is asked again to publish or to download.
const REMINDER: Duration = Duration::from_secs(3);

/// Returns the lines of an authority's torrc that hold the first vote back.
pub(crate) fn authority_torrc() -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    format!(
        "TestingV3AuthInitialVotingInterval {HELD_VOTE_SECONDS}\nV3AuthNIntervalsValid 3\n\
         TestingV3AuthVotingStartOffset {}\n",
        vote_offset(now)
    )
}

/// Starts each of `relays` by its index, and waits until all can serve a consensus that lists all.
pub(crate) fn start(
    relays: &[Relay],
    progress: &mut Progress,
    spawn: impl Fn(usize) -> Result<Child>,
) -> Result<()> {
    progress.tell("starting the relays");
    for group in [0..AUTHORITIES, AUTHORITIES..relays.len()] {
        let children = group.clone().map(&spawn).collect::<Result<Vec<_>>>()?;
        for (relay, mut child) in relays[group].iter().zip(children) {
            node::wait_for_log(&relay.dir, &mut child, "Bootstrapped 0%", STEP_SECONDS_MAX)?;
        }
    }
    collect_descriptors(relays)?;
    progress.tell("voting");
    vote(relays)
}

/// Returns the seconds by which the held votes of a lab that starts at `unix_seconds` are moved.
fn vote_offset(unix_seconds: u64) -> u64 {
    let until_vote = HELD_VOTE_SECONDS - unix_seconds % HELD_VOTE_SECONDS;
    if until_vote < VOTE_OFFSET_SECONDS { VOTE_OFFSET_SECONDS } else { 0 }
}

/// Waits until each authority has the descriptor of each relay.
fn collect_descriptors(relays: &[Relay]) -> Result<()> {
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
fn vote(relays: &[Relay]) -> Result<()> {
    let authorities = &relays[..AUTHORITIES];
    for authority in authorities {
        authority.control()?.command(
            "SETCONF TestingV3AuthInitialVotingInterval=10 TestingV3AuthInitialVoteDelay=2 \
             TestingV3AuthInitialDistDelay=2 TestingV3AuthVotingStartOffset=0",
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

#[cfg(test)]
mod tests {
    use super::{HELD_VOTE_SECONDS, STEP_SECONDS_MAX, vote_offset};

    #[test]
    fn at_no_time_of_the_day_do_the_authorities_vote_while_the_relays_start() {
        for start in 0..2 * HELD_VOTE_SECONDS {
            let is_vote = |second: u64| second % HELD_VOTE_SECONDS == vote_offset(start);
            assert!(!(start + 1..start + STEP_SECONDS_MAX).any(is_vote), "{start}");
        }
    }
}
