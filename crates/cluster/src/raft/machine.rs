//! Raft's state machine: applies committed log entries to the cluster's [`State`], and makes and
//! installs snapshots. `openraft` calls it; the rest of the process watches the resulting state.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, OptionalSend};
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

use super::Types;
use crate::command::Outcome;
use crate::state::State;

/// Raft's state machine, around a [`State`].
pub(crate) struct StateMachine {
    /// The state, as the rest of the process sees it.
    state: watch::Sender<Arc<State>>,
    /// The ID of the last log entry that was applied to `state`.
    applied: Option<LogIdOf<Types>>,
    /// Raft's own record of the voters and learners.
    membership: StoredMembershipOf<Types>,
    /// The last snapshot, which this member has either built or received from the leader.
    snapshot: LastSnapshot,
}

impl StateMachine {
    /// Returns a state machine with an empty state, and a receiver of that state.
    pub(crate) fn new() -> (StateMachine, watch::Receiver<Arc<State>>) {
        let (state, reader) = watch::channel(Arc::default());
        let membership = StoredMembershipOf::<Types>::default();
        (StateMachine { state, applied: None, membership, snapshot: Arc::default() }, reader)
    }
}

type LastSnapshot = Arc<Mutex<Option<SnapshotOf<Types, Vec<u8>>>>>;

/// Builds a snapshot of the state as it was when this builder was created.
pub(crate) struct SnapshotBuilder {
    /// Shared with the [`StateMachine`]; receives the finished snapshot.
    last_snapshot: LastSnapshot,
    state: Arc<State>,
    meta: SnapshotMetaOf<Types>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Vec<u8>>> {
        let snapshot = serde_json::to_vec(&*self.state)?;
        let snapshot = SnapshotOf::<Types, Vec<u8>> { meta: self.meta.clone(), snapshot };
        *self.last_snapshot.lock() = Some(snapshot.clone());
        Ok(snapshot)
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        // Work on a copy, so that readers see the new state only after all entries are applied.
        let mut state = Arc::clone(&self.state.borrow());
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = match entry.payload {
                EntryPayload::Blank => Outcome::Done,
                EntryPayload::Normal(command) => {
                    Arc::make_mut(&mut state).apply(entry.log_id.index(), &command)
                }
                EntryPayload::Membership(membership) => {
                    Arc::make_mut(&mut state).note_votes(entry.log_id.index());
                    self.membership =
                        StoredMembershipOf::<Types>::new(Some(entry.log_id), membership);
                    Outcome::Done
                }
            };
            self.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        self.state.send_replace(state);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let meta = SnapshotMetaOf::<Types> {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };
        SnapshotBuilder {
            last_snapshot: Arc::clone(&self.snapshot),
            state: Arc::clone(&self.state.borrow()),
            meta,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Vec<u8>,
    ) -> io::Result<()> {
        let state: State = serde_json::from_slice(&snapshot)?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.state.send_replace(Arc::new(state));
        *self.snapshot.lock() = Some(SnapshotOf::<Types, Vec<u8>> { meta: meta.clone(), snapshot });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Vec<u8>>>> {
        Ok(self.snapshot.lock().clone())
    }
}
