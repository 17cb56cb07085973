//! Observes the replicated selection, and keeps each draw, swap and replacement as an event.
//! `node::cluster` polls one [`SelectionHistory`] for the life of the process, logs the new
//! events, and puts the recent ones into the status.
//!
//! Times and reasons come from the state's records (`changes`).

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use rustbalance_status::SelectionEvent;
use rustbalance_types::clock::{rfc3339, unix_seconds};

use crate::changes::{ChangeNote, SelectionChange};
use crate::command::{MemberId, Name32};
use crate::limits::{
    CLUSTER_SELECTION_EVENTS_MAX, CLUSTER_SELECTION_EVENTS_MIN, CLUSTER_SELECTION_EVENTS_SECONDS,
};
use crate::link::ClusterId;
use crate::state::State;

/// The recent changes of the published nodes.
#[derive(Debug, Default)]
pub struct SelectionHistory {
    /// Oldest first.
    events: VecDeque<SelectionEvent>,
    /// The cluster at the last poll, and the log index of its selection.
    last: Option<(ClusterId, u64)>,
    /// The machines' names. The state forgets a name when its machine leaves, which is before that
    /// machine is replaced.
    names: BTreeMap<Name32, String>,
}

impl SelectionHistory {
    /// Adds the changes since the last poll. `state` is that of `member` of `cluster`, and `now` is
    /// the Unix time in seconds. Returns the added events, except those that are older than the
    /// member.
    pub fn poll(
        &mut self,
        cluster: ClusterId,
        member: MemberId,
        state: &State,
        now: u64,
    ) -> Vec<SelectionEvent> {
        // A new member replays the log, and its state is stale until it reaches its own admission.
        if !state.members().contains_key(&member) {
            return Vec::new();
        }
        let selection = state.selection();
        self.names.extend(state.members().values().map(|node| (node.machine, node.name.clone())));
        let last = self.last.replace((cluster, selection.changed));
        let seen_index = last.filter(|(seen, _)| *seen == cluster).map_or(0, |(_, index)| index);
        let mut new_events = Vec::new();
        for record in state.changes().after(seen_index) {
            let note = ChangeNote { at: record.note.at.min(now), ..record.note };
            let event = self.push(&record.change, note);
            // A member's ID is the log index of its admission.
            if record.index > member {
                new_events.push(event);
            }
        }
        self.names.retain(|id, _| state.is_known(*id) || selection.published.contains(id));
        self.expire(now);
        new_events
    }

    /// Returns the recent events, oldest first.
    pub fn events(&self) -> Vec<SelectionEvent> {
        self.events.iter().cloned().collect()
    }

    /// Appends the event for a change, and returns a copy. A machine that this process has never
    /// seen as a member is called by its identity.
    fn push(&mut self, change: &SelectionChange, note: ChangeNote) -> SelectionEvent {
        let name = |id: &Name32| self.names.get(id).cloned().unwrap_or_else(|| String::from(*id));
        let mut event = SelectionEvent::default();
        event.at = rfc3339(SystemTime::UNIX_EPOCH + Duration::from_secs(note.at));
        event.kind = change.kind;
        event.reason = note.reason;
        event.epoch = change.epoch;
        event.added = change.added.iter().map(name).collect();
        event.added.sort_unstable();
        event.removed = change.removed.iter().map(name).collect();
        event.removed.sort_unstable();
        self.events.push_back(event.clone());
        event
    }

    /// Drops the oldest events while they are too many or too old.
    fn expire(&mut self, now: u64) {
        let is_old = |event: &SelectionEvent| {
            unix_seconds(&event.at).is_none_or(|at| at + CLUSTER_SELECTION_EVENTS_SECONDS < now)
        };
        while self.events.len() > CLUSTER_SELECTION_EVENTS_MAX
            || (self.events.len() > CLUSTER_SELECTION_EVENTS_MIN && is_old(&self.events[0]))
        {
            self.events.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
