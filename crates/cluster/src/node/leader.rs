//! The work of the Raft leader. Every member polls it, and acts only while it leads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rustbalance_types::clock;

use super::{Node, POLL};
use crate::candidates;
use crate::command::{Command, MemberId};
use crate::limits::CLUSTER_VOTER_SILENCE_SECONDS;
use crate::protocol::Report;
use crate::rotation::Rotation;
use crate::state::State;

impl Node {
    /// Do the leader's work whenever this member leads: replace silent voters, assign the publish
    /// permit, and select the nodes whose introduction points are published.
    pub(super) async fn lead(&self) {
        let mut rotation = Rotation::new(self.times);
        let me = self.member.id();
        let mut silent = BTreeMap::new();
        let mut reporting_before = BTreeSet::new();
        loop {
            tokio::time::sleep(crate::ticks::until_next(POLL)).await;
            self.note_epoch_start();
            self.member.log_silence(&mut reporting_before);
            if !self.member.log().is_leader() {
                rotation = Rotation::new(self.times);
                silent.clear();
                self.report_selection_delays(None, false);
                self.follow_selection(&self.member.current());
                continue;
            }
            let mut reports = self.member.fresh_reports();
            reports.insert(me, self.report.borrow().clone());
            self.update_voters(&reports, &silent).await;
            if let Some(successor) = self.successor_if_unreachable() {
                self.member.log().hand_over(successor).await;
                continue;
            }
            self.remove_silent(&mut silent).await;
            let state = self.member.current();
            if let Some(command) = self.permit_command(&mut rotation, &state, &reports) {
                match self.member.propose(&command).await {
                    Ok(_) => tracing::debug!("another member publishes: {command:?}"),
                    Err(error) => tracing::debug!("no member was given the right: {error}"),
                }
            }
            self.update_selection(&state).await;
        }
    }

    /// Sends no heartbeats while this member reaches no majority of the voters. Otherwise the
    /// members that it still reaches would vote for no other leader.
    pub(super) async fn pause_lone_heartbeats(&self) {
        loop {
            tokio::time::sleep(crate::ticks::until_next(POLL)).await;
            let voters = self.member.log().voters();
            let is_reached =
                |id: &&MemberId| **id == self.member.id() || self.member.can_reach(**id);
            self.member
                .log()
                .set_heartbeats(2 * voters.iter().filter(is_reached).count() > voters.len());
        }
    }

    /// Returns a voter that should lead instead, if a majority of other voters answers this
    /// member's requests while no member's report arrives. Such a leader can still commit. It would
    /// take all other nodes for dead, and publish itself in their place.
    fn successor_if_unreachable(&self) -> Option<MemberId> {
        let is_reached = |id: &MemberId| *id != self.member.id() && self.member.can_reach(*id);
        let voters = self.member.log().voters();
        let reached: Vec<MemberId> = voters.iter().copied().filter(is_reached).collect();
        let can_elect = 2 * reached.len() > voters.len();
        reached.first().copied().filter(|_| can_elect && self.member.live_reports().is_empty())
    }

    /// Remove a member after [`Waits::evict`] of silence, or at once if another cluster has evicted
    /// its machine. `silent` has the time at which this leader first found each member silent, so
    /// that the leader's own pause does not count.
    async fn remove_silent(&self, silent: &mut BTreeMap<MemberId, Duration>) {
        let now = clock::boot_time();
        let me = self.member.id();
        let reports = self.member.fresh_reports();
        let state = self.member.current();
        silent.retain(|id, _| state.members().contains_key(id) && !reports.contains_key(id));
        let missing = state.members().keys().filter(|id| **id != me && !reports.contains_key(id));
        for id in missing {
            silent.entry(*id).or_insert(now);
        }
        let is_overdue = |(id, since): &(&MemberId, &Duration)| {
            now.saturating_sub(**since) >= self.waits.evict
                || self.member.is_evicted(state.members()[*id].machine)
        };
        if let Some((id, _)) = silent.iter().find(is_overdue) {
            // If this fails, the next call tries again.
            let _ = self.member.propose(&Command::Remove { member: *id }).await;
        }
    }

    /// Make reachable members voters, and take the votes of those that have long been `silent`.
    async fn update_voters(
        &self,
        reports: &BTreeMap<MemberId, Report>,
        silent: &BTreeMap<MemberId, Duration>,
    ) {
        let silence = Duration::from_secs(CLUSTER_VOTER_SILENCE_SECONDS);
        let is_long = |id: &&MemberId| {
            !reports.contains_key(id) && clock::boot_time().saturating_sub(silent[id]) >= silence
        };
        // Without a quorum, the change would stay in the log, and bind the next majority.
        let has_quorum = self.has_quorum();
        let silent = silent.keys().filter(|id| has_quorum && is_long(id)).copied().collect();
        // A member whose reports arrive, but which does not answer requests, gets no vote.
        let reached = reports.keys().copied().filter(|id| self.member.can_reach(*id)).collect();
        self.member.log().settle_voters(&reached, &silent).await;
    }

    /// Returns the command that assigns the publish permit anew, if a change is due.
    fn permit_command(
        &self,
        rotation: &mut Rotation,
        state: &State,
        reports: &BTreeMap<MemberId, Report>,
    ) -> Option<Command> {
        // A cluster that was founded anew gets no publisher until it has enough voters.
        if self.member.log().voters().len() < state.members_min() {
            return None;
        }
        let now = clock::boot_time();
        let me = self.member.id();
        let is_reachable = |id: &MemberId| *id == me || self.member.can_reach(*id);
        let (mut able, mut unable) = candidates::publishers(reports, is_reachable);
        unable.extend(self.extract_lacking_protections(&mut able, state));
        unable.extend(candidates::extract_flooded(&mut able, reports));
        // Prefer members that accept clients, but only if all members have the same protections.
        // Otherwise a member may refuse clients merely because it lacks a protection, which does
        // not make it a worse publisher.
        if self.have_all_same_protections(state) {
            candidates::prefer_serving(&mut able, &self.services_by_member());
        }
        unable.extend(self.member.ended_members());
        rotation.decide(now, state, (&able, &unable), me, &mut rand::rng())
    }
}
