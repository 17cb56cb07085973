//! Which member publishes, for how long: the leader's part and the publisher's. No part reads a
//! clock or proposes anything itself, so that simulations drive both.
//!
//! ```text
//!   leader: Rotation --Assign--> log --> publisher: Tenure --Renew, every third of a lease--> log
//!              ^ no renewal for a lease, not able any more, its time is over                   |
//!              '-------------------------------------------------------------------------------'
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use rand::CryptoRng;

use super::command::{Command, FencingToken, MemberId};
use super::draw::{MEMBERS_WITHOUT_LEADER, draw};
use super::state::{Lease, State};

/// How long things take, by how far members are from each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    /// After so long without a renewal the right to publish goes to another member.
    pub lease: Duration,
    /// A member publishes for so long.
    pub rotation: Duration,
}

/// The leader's part: keeps the right to publish with a member that can use it. All times are those
/// of one monotonic clock.
#[derive(Debug)]
pub struct Rotation {
    /// How long things take.
    times: Times,
    /// The right as it was seen last, when it was new, and when it was renewed.
    seen: Option<(Lease, Duration, Duration)>,
}

impl Rotation {
    /// Nothing was seen yet: what is there counts from now on.
    pub fn new(times: Times) -> Rotation {
        Rotation { times, seen: None }
    }

    /// What the leader proposes at `now`, if something: `able` members could publish, and those
    /// that have `given_up` say that they cannot. Of one that is only silent, the lease has to end
    /// first.
    pub fn decide(
        &mut self,
        now: Duration,
        state: &State,
        (able, given_up): (&BTreeSet<MemberId>, &BTreeSet<MemberId>),
        leader: MemberId,
        chance: &mut dyn CryptoRng,
    ) -> Option<Command> {
        let grant = state.publisher();
        self.seen = grant.map(|grant| match self.seen {
            Some((before, since, renewed)) if before.token == grant.token => {
                (grant, since, if before == grant { renewed } else { now })
            }
            _ => (grant, now, now),
        });
        let Times { lease, rotation } = self.times;
        let is_due = self.seen.is_none_or(|(grant, since, renewed)| {
            let is_over = now.saturating_sub(since) >= rotation;
            // The founder publishes until others can, and a publisher may be elected.
            let leads = grant.holder == leader && able.len() >= MEMBERS_WITHOUT_LEADER;
            let is_silent = now.saturating_sub(renewed) >= lease;
            given_up.contains(&grant.holder) || is_silent || is_over || leads
        });
        let to = if is_due { draw(state, able, leader, chance) } else { None };
        to.map(|to| Command::Assign { expect: grant.map(|grant| grant.token), to })
    }
}

/// The publisher's part: whether it has the right still, by its own clock. It counts from before it
/// asked for a renewal, and the leader from after the renewal was committed: so a publisher that is
/// cut off stops before another member begins. One that is there still, and whose time is over, may
/// take some milliseconds to hear of it: what it announces then is refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tenure {
    /// The right, and until when it is sure.
    held: Option<(FencingToken, Duration)>,
}

impl Tenure {
    /// A renewal of this right was committed, which was proposed at `asked`. It ends a hundredth
    /// before its time: no two clocks go equally fast.
    pub fn renewed(&mut self, token: FencingToken, asked: Duration, lease: Duration) {
        self.held = Some((token, asked + lease - lease / 100));
    }

    /// Another member has it.
    pub fn lost(&mut self) {
        self.held = None;
    }

    /// The right, if it is sure at `now`.
    pub fn token(&self, now: Duration) -> Option<FencingToken> {
        self.held.filter(|(_, until)| now < *until).map(|(token, _)| token)
    }
}
