//! Rotates the publish permit: [`Rotation`] on the leader, [`Tenure`] on the publisher. Neither
//! reads a clock or proposes a command, so simulations drive both.
//!
//! ```text
//!   leader: Rotation --Assign--> log --> publisher: Tenure --Renew, every third of a lease--> log
//!              ^ no renewal for a lease, not able any more, its time is over                   |
//!              '-------------------------------------------------------------------------------'
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use rand::CryptoRng;

use crate::command::{Command, FencingToken, MemberId};
use crate::draw::{MEMBERS_WITHOUT_LEADER, draw};
use crate::state::{Lease, State};

/// The durations of a lease and of a publisher's turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    /// Time without a renewal, after which another member gets the publish permit.
    pub lease: Duration,
    /// How long one member publishes.
    pub rotation: Duration,
}

/// The leader's side: keeps the publish permit with an able member. All times are monotonic.
#[derive(Debug)]
pub struct Rotation {
    times: Times,
    /// The lease as last seen, when it was first seen, and when it was last renewed.
    seen: Option<(Lease, Duration, Duration)>,
}

impl Rotation {
    /// An existing lease counts from the first call of [`Self::decide`].
    pub fn new(times: Times) -> Rotation {
        Rotation { times, seen: None }
    }

    /// The command to propose at `now`, if any. `able` members could publish; those that have
    /// `given_up` report that they cannot. A publisher that is merely silent keeps its lease.
    pub fn decide(
        &mut self,
        now: Duration,
        state: &State,
        (able, given_up): (&BTreeSet<MemberId>, &BTreeSet<MemberId>),
        leader: MemberId,
        rng: &mut dyn CryptoRng,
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
            // The leader may hold the permit as the founder, or by an election.
            let leads = grant.holder == leader && able.len() >= MEMBERS_WITHOUT_LEADER;
            let is_silent = now.saturating_sub(renewed) >= lease;
            given_up.contains(&grant.holder) || is_silent || is_over || leads
        });
        let to = if is_due { draw(state, able, leader, rng) } else { None };
        to.map(|to| Command::Assign { expect: grant.map(|grant| grant.token), to })
    }
}

/// The publisher's side: whether its permit is still valid, by its own clock. The publisher counts
/// from before it asks for a renewal, the leader from after the commit, so a publisher that is cut
/// off stops before another begins. A connected publisher may learn of the end of its turn some
/// milliseconds late: what it announces meanwhile is refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tenure {
    /// The permit, and when it expires.
    held: Option<(FencingToken, Duration)>,
}

impl Tenure {
    /// A renewal proposed at `asked` was committed. The permit ends 1 % early, for clock drift.
    pub fn renewed(&mut self, token: FencingToken, asked: Duration, lease: Duration) {
        self.held = Some((token, asked + lease - lease / 100));
    }

    /// Another member has the permit.
    pub fn lost(&mut self) {
        self.held = None;
    }

    /// The permit, if it is valid at `now`.
    pub fn token(&self, now: Duration) -> Option<FencingToken> {
        self.held.filter(|(_, until)| now < *until).map(|(token, _)| token)
    }
}
