//! Stores a member's Raft log and its vote in memory. `openraft` is the only caller.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use rustbalance_types::sync::Mutex;

use super::Types;

/// Raft's log storage. All clones share the same contents.
#[derive(Clone, Default)]
pub(crate) struct MemoryLog(Arc<Mutex<Contents>>);

#[derive(Default)]
struct Contents {
    vote: Option<VoteOf<Types>>,
    /// The ID of the last entry that was purged from the start of the log.
    last_purged: Option<LogIdOf<Types>>,
    /// The entries, by log index.
    entries: BTreeMap<u64, EntryOf<Types>>,
}

impl RaftLogReader<Types> for MemoryLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        Ok(self.0.lock().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.0.lock().vote)
    }
}

impl RaftLogStorage<Types> for MemoryLog {
    type LogReader = MemoryLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let contents = self.0.lock();
        let last = contents.entries.last_key_value().map(|(_, entry)| entry.log_id);
        let last_purged_log_id = contents.last_purged;
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }

    async fn get_log_reader(&mut self) -> MemoryLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.0.lock().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(|entry| (entry.log_id.index(), entry));
        self.0.lock().entries.extend(entries);
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let first_removed = last.map_or(0, |last| last.index() + 1);
        drop(self.0.lock().entries.split_off(&first_removed));
        Ok(())
    }

    async fn purge(&mut self, upto: LogIdOf<Types>) -> io::Result<()> {
        let mut contents = self.0.lock();
        contents.entries = contents.entries.split_off(&(upto.index() + 1));
        contents.last_purged = Some(upto);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use openraft::StorageError;
    use openraft::testing::log::{StoreBuilder, Suite};

    use super::MemoryLog;
    use crate::raft::Types;
    use crate::raft::machine::StateMachine;

    /// Makes an empty log and an empty state.
    struct Empty;

    impl StoreBuilder<Types, MemoryLog, StateMachine> for Empty {
        async fn build(&self) -> Result<((), MemoryLog, StateMachine), StorageError<Types>> {
            Ok(((), MemoryLog::default(), StateMachine::new().0))
        }
    }

    /// Proves that the log and the state keep what `openraft` asks of them, by its own tests.
    #[test]
    fn it_is_what_raft_needs() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let tested = runtime.expect("there is a runtime").block_on(Suite::test_all(Empty));
        tested.expect("all of them pass");
    }
}
