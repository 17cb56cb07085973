//! What a cluster has published: the highest revision counter of each blinded key, and the
//! documents' digests, by which a member tells a peer's descriptor from one made with a stolen key.
//!
//! ```text
//!   Publish, Confess --> log --> Ledger of the state --> Rounds, of hours --> published.json
//!                         ^                               |
//!                         '--- Confess what is missing <--' where this machine is a member anew
//! ```
//!
//! The log is lost when all machines restart at once, or two clusters merge. So each machine stores
//! the rounds that HSDirs may still have, and reports those that its next cluster does not know.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustbalance_types::file_version;
use serde::{Deserialize, Serialize};

use crate::command::{Command, DocumentName, Name32, Rejection};
use crate::limits::{
    CLUSTER_DOCUMENTS_KNOWN_MAX, CLUSTER_DOCUMENTS_MAX, CLUSTER_KEYS_MAX, CLUSTER_ROUNDS_KEPT_MAX,
    DESCRIPTOR_LIFETIME_MINUTES,
};

/// What was published under a blinded key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    /// The key.
    pub key: Name32,
    /// The highest revision counter.
    pub counter: u64,
    /// The documents, the newest last.
    pub documents: VecDeque<DocumentName>,
    /// The log index of the last round.
    #[serde(default)]
    at: u64,
}

/// What was published under each blinded key. The one that was used last stands last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ledger(VecDeque<LedgerEntry>);

impl Ledger {
    /// What was published under a blinded key.
    pub fn of(&self, key: Name32) -> Option<&LedgerEntry> {
        self.0.iter().find(|one| one.key == key)
    }

    /// The log index of the last round under one of `keys`, or under any key if `keys` is empty; 0
    /// without a round.
    pub fn last_round(&self, keys: &[[u8; 32]]) -> u64 {
        let is_meant = |one: &&LedgerEntry| keys.is_empty() || keys.contains(&one.key.0);
        self.0.iter().filter(is_meant).map(|one| one.at).max().unwrap_or(0)
    }

    /// Of how many keys something is known.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// A round is about to be uploaded: entry `index` of the log says so.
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

    /// Documents are published, or about to be.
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
        let at = self.0.iter().position(|one| one.key == key);
        let mut now = at.and_then(|at| self.0.remove(at)).unwrap_or_else(|| LedgerEntry {
            key,
            counter: 0,
            documents: VecDeque::new(),
            at: 0,
        });
        now.counter = now.counter.max(counter);
        for document in documents {
            if !now.documents.contains(&document) {
                now.documents.push_back(document);
            }
        }
        let surplus = now.documents.len().saturating_sub(CLUSTER_DOCUMENTS_KNOWN_MAX);
        now.documents.drain(..surplus);
        self.0.push_back(now);
        if self.0.len() > CLUSTER_KEYS_MAX {
            self.0.pop_front();
        }
        Ok(())
    }
}

/// The documents of a blinded key that were published at one time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LedgerRound {
    /// When, in seconds since the epoch.
    at: u64,
    key: Name32,
    counter: u64,
    documents: Vec<DocumentName>,
}

impl LedgerRound {
    /// The command that reports this round, unless the cluster knows it.
    pub(crate) fn unknown_to(&self, cluster: &Ledger) -> Option<Command> {
        let LedgerRound { key, counter, documents, .. } = self;
        let known = cluster.of(*key);
        let is_known = |one| known.is_some_and(|known| known.documents.contains(one));
        let all = documents.iter().all(is_known);
        let (key, counter, documents) = (*key, *counter, documents.clone());
        (!all).then_some(Command::Confess { key, counter, documents })
    }
}

/// The rounds that HSDirs may still have, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Rounds(VecDeque<LedgerRound>);

const FILE: &str = "published.json";

