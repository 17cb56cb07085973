//! Stores the vault's record, and finds out which nodes have stored an operator's command.
//!
//! A command takes effect in memory first. Each node's report says whether its disk has everything
//! that its memory has. So a report that shows both the command's effect and [`WriteState::Stored`]
//! *confirms* the command: the node will know it after a restart.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::clock;

use super::ClusterVault;
use super::record::VaultRecord;
use crate::command::Name32;
use crate::limits::{VAULT_LEAVE_SECONDS_MAX, VAULT_POLL_MS, VAULT_REPORT_SECONDS};
use crate::protocol::vault::{DiskReport, VaultReport, WriteState};

/// A failed call or write is repeated within this time, so an older failure no longer shows.
const RETRY_TIME: Duration = Duration::from_millis(2 * VAULT_POLL_MS);

/// The names of the nodes that have not confirmed a command.
#[derive(Debug, Default)]
pub struct Unconfirmed {
    /// Nodes on which the command holds in memory only.
    pub unstored: Vec<String>,
    /// Nodes that have not reported the command's effect.
    pub unreached: Vec<String>,
}

/// A node's name, and its report if that shows a command's effect.
pub(super) struct NodeOutcome {
    pub(super) name: String,
    pub(super) report: Option<VaultReport>,
}

impl NodeOutcome {
    fn write_state(&self) -> Option<WriteState> {
        self.report.as_ref().map(|report| report.disk.write)
    }
}

impl ClusterVault {
    /// Writes the record, if it has changed. Blocks.
    ///
    /// # Errors
    /// The write's error. [`Self::run`] tries again.
    pub fn store(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let record = self.state().record.clone();
        let is_stored = self.state().stored == record;
        let result = if is_stored { Ok(()) } else { record.store(&self.host.state_dir) };
        if let Err(error) = &result
            && let Some(more) = self.store_failures.allow()
        {
            tracing::warn!(
                "cannot write {}: {error}; a restart would forget the latest evictions, locks and \
                 grants{more}",
                VaultRecord::path(&self.host.state_dir).display()
            );
        }
        let mut state = self.state();
        state.has_write_failed = result.is_err();
        if result.is_ok() {
            state.stored = record;
        }
        result
    }

    /// Runs [`Self::store`] on another thread, so that a slow disk delays no Raft heartbeat.
    pub(super) async fn store_in_background(self: &Arc<Self>) {
        if self.state().write_state() != WriteState::Stored {
            let vault = Arc::clone(self);
            let _ = crate::blocking::run(move || vault.store()).await;
        }
    }

    /// Returns the state of a machine's disk, as it has last reported it.
    pub fn disk_of(&self, machine: Name32) -> Option<DiskReport> {
        if machine == self.me() {
            return Some(self.report(machine).disk);
        }
        Some(self.state().peers.get(&machine)?.report.as_ref()?.disk)
    }

    /// Waits until the remaining nodes have stored the eviction of `machine`.
    pub async fn confirm_eviction(&self, machine: Name32) -> Unconfirmed {
        let has_evicted = |report: &VaultReport| {
            report.evicted.contains_key(&machine) && !report.known.contains(&machine)
        };
        unconfirmed(self.outcomes(has_evicted).await)
    }

    /// Waits until the other nodes have heard that a ticket has lifted the evictions of `machine`.
    pub(crate) async fn confirm_readmission(&self, machine: Name32) {
        let has_heard = |report: &VaultReport| {
            report.membership.as_ref().is_none_or(|stored| !stored.evictions.is_evicted(machine))
        };
        self.outcomes(has_heard).await;
    }

    /// Voids this node's grants, and waits until the other nodes have stored that. Call it before
    /// this node leaves, because afterwards they no longer answer it.
    pub async fn give_up_grants(&self) -> Unconfirmed {
        let me = self.me();
        let deadline = clock::boot_time() + Duration::from_secs(VAULT_LEAVE_SECONDS_MAX);
        self.state().leaves_until = Some(deadline);
        let at_ms = self.note_evicted(me);
        unconfirmed(self.outcomes(|report| report.evicted.get(&me) >= Some(&at_ms)).await)
    }

    /// Waits until the nodes on which `onion` is private have stored this node's last change of the
    /// authorized client `name`, or a later change.
    pub async fn confirm_client(&self, onion: &str, name: &str) -> Unconfirmed {
        let own = self.report(self.me());
        let Some(ours) = own.clients.get(onion).and_then(|entries| entries.get(name)) else {
            return Unconfirmed::default();
        };
        let has_merged = |report: &VaultReport| {
            let Some(entries) = report.clients.get(onion) else { return true };
            entries.get(name).is_some_and(|theirs| {
                theirs.at_ms >= ours.at_ms && (theirs.key.is_none() || theirs.has_heard_of(ours))
            })
        };
        unconfirmed(self.outcomes(has_merged).await)
    }

    /// Calls the other nodes until each has confirmed a command, cannot write, or cannot be
    /// reached, for [`VAULT_REPORT_SECONDS`] at most. Returns an entry for each node, this one too.
    pub(super) async fn outcomes(
        &self,
        has_effect: impl Fn(&VaultReport) -> bool,
    ) -> Vec<NodeOutcome> {
        let begun = clock::now();
        let mut outcomes = BTreeMap::<Name32, NodeOutcome>::new();
        loop {
            let peers = self.reload_membership();
            outcomes.retain(|machine, _| peers.contains(machine) || *machine == self.me());
            let may_give_up = clock::since(begun) > RETRY_TIME;
            let mut is_settled = true;
            let mut note = |machine, name: &str, report: Option<&VaultReport>, is_unreachable| {
                // A later write of the node does not take its confirmation back.
                if outcomes.get(&machine).and_then(NodeOutcome::write_state)
                    == Some(WriteState::Stored)
                {
                    return;
                }
                let report = report.filter(|report| has_effect(report)).cloned();
                let outcome = NodeOutcome { name: name.to_owned(), report };
                is_settled &= match outcome.write_state() {
                    Some(WriteState::Stored) => true,
                    Some(WriteState::Failed) => may_give_up,
                    Some(WriteState::Pending) | None => may_give_up && is_unreachable,
                };
                outcomes.insert(machine, outcome);
            };
            note(self.me(), &self.host.name, Some(&self.report(self.me())), false);
            for (machine, peer) in &self.state().peers {
                note(*machine, &peer.name, peer.report.as_ref(), peer.is_unreachable);
            }
            if is_settled || clock::since(begun).as_secs() >= VAULT_REPORT_SECONDS {
                let own = outcomes.remove(&self.me());
                return own.into_iter().chain(outcomes.into_values()).collect();
            }
            self.state().call_all();
            tokio::time::sleep(Duration::from_millis(VAULT_POLL_MS / 10)).await;
        }
    }
}

fn unconfirmed(outcomes: Vec<NodeOutcome>) -> Unconfirmed {
    let mut nodes = Unconfirmed::default();
    for outcome in outcomes {
        match outcome.write_state() {
            Some(WriteState::Stored) => {}
            Some(WriteState::Pending | WriteState::Failed) => nodes.unstored.push(outcome.name),
            None => nodes.unreached.push(outcome.name),
        }
    }
    nodes
}
