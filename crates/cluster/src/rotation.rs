//! Rotates the publish permit: the right of one member of the cluster, the publisher, to upload
//! descriptors. The permit is a lease: it ends unless the publisher renews it. Each assignment of
//! the permit has its own number, the *token*.
//!
//! * The Raft leader runs [`Rotation`], which decides when to assign the permit anew: when the
//!   publisher has not renewed it in time, reports that it cannot publish, or has published for
//!   [`Times::rotation`].
//! * The publisher renews the permit through the Raft log, three times per [`Times::lease`].
//!   [`HeldLease`] is the publisher's own record of when the permit expires.
//!
//! Neither type reads a clock or proposes a command. `node` does that.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::CryptoRng;

use crate::command::{Command, FencingToken, MemberId};
use crate::draw::{MEMBERS_WITHOUT_LEADER, draw};
use crate::state::{Lease, State};

/// The time limits of the publish permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Times {
    /// How long the permit lasts without a renewal. After that, the leader assigns it anew.
    pub lease: Duration,
    /// How long one member publishes before the leader draws a publisher again.
    pub rotation: Duration,
}

/// The leader's side: keeps the permit with a member that can publish. All times are monotonic.
#[derive(Debug)]
pub(crate) struct Rotation {
    times: Times,
    /// The lease at the last call of [`Self::decide`].
    observed_lease: Option<ObservedLease>,
}

/// A lease, with the times at which the leader saw it change.
#[derive(Clone, Copy, Debug)]
struct ObservedLease {
    lease: Lease,
    /// When the leader first saw the lease's token.
    assigned_at: Duration,
    /// When the leader saw the lease's last renewal.
    renewed_at: Duration,
}

impl Rotation {
    /// Creates the leader's side. If a member already has the permit, its time limits count from
    /// the first call of [`Self::decide`].
    pub(crate) fn new(times: Times) -> Rotation {
        Rotation { times, observed_lease: None }
    }

    /// Returns the command that assigns the permit, if a new assignment is due at `now`.
    ///
    /// `able` are the members that could publish. `unable` are the members that have reported that
    /// they cannot. A publisher in neither set keeps the permit until a time limit is reached.
    pub(crate) fn decide(
        &mut self,
        now: Duration,
        state: &State,
        (able, unable): (&BTreeSet<MemberId>, &BTreeSet<MemberId>),
        leader: MemberId,
        rng: &mut dyn CryptoRng,
    ) -> Option<Command> {
        let current = state.publisher();
        self.observed_lease = current.map(|lease| match self.observed_lease {
            Some(before) if before.lease == lease => before,
            Some(before) if before.lease.token == lease.token => {
                ObservedLease { lease, renewed_at: now, ..before }
            }
            _ => ObservedLease { lease, assigned_at: now, renewed_at: now },
        });
        let is_due = self.observed_lease.is_none_or(|observed| {
            let holder = observed.lease.holder;
            let is_time_to_rotate = now.saturating_sub(observed.assigned_at) >= self.times.rotation;
            // With enough able members the leader should not publish, so that one crash never takes
            // both roles. The leader can have the permit nevertheless, if it founded the cluster or
            // was elected while it published.
            let is_on_leader = holder == leader
                && able.len() >= MEMBERS_WITHOUT_LEADER
                && draw(state, able, leader, rng) != Some(leader);
            let has_expired = now.saturating_sub(observed.renewed_at) >= self.times.lease;
            unable.contains(&holder) || has_expired || is_time_to_rotate || is_on_leader
        });
        let to = if is_due { draw(state, able, leader, rng) } else { None };
        to.map(|to| Command::Assign { expect: current.map(|current| current.token), to })
    }
}

/// The publisher's side: whether its permit is still valid, by its own clock.
///
/// The publisher counts the lease from before it asks for a renewal, and the leader counts it from
/// after the commit. So a publisher that is cut off stops before another one begins.
///
/// A connected publisher may learn some milliseconds late that the permit was assigned anew. The
/// log refuses the uploads that it announces meanwhile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldLease {
    /// The permit's token, and when the permit expires; `None` without a permit.
    permit: Option<(FencingToken, Duration)>,
}

impl HeldLease {
    /// Records that a renewal, proposed at `asked_at`, was committed. The permit ends 1 % early, to
    /// allow for clock drift.
    pub(crate) fn renewed(&mut self, token: FencingToken, asked_at: Duration, lease: Duration) {
        self.permit = Some((token, asked_at + lease - lease / 100));
    }

    /// Records that this member no longer has the permit.
    pub(crate) fn lost(&mut self) {
        self.permit = None;
    }

    /// Returns the permit's token, if the permit is valid at `now`.
    pub fn token(&self, now: Duration) -> Option<FencingToken> {
        self.permit.filter(|(_, until)| now < *until).map(|(token, _)| token)
    }
}
