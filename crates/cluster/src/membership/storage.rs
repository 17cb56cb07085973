//! Stores the cluster state that this machine needs after a restart. `Membership` calls it.
//!
//! * The *membership* lists the cluster's machines, with their addresses and names. It includes the
//!   machines that are *away*: absent, but free to rejoin without a ticket.
//! * The *rounds* record the recently published descriptors and their revision counters.

use std::sync::Arc;

use tokio::sync::watch;

use crate::command::Name32;
use crate::files::MembershipFile;
use crate::ledger::Rounds;
use crate::member::{Member, MemberError, RETRY_PAUSE};
use crate::node::Node;

impl super::Membership {
    /// Returns the stored names of the cluster's machines, including this one.
    pub fn remembered_names(&self) -> Vec<String> {
        self.file.read(|stored| stored.names.iter().map(|named| named.name.clone()).collect())
    }

    /// Returns the stored name of a machine, or else its identity.
    pub fn name_of(&self, machine: Name32) -> String {
        let names = self.file.read(|stored| stored.names.clone());
        let named = names.into_iter().find(|named| named.machine == machine);
        named.map_or_else(|| String::from(machine), |named| named.name)
    }
}

/// Stores the membership once more when this member ends, because the Raft voters may have changed
/// since the last write.
pub(super) fn store_at_end(node: &Node, file: &MembershipFile) {
    follow_log(node.member(), file);
    if let Err(error) = file.flush() {
        tracing::warn!("{error}: this node remembers an earlier state of its cluster");
    }
}

/// Whether this member's cluster and voters should replace the stored ones.
///
/// A cluster that was founded anew is stored only once it has its minimum number of members. Until
/// then the file must keep the previous cluster's voters, because it takes a majority of those
/// voters to found the cluster anew.
fn is_worth_storing(member: &Member) -> bool {
    let state = member.current();
    !state.lacks_members() && member.is_in(&state) && !member.voters().is_empty()
}

/// Updates the membership from the Raft log. Its admissions and evictions count in any case.
fn follow_log(member: &Member, file: &MembershipFile) {
    file.update(|stored| {
        let current = member.membership(Some(stored));
        if is_worth_storing(member) {
            *stored = current;
        } else {
            stored.merge(&current);
        }
    });
}

/// Passes the membership to `file` each time it changes. Never returns.
pub(super) async fn store_on_change(node: &Node, file: &MembershipFile) {
    let member = node.member();
    let mut last_stored = None;
    let mut state = member.state();
    loop {
        let changed = state.borrow_and_update().changed();
        let version = Some((changed, member.voters(), is_worth_storing(member)));
        if last_stored != version {
            follow_log(member, file);
            last_stored = version;
        }
        // Wake up periodically too, because the set of voters is not part of the watched state.
        let _ = tokio::time::timeout(RETRY_PAUSE * 5, state.changed()).await;
    }
}

/// Synchronizes this machine's `rounds` with the cluster. First commits to the Raft log each round
/// that the cluster does not know. Then copies each new round of the cluster into `rounds`. Never
/// returns.
pub(super) async fn sync_rounds(node: &Node, rounds: &watch::Sender<Rounds>) {
    let member = node.member();
    let mut state = node.member().state();
    let _ = state.wait_for(|current| member.is_in(current)).await;
    let mut before = Arc::clone(&state.borrow_and_update());
    let stored = rounds.borrow().clone();
    for round in stored.all() {
        let unknown = round.command_if_missing(state.borrow().published());
        let Some(command) = unknown else { continue };
        while let Err(error) = member.propose(&command).await {
            if matches!(error, MemberError::Refused(_)) {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    // Report to the other members that the log now has all rounds of this machine.
    node.note_rounds_added();
    loop {
        let current = Arc::clone(&state.borrow_and_update());
        rounds.send_if_modified(|rounds| rounds.add_new(before.published(), current.published()));
        before = current;
        if state.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
