//! A member's log: what the rest of the cluster sees of `openraft`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::{ChangeMembers, Config, Instant as _, Raft, RaftMetrics, SnapshotPolicy};
use tokio::sync::watch;

use super::log::MemoryLog;
use super::machine::StateMachine;
use super::network::{Asker, MemberClients, RaftQuestion};
use super::{Peer, Types};
use crate::command::{MemberId, Outcome, Written};
use crate::limits::{
    CLUSTER_ELECTION_MS_MAX, CLUSTER_ELECTION_MS_MIN, CLUSTER_ENTRIES_MAX, CLUSTER_HEARTBEAT_MS,
    CLUSTER_SNAPSHOT_MS_MAX, CLUSTER_VOTERS_MAX,
};
use crate::link::{Link, LinkError, Route};
use crate::pace::Pace;
use crate::state::State;

pub(super) fn config(pace: Pace) -> Config {
    let ms = |near| u64::try_from(pace.ms(near).as_millis()).unwrap_or(u64::MAX);
    Config {
        heartbeat_interval: ms(CLUSTER_HEARTBEAT_MS),
        election_timeout_min: ms(CLUSTER_ELECTION_MS_MIN),
        election_timeout_max: ms(CLUSTER_ELECTION_MS_MAX),
        enable_pre_vote: Some(true),
        // A leader without a majority takes no command, and continues once it has one again. If it
        // stopped its heartbeats meanwhile, each pause of a machine would cost an election.
        quorum_loss_probe_interval: None,
        // A snapshot has a link of its own, and may have some megabytes.
        install_snapshot_timeout: ms(CLUSTER_SNAPSHOT_MS_MAX),
        max_payload_entries: CLUSTER_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(1000),
        max_in_snapshot_log_to_keep: 200,
        ..Config::default()
    }
}

/// The log has failed for good: its member has to join again, as a new one.
#[derive(Debug, thiserror::Error)]
#[error("the cluster's log has failed: {0}")]
pub struct EngineError(String);

impl EngineError {
    fn new(error: &dyn std::fmt::Display) -> EngineError {
        EngineError(error.to_string())
    }
}

/// What became of a command.
pub enum Wrote {
    /// The command was committed, with this log index and outcome.
    Committed(u64, Outcome),
    /// Another member leads, if one does: ask there.
    Elsewhere(Option<(MemberId, Peer)>),
}

/// A handle of a member's Raft, and of the state that it replicates.
#[derive(Clone)]
pub struct RaftLog {
    raft: Raft<Types, StateMachine<Types>>,
    state: watch::Receiver<Arc<State>>,
}

impl RaftLog {
    /// Start the log of a member, which knows nothing yet.
    ///
    /// # Errors
    /// [`EngineError`].
    pub async fn start(asker: &Arc<Asker>, pace: Pace) -> Result<RaftLog, EngineError> {
        let config = Arc::new(config(pace).validate().map_err(|error| EngineError::new(&error))?);
        let ((machine, state), lines) = (StateMachine::new(), MemberClients(Arc::clone(asker)));
        let raft = Raft::new(asker.id, config, lines, MemoryLog::default(), machine).await;
        Ok(RaftLog { raft: raft.map_err(|error| EngineError::new(&error))?, state })
    }

    /// This member is the only one of a new cluster.
    ///
    /// # Errors
    /// [`EngineError`].
    pub async fn found(&self, id: MemberId, peer: Peer) -> Result<(), EngineError> {
        let alone = BTreeMap::from([(id, peer)]);
        self.raft.initialize(alone).await.map_err(|error| EngineError::new(&error))
    }

    /// The replicated state as it is now; the caller holds no lock.
    pub(crate) fn current(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }

    /// Notifies when the replicated state changes.
    pub fn state(&self) -> &watch::Receiver<Arc<State>> {
        &self.state
    }

    /// The leader.
    pub async fn leader(&self) -> Option<MemberId> {
        self.raft.current_leader().await
    }