/// The file of the rounds, and whether it can be read.
pub fn check_rounds(state_dir: &Path) -> (PathBuf, io::Result<()>) {
    let path = state_dir.join(FILE);
    let read = read(&path).map(drop);
    (path, read)
}

/// The rounds in a file; none where there is no file.
fn read(path: &Path) -> io::Result<Rounds> {
    match file_version::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Rounds::default()),
        text => Ok(serde_json::from_slice(&text?)?),
    }
}

impl Rounds {
    /// Read the file. A damaged file is ignored: the other machines know most of its contents.
    pub(crate) fn load(state_dir: &Path) -> Rounds {
        let path = state_dir.join(FILE);
        read(&path).unwrap_or_else(|error| {
            tracing::warn!("ignoring {}: {error}", path.display());
            Rounds::default()
        })
    }

    /// Write the file. Blocks.
    pub(crate) fn write(&self, state_dir: &Path) {
        let path = state_dir.join(FILE);
        let text = serde_json::to_vec(self).map_err(io::Error::from);
        if let Err(error) = text.and_then(|text| file_version::replace(&path, &text)) {
            tracing::warn!(
                "cannot write {}: after a restart, other nodes may report this node's descriptors \
                 as made with a stolen key: {error}",
                path.display()
            );
        }
    }

    /// Merge the rounds that another process of this machine has stored.
    pub(crate) fn join(&mut self, others: Rounds) {
        let new = others.0.into_iter().filter(|one| !self.0.contains(one));
        let mut all: Vec<LedgerRound> = new.collect();
        all.extend(self.0.drain(..));
        all.sort_by_key(|one| one.at);
        self.0 = all.into();
        self.forget(now_seconds());
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &LedgerRound> {
        self.0.iter()
    }

    pub(crate) fn note(&mut self, key: Name32, counter: u64, documents: Vec<DocumentName>) {
        let at = now_seconds();
        self.0.push_back(LedgerRound { at, key, counter, documents });
        self.forget(at);
    }

    /// Add the rounds that are in `now` and not in `before`; returns whether there were any.
    pub(crate) fn follow(&mut self, before: &Ledger, now: &Ledger) -> bool {
        let mut has_changed = false;
        for one in &now.0 {
            let known = before.of(one.key);
            if known.is_some_and(|known| known.counter >= one.counter) {
                continue;
            }
            let is_new = |one: &&DocumentName| known.is_none_or(|it| !it.documents.contains(one));
            let new: Vec<DocumentName> = one.documents.iter().filter(is_new).copied().collect();
            for documents in new.chunks(CLUSTER_DOCUMENTS_MAX) {
                self.note(one.key, one.counter, documents.to_vec());
                has_changed = true;
            }
        }
        has_changed
    }

    /// Forget what no HSDir has any more.
    fn forget(&mut self, now: u64) {
        let longest = u64::from(DESCRIPTOR_LIFETIME_MINUTES) * 60;
        self.0.retain(|one| now.saturating_sub(one.at) < longest);
        let surplus = self.0.len().saturating_sub(CLUSTER_ROUNDS_KEPT_MAX);
        self.0.drain(..surplus);
    }
}

fn now_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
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
            assert!(rounds.follow(&before, &ledger) && !rounds.follow(&ledger, &ledger));
        }
        rounds.note(KEY, 200, vec![7]);
        let before = rounds.clone();
        rounds.join(before.clone());
        assert_eq!(rounds, before);
        rounds.write(directory.path());

        // The machine was restarted, and the others have founded another cluster.
        let mut cluster = Ledger::default();
        cluster.note(KEY, 150, vec![5, 6, 9]).expect("it is bounded");
        let rounds = Rounds::load(directory.path());
        let told: Vec<Command> = rounds.all().filter_map(|one| one.unknown_to(&cluster)).collect();
        let confess = |counter, documents| Command::Confess { key: KEY, counter, documents };
        assert_eq!(told, [confess(101, vec![3, 4]), confess(200, vec![7])]);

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
