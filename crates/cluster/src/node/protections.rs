//! Each member reports its protections: anonymity, client authorization and proof of work. The
//! leader prefers a publisher that can build descriptors with the protections of every member.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Node;
use crate::command::MemberId;
use crate::protections::{ServiceProtections, can_publish};
use crate::state::State;

impl Node {
    /// Report this member's protections. Call it before [`Self::note_serves`], so that peers never
    /// learn of an introduction point before they know the protections.
    pub fn note_protections(&self, protections: ServiceProtections) {
        if self.member.note_protections(self.member.id(), protections) {
            self.resend_serves();
        }
    }

    /// Resend the list of services, which also carries the protections and the accepted points.
    pub(super) fn resend_serves(&self) {
        self.serves.send_modify(|serves| *serves = Arc::new(serves.to_vec()));
    }

    /// Remove from `able`, and return, the members that might publish descriptors without another
    /// member's protection. A node of an earlier release is such a member. Removes no member if
    /// `able` would become empty.
    pub(super) fn take_lacking_protections(
        &self,
        able: &mut BTreeSet<MemberId>,
        state: &State,
    ) -> BTreeSet<MemberId> {
        let members = state.members().keys();
        let required: Vec<_> = members.map(|id| self.member.protections(*id)).collect();
        let protects = |id: &MemberId| {
            let own = self.member.protections(*id);
            required.iter().all(|required| can_publish(&own, required))
        };
        match able.iter().any(protects) {
            true => able.extract_if(.., |id| !protects(id)).collect(),
            false => BTreeSet::new(),
        }
    }
}