    /// Have a command committed, if this member leads.
    ///
    /// # Errors
    /// [`EngineError`].
    pub async fn write(&self, command: Written) -> Result<Wrote, EngineError> {
        match self.raft.client_write(command).await {
            Ok(done) => Ok(Wrote::Committed(done.log_id.index(), done.data)),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(ForwardToLeader {
                leader_id,
                leader_node,
                ..
            }))) => Ok(Wrote::Elsewhere(leader_id.zip(leader_node))),
            // Another member leads now, and may still commit it: it is not passed on.
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Ok(Wrote::Elsewhere(None))
            }
            Err(error) => Err(EngineError::new(&error)),
        }
    }

    /// Answer another member's Raft on the link that it came by.
    ///
    /// # Errors
    /// [`LinkError`].
    pub async fn answer(
        &self,
        question: RaftQuestion,
        link: &mut Link,
        route: Route,
    ) -> Result<(), LinkError> {
        question.answer(&self.raft, link, route).await
    }

    /// Whether this member leads.
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// Whether a majority of voters has answered within `lately`; `true` unless this member leads.
    pub fn is_answered(&self, lately: Duration) -> bool {
        let metrics = self.raft.metrics();
        let last = metrics.borrow_watched().last_quorum_acked;
        !self.is_leader() || last.is_none_or(|at| at.elapsed() < lately)
    }

    /// Whether this member votes, as far as it knows.
    pub fn votes(&self, id: MemberId) -> bool {
        self.raft.voter_ids().any(|voter| voter == id)
    }

    /// The members that vote, as far as this one knows.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.raft.voter_ids().collect()
    }

    /// Replicate the log to a new member within `longest`, and make it a voter if there is room.
    /// Returns whether that succeeded: only the leader can. An unreachable machine gets no vote,
    /// since it could cost the majority.
    pub async fn take_in(&self, id: MemberId, peer: Peer, longest: Duration) -> bool {
        let listens = async {
            let added = self.raft.add_learner(id, peer, false).await.ok()?;
            let has_log = |metrics: &RaftMetrics<Types>| {
                let all = metrics.replication.as_ref();
                let there = all.and_then(|all| all.get(&id)).and_then(Option::as_ref);
                there.is_some_and(|there| *there >= added.log_id)
            };
            self.raft.wait(Some(longest)).metrics(has_log, "it has the log").await.ok()
        };
        let listens = tokio::time::timeout(longest, listens).await;
        matches!(listens, Ok(Some(_)))
            && self.settle_voters(&BTreeSet::from([id]), &BTreeSet::new()).await
    }

    /// Whether a change of voters is half done: both the old and the new ones have to agree.
    fn is_joint(&self) -> bool {
        self.raft.metrics().borrow_watched().membership_config.get_joint_config().len() > 1
    }

    /// Have another member lead, if this one does.
    pub async fn hand_over(&self, to: MemberId) {
        // Raft may have stopped already.
        let _ = self.raft.trigger().transfer_leader(to).await;
    }

    /// As the leader, move votes from removed members to members that were `heard` lately. A `lost`
    /// member keeps its vote until another can take it. Returns whether that succeeded.
    pub async fn settle_voters(
        &self,
        heard: &BTreeSet<MemberId>,
        lost: &BTreeSet<MemberId>,
    ) -> bool {
        if self.is_joint() {
            // A change of nothing leaves the joint configuration.
            let finish = ChangeMembers::AddVoterIds(BTreeSet::new());
            if self.raft.change_membership(finish, true).await.is_err() {
                return false;
            }
        }
        let members: BTreeSet<MemberId> = self.state.borrow().members().keys().copied().collect();
        let before: BTreeSet<MemberId> = self.raft.voter_ids().collect();
        let mut voters: BTreeSet<MemberId> = before.intersection(&members).copied().collect();
        let learners: BTreeSet<MemberId> = self.raft.learner_ids().collect();
        let is_able = |id: &&MemberId| members.contains(id) && heard.contains(id);
        let able: Vec<MemberId> = learners.iter().filter(is_able).copied().collect();
        if voters.len() >= CLUSTER_VOTERS_MAX
            && !able.is_empty()
            && let Some(lost) = voters.intersection(lost).next().copied()
        {
            voters.remove(&lost);
        }
        let places = CLUSTER_VOTERS_MAX.saturating_sub(voters.len());
        voters.extend(able.into_iter().take(places));
        if !voters.is_empty() && voters != before {
            let change = ChangeMembers::ReplaceAllVoters(voters);
            // A removed voter stays a learner, and so hears of its removal.
            if self.raft.change_membership(change, true).await.is_err() {
                return false;
            }
        }
        let gone: BTreeSet<MemberId> = learners.difference(&members).copied().collect();
        gone.is_empty()
            || self.raft.change_membership(ChangeMembers::RemoveNodes(gone), false).await.is_ok()
    }

    /// End: nothing is answered any more.
    pub async fn end(&self) {
        // Raft may have stopped already.
        let _ = self.raft.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use futures::FutureExt as _;
    use openraft::ChangeMembers;

    use crate::member::tests::{founder, join, run, ticket};

    #[test]
    fn a_change_of_voters_that_was_interrupted_is_finished() {
        run(async {
            let first = founder().await;
            let second = join(2, &ticket(&first, 1)).await.expect("it has a ticket");
            let (log, both) = (first.log(), BTreeSet::from([first.id(), second.id()]));
            let alone = ChangeMembers::ReplaceAllVoters(BTreeSet::from([first.id()]));
            assert!(log.raft.change_membership(alone, true).now_or_never().is_none());
            let mut again = tokio::time::interval(Duration::from_millis(10));
            let settled = async {
                while !log.is_joint() {
                    again.tick().await;
                }
                assert_eq!(log.voters(), both, "the union shows nothing to change");
                while !log.settle_voters(&both, &BTreeSet::new()).await || log.is_joint() {
                    again.tick().await;
                }
            };
            tokio::time::timeout(Duration::from_secs(60), settled).await.expect("it is uniform");
        });
    }
}
