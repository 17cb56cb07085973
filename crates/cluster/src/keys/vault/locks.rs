//! Decides which locks an unlock lifts: only those that its node had heard of.
//!
//! The later timestamp wins between a lock and an unlock. But two sides of a partition do not know
//! each other's timestamps, and their clocks may be wrong. So the reports list the locks that
//! unlocks have lifted. A locked node that hears of a later unlock, and does not find its lock in
//! that list, dates its lock anew, just after the unlock.

use std::collections::BTreeSet;

use rustbalance_types::clock;

use super::record::VaultRecord;
use super::{LockOrWipe, VaultState};
use crate::limits::{VAULT_LIFTED_LOCKS_MAX, VAULT_LOCK_SPREAD_MS};
use crate::protocol::vault::Commands;

impl Commands {
    /// Returns the timestamps of the last locks and of the last wipe.
    pub(super) fn locks_ms(&self) -> impl Iterator<Item = u64> + use<> {
        [self.lock, self.lock_all, self.wipe].into_iter().flatten()
    }

    /// Returns the timestamp of the last unlock of any onion address.
    pub(super) fn last_unlock_ms(&self) -> Option<u64> {
        self.unlocks.iter().map(|unlock| unlock.statement.at_ms).max()
    }
}

impl VaultState {
    /// Returns a timestamp for a lock or a wipe, which also identifies it. While timestamps are
    /// ahead of the clock, two sides of a partition would count up to the same ones.
    pub(super) fn lock_timestamp(&mut self) -> u64 {
        let at_ms = self.timestamp();
        if at_ms > clock::unix_ms() {
            self.latest_ms = at_ms.saturating_add(rand::random_range(0..VAULT_LOCK_SPREAD_MS));
        }
        self.latest_ms
    }

    /// Lists every lock that this node has heard of as lifted.
    pub(super) fn lift_known_locks(&mut self) {
        let reports = self.peers.values().filter_map(|peer| peer.report.as_ref());
        let theirs = reports.flat_map(|report| report.commands.locks_ms().chain(report.locked_ms));
        let known = Vec::from_iter(theirs.chain(self.record.locks_ms()));
        self.record.note_lifted(known);
    }
}

impl VaultRecord {
    fn locks_ms(&self) -> impl Iterator<Item = u64> + use<> {
        self.commands.locks_ms().chain(self.locked_ms)
    }

    pub(super) fn note_lifted(&mut self, locks_ms: impl IntoIterator<Item = u64>) {
        self.lifted.extend(locks_ms);
        if self.locks_ms().all(|at_ms| self.lifted.contains(&at_ms)) {
            self.lifted.append(&mut self.replaced);
        }
        keep_latest(&mut self.lifted);
    }

    /// Lists the locks as lifted that are older than the last unlock.
    pub(super) fn lift_by_timestamps(&mut self) {
        let unlock_ms = self.commands.last_unlock_ms();
        self.note_lifted(self.locks_ms().filter(|at_ms| Some(*at_ms) <= unlock_ms));
    }

    /// Records a command, so that this node's reports pass it on to the other nodes.
    pub(super) fn note_command(&mut self, command: LockOrWipe, at_ms: u64) {
        let last_ms = match command {
            LockOrWipe::Lock(false) => &mut self.commands.lock,
            LockOrWipe::Lock(true) => &mut self.commands.lock_all,
            LockOrWipe::Wipe => &mut self.commands.wipe,
        };
        self.replaced.extend(last_ms.replace(at_ms));
        keep_latest(&mut self.replaced);
    }

    /// Keeps the locks that the unlocks of a report have not lifted. `before_ms` is the last unlock
    /// before that report.
    ///
    /// A wipe is kept as `vault lock --all`, since the unlock may really have come after it.
    pub(super) fn keep_unlifted_locks(
        &mut self,
        before_ms: Option<u64>,
        lifted: impl IntoIterator<Item = u64>,
    ) {
        let Some(unlock_ms) = self.commands.last_unlock_ms() else { return };
        let is_overtaken = |at_ms: &u64| Some(*at_ms) > before_ms && *at_ms <= unlock_ms;
        self.note_lifted(lifted);
        if self.locked_ms <= before_ms {
            return;
        }
        let mut kept = Vec::from_iter(self.locks_ms().filter(is_overtaken));
        kept.retain(|at_ms| !self.lifted.contains(at_ms));
        let is_kept = |at_ms: Option<u64>| at_ms.is_some_and(|at_ms| kept.contains(&at_ms));
        let anew_ms = unlock_ms.saturating_add(1);
        let Commands { lock, lock_all, wipe, .. } = self.commands;
        if is_kept(lock) {
            self.note_command(LockOrWipe::Lock(false), anew_ms);
        }
        if (is_kept(lock_all) || is_kept(wipe)) && lock_all < Some(anew_ms) {
            self.note_command(LockOrWipe::Lock(true), anew_ms);
        }
        if !kept.is_empty() {
            self.locked_ms = self.locked_ms.max(Some(anew_ms));
        }
    }
}

fn keep_latest(locks_ms: &mut BTreeSet<u64>) {
    while locks_ms.len() > VAULT_LIFTED_LOCKS_MAX {
        locks_ms.pop_first();
    }
}
