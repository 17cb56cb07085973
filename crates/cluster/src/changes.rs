//! Records the recent changes of the selection in the replicated state, so that a restarted member
//! learns them too. `history` turns the records into events.
//!
//! Only the member that proposes a selection knows its reason. That member adds a [`ChangeNote`] to
//! its `Command::Select`. No decision reads the records.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use rustbalance_policy::roulette::Selection;
use rustbalance_status::{SelectionEventKind, SelectionReason};
use serde::{Deserialize, Serialize};

use crate::command::Name32;
use crate::limits::CLUSTER_SELECTION_EVENTS_MAX;

/// The proposer's account of a new selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeNote {
    /// The proposer's clock, in seconds since the Unix epoch.
    pub(crate) at: u64,
    pub(crate) reason: SelectionReason,
}

/// The difference between two selections. `SelectionEvent` explains the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SelectionChange {
    pub(crate) kind: SelectionEventKind,
    pub(crate) epoch: u64,
    pub(crate) added: BTreeSet<Name32>,
    pub(crate) removed: BTreeSet<Name32>,
}

/// A committed change with its note.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeRecord {
    /// The log index of the change.
    pub(crate) index: u64,
    pub(crate) change: SelectionChange,
    pub(crate) note: ChangeNote,
}

/// The newest records, oldest first. Shared, because each log entry clones the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeRecords(Arc<VecDeque<ChangeRecord>>);

impl SelectionChange {
    /// Compares two selections of a cluster of `machines`. Returns `None` if the same machines are
    /// published in the same epoch.
    pub(crate) fn between(
        before: &Selection,
        after: &Selection,
        machines: &BTreeSet<Name32>,
    ) -> Option<SelectionChange> {
        let published = |selection: &Selection| match &selection.published[..] {
            [] => machines.clone(),
            named => named.iter().copied().collect(),
        };
        let is_draw = after.epoch != before.epoch;
        let removed = &published(before) - &published(after);
        let added = if is_draw { published(after) } else { &published(after) - &published(before) };
        let kind = match (added.len(), removed.len()) {
            _ if is_draw => SelectionEventKind::Draw,
            (0, 0) => return None,
            (0, _) | (_, 0) => SelectionEventKind::Resize,
            _ if after.swaps > before.swaps => SelectionEventKind::Swap,
            _ => SelectionEventKind::Replacement,
        };
        Some(SelectionChange { kind, epoch: after.epoch, added, removed })
    }
}

impl ChangeRecords {
    /// Records the `change` that the log's entry at `index` has made.
    pub(crate) fn push(&mut self, index: u64, change: SelectionChange, note: ChangeNote) {
        let records = Arc::make_mut(&mut self.0);
        records.push_back(ChangeRecord { index, change, note });
        records.drain(..records.len().saturating_sub(CLUSTER_SELECTION_EVENTS_MAX));
    }

    /// Returns the records after the log index `index`, oldest first.
    pub(crate) fn after(&self, index: u64) -> impl Iterator<Item = &ChangeRecord> {
        self.0.iter().filter(move |record| record.index > index)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
