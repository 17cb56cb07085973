//! Records the descriptors that a cluster has published.
//!
//! The [`Ledger`] is part of the state that Raft replicates. For each blinded key, it has the
//! highest revision counter and the digests of recent descriptors. By these digests a member
//! distinguishes another member's descriptor from a descriptor that was made with a stolen key.
//!
//! The Raft log is lost when all machines restart at once, or when two clusters merge. So each
//! machine also stores the recent *rounds* in `published.json`. A round is a set of descriptors
//! that were published together under one blinded key. When the machine next joins a cluster, it
//! adds the rounds that are missing from that cluster's ledger, with [`Command::RecordPublished`].

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use rustbalance_types::clock;
use rustbalance_types::file_version;
use rustbalance_types::repeats::Repeats;
use serde::{Deserialize, Serialize};

use crate::command::{Command, DocumentName, Name32, Rejection};
use crate::limits::{
    CLUSTER_DOCUMENTS_KNOWN_MAX, CLUSTER_DOCUMENTS_MAX, CLUSTER_KEYS_MAX, CLUSTER_ROUNDS_KEPT_MAX,
    DESCRIPTOR_LIFETIME_MINUTES,
};

/// The record of the descriptors that were published under one blinded key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    /// The blinded key.
    pub key: Name32,
    /// The highest revision counter.
    pub counter: u64,
    /// The descriptors' digests, oldest first.
    pub documents: VecDeque<DocumentName>,
    /// The Raft log index of this cluster's last round under the key; 0 if it has published none.
    #[serde(default)]
    at: u64,
}

/// An entry for each blinded key. The most recently used key comes last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ledger(VecDeque<LedgerEntry>);

impl Ledger {
    /// Returns the entry of a blinded key.
    pub fn of(&self, key: Name32) -> Option<&LedgerEntry> {
        self.0.iter().find(|entry| entry.key == key)
    }

    /// Returns the log index of the last round under one of `keys`, or under any key if `keys` is
    /// empty. Returns 0 if there was no such round.
    pub fn last_round(&self, keys: &[[u8; 32]]) -> u64 {
        let is_match = |entry: &&LedgerEntry| keys.is_empty() || keys.contains(&entry.key.0);
        self.0.iter().filter(is_match).map(|entry| entry.at).max().unwrap_or(0)
    }

    /// Returns the number of blinded keys.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Records a round that this cluster is about to upload. `index` is the log index of the
    /// round's `Publish` command.
    ///
    /// # Errors
    /// [`Rejection::TooLong`]; nothing has changed then.
    pub(crate) fn publish(
        &mut self,
        index: u64,
        key: Name32,
        counter: u64,
        documents: Vec<DocumentName>,
    ) -> Result<(), Rejection> {
        self.note(key, counter, documents)?;
        if let Some(newest) = self.0.back_mut() {
            newest.at = index;
        }
        Ok(())
    }

    /// Adds descriptors to the entry of `key`, and raises the entry's counter to `counter`. Drops
    /// the oldest digests and keys that exceed the limits.
    ///
    /// # Errors
    /// [`Rejection::TooLong`]; nothing has changed then.
    pub(crate) fn note(
        &mut self,
        key: Name32,
        counter: u64,
        documents: Vec<DocumentName>,
    ) -> Result<(), Rejection> {
        if documents.len() > CLUSTER_DOCUMENTS_MAX {
            return Err(Rejection::TooLong);
        }
        let index = self.0.iter().position(|entry| entry.key == key);
        let existing = index.and_then(|index| self.0.remove(index));
        let mut entry = existing.unwrap_or_else(|| LedgerEntry {
            key,
            counter: 0,
            documents: VecDeque::new(),
            at: 0,
        });
        entry.counter = entry.counter.max(counter);
        for document in documents {
            if !entry.documents.contains(&document) {
                entry.documents.push_back(document);
            }
        }
        let surplus = entry.documents.len().saturating_sub(CLUSTER_DOCUMENTS_KNOWN_MAX);
        entry.documents.drain(..surplus);
        self.0.push_back(entry);
        if self.0.len() > CLUSTER_KEYS_MAX {
            self.0.pop_front();
        }
        Ok(())
    }
}

