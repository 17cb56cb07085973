//! Reports this member's *protections* to the other members: anonymity, client authorization and
//! proof of work. The leader uses these reports when it picks the publisher: it prefers a member
//! whose descriptors would have every protection that any member has.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Node;
use crate::command::MemberId;
use crate::protections::{ServiceProtections, can_publish};
use crate::state::State;

impl Node {
    /// Report this member's protections. Call it before [`Self::note_serves`], which reports the
    /// introduction points, so that peers never learn of a point before its protections.
    pub fn note_protections(&self, protections: ServiceProtections) {
        if self.member.note_protections(self.member.id(), protections) {
            self.resend_services();
        }
    }

    /// Send this member's unchanged list of services to the other members again. Call it after a
    /// change of the protections, or of the points that HSDirs have accepted: the message with the
    /// list carries those too. The new `Arc` makes the sending tasks treat the list as new.
    pub(super) fn resend_services(&self) {
        self.serves.send_modify(|serves| *serves = Arc::new(serves.to_vec()));
    }

    /// Whether all members have reported the same protections.
    pub(super) fn have_all_same_protections(&self, state: &State) -> bool {
        let own = self.member.protections(self.member.id());
        state.members().keys().all(|id| self.member.protections(*id) == own)
    }

    /// Remove from `candidates` each member whose descriptors might lack a protection that another
    /// member has, and return the removed members. A member that has not reported its
    /// protections yet counts as lacking them. Removes none if no candidate would remain.
    pub(super) fn extract_lacking_protections(
        &self,
        candidates: &mut BTreeSet<MemberId>,
        state: &State,
    ) -> BTreeSet<MemberId> {
        let members = state.members().keys();
        let required: Vec<_> = members.map(|id| self.member.protections(*id)).collect();
        let has_all_protections = |id: &MemberId| {
            let offered = self.member.protections(*id);
            required.iter().all(|required| can_publish(&offered, required))
        };
        if candidates.iter().any(has_all_protections) {
            candidates.extract_if(.., |id| !has_all_protections(id)).collect()
        } else {
            BTreeSet::new()
        }
    }
}