/// One round: the digests of the descriptors that were published together under a blinded key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LedgerRound {
    /// When this machine recorded the round, in seconds since the Unix epoch.
    at: u64,
    key: Name32,
    counter: u64,
    documents: Vec<DocumentName>,
}

impl LedgerRound {
    /// Returns the command that adds this round to `ledger`, or `None` if `ledger` already has all
    /// of the round's descriptors.
    pub(crate) fn command_if_missing(&self, ledger: &Ledger) -> Option<Command> {
        let LedgerRound { key, counter, documents, .. } = self;
        let entry = ledger.of(*key);
        let is_known = |digest| entry.is_some_and(|entry| entry.documents.contains(digest));
        let has_all = documents.iter().all(is_known);
        (!has_all).then(|| Command::RecordPublished {
            key: *key,
            counter: *counter,
            documents: documents.clone(),
        })
    }
}

/// The contents of `published.json`: the rounds whose descriptors HSDirs may still have, oldest
/// first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Rounds(VecDeque<LedgerRound>);

const FILE: &str = "published.json";

/// Checks that `published.json` can be read, if it exists. Returns its path and the result.
pub fn check_rounds(state_dir: &Path) -> (PathBuf, io::Result<()>) {
    let path = state_dir.join(FILE);
    let read = read(&path).map(drop);
    (path, read)
}

/// Reads the rounds from a file. A missing file counts as empty.
fn read(path: &Path) -> io::Result<Rounds> {
    match file_version::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Rounds::default()),
        text => Ok(serde_json::from_slice(&text?)?),
    }
}

impl Rounds {
    /// Reads the file. A damaged file is ignored: the other machines know most of its contents.
    pub(crate) fn load(state_dir: &Path) -> Rounds {
        let path = state_dir.join(FILE);
        read(&path).unwrap_or_else(|error| {
            tracing::warn!("ignoring {}: {error}", path.display());
            Rounds::default()
        })
    }

    /// Writes the file. Blocks.
    pub(crate) fn write(&self, state_dir: &Path) {
        static FAILURES: Repeats = Repeats::new();
        let path = state_dir.join(FILE);
        let text = serde_json::to_vec(self).map_err(io::Error::from);
        if let Err(error) = text.and_then(|text| file_version::replace(&path, &text))
            && let Some(more) = FAILURES.allow()
        {
            tracing::warn!(
                "cannot write {}: after a restart, other nodes may report this node's descriptors \
                 as made with a stolen key: {error}{more}",
                path.display()
            );
        }
    }

    /// Adds the rounds that another process of this machine has stored, without duplicates.
    pub(crate) fn merge(&mut self, others: Rounds) {
        let new = others.0.into_iter().filter(|round| !self.0.contains(round));
        let mut all: Vec<LedgerRound> = new.collect();
        all.extend(self.0.drain(..));
        all.sort_by_key(|round| round.at);
        self.0 = all.into();
        self.drop_expired(clock::unix_time().as_secs());
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &LedgerRound> {
        self.0.iter()
    }

    /// Adds a round, dated now.
    pub(crate) fn note(&mut self, key: Name32, counter: u64, documents: Vec<DocumentName>) {
        let at = clock::unix_time().as_secs();
        self.0.push_back(LedgerRound { at, key, counter, documents });
        self.drop_expired(at);
    }

    /// Adds the rounds that the ledger has gained between its states `before` and `after`. Returns
    /// whether there were any.
    pub(crate) fn add_new(&mut self, before: &Ledger, after: &Ledger) -> bool {
        let mut has_changed = false;
        for entry in &after.0 {
            let old = before.of(entry.key);
            if old.is_some_and(|old| old.counter >= entry.counter) {
                continue;
            }
            let is_new =
                |digest: &&DocumentName| old.is_none_or(|old| !old.documents.contains(digest));
            let new: Vec<DocumentName> = entry.documents.iter().filter(is_new).copied().collect();
            for documents in new.chunks(CLUSTER_DOCUMENTS_MAX) {
                self.note(entry.key, entry.counter, documents.to_vec());
                has_changed = true;
            }
        }
        has_changed
    }

    /// Drops the rounds whose descriptors have expired, and the oldest rounds beyond the limit.
    fn drop_expired(&mut self, now: u64) {
        let lifetime_seconds = u64::from(DESCRIPTOR_LIFETIME_MINUTES) * 60;
        self.0.retain(|round| now.saturating_sub(round.at) < lifetime_seconds);
        let surplus = self.0.len().saturating_sub(CLUSTER_ROUNDS_KEPT_MAX);
        self.0.drain(..surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::{Ledger, Rounds};
    use crate::command::{Command, Name32};
    use crate::limits::DESCRIPTOR_LIFETIME_MINUTES;

    /// A blinded key.
    const KEY: Name32 = Name32([7; 32]);

    #[test]
    fn a_machine_hands_in_what_its_next_cluster_does_not_know() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut rounds = Rounds::load(directory.path());
        let mut ledger = Ledger::default();
        ledger.publish(1, KEY, 100, vec![1, 2]).expect("it is bounded");
        for (counter, documents) in [(101, vec![3, 4]), (102, vec![5, 6])] {
            let before = ledger.clone();
            ledger.publish(counter, KEY, counter, documents).expect("it is bounded");
            assert!(rounds.add_new(&before, &ledger) && !rounds.add_new(&ledger, &ledger));
        }
        rounds.note(KEY, 200, vec![7]);
        let before = rounds.clone();
        rounds.merge(before.clone());
        assert_eq!(rounds, before);
        rounds.write(directory.path());

        // The machine was restarted, and the others have founded another cluster.
        let mut cluster = Ledger::default();
        cluster.note(KEY, 150, vec![5, 6, 9]).expect("it is bounded");
        let rounds = Rounds::load(directory.path());
        let told: Vec<Command> =
            rounds.all().filter_map(|round| round.command_if_missing(&cluster)).collect();
        let record = |counter, documents| Command::RecordPublished { key: KEY, counter, documents };
        assert_eq!(told, [record(101, vec![3, 4]), record(200, vec![7])]);

        std::fs::write(directory.path().join("published.json"), "{").expect("there is room");
        assert_eq!(Rounds::load(directory.path()), Rounds::default());
    }

    #[test]
    fn rounds_of_other_services_are_told_from_those_of_one() {
        let (mut ledger, keys) = (Ledger::default(), [1, 2].map(|number| [number; 32]));
        assert_eq!((ledger.last_round(&keys), ledger.last_round(&[])), (0, 0));
        // Another service has the last key.
        for (index, key, round) in [(5, 1, 5), (6, 2, 6), (7, 9, 6), (8, 1, 8)] {
            ledger.publish(index, Name32([key; 32]), index, vec![1]).expect("it is bounded");
            assert_eq!((ledger.last_round(&keys), ledger.last_round(&[])), (round, index));
        }
        ledger.note(KEY, 1, vec![1]).expect("it is bounded");
        assert_eq!(ledger.last_round(&[KEY.0]), 0, "it was published by an earlier cluster");
    }

    #[test]
    fn what_no_hsdir_has_any_more_is_forgotten() {
        let mut rounds = Rounds::default();
        rounds.note(KEY, 1, vec![1]);
        let longest = u64::from(DESCRIPTOR_LIFETIME_MINUTES) * 60;
        rounds.0[0].at -= longest - 10;
        rounds.note(KEY, 2, vec![2]);
        assert_eq!(rounds.all().count(), 2);
        rounds.0[0].at -= 10;
        rounds.note(KEY, 3, vec![3]);
        assert_eq!(rounds.all().map(|one| one.counter).collect::<Vec<_>>(), [2, 3]);
    }
}
