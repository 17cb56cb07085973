//! A member reports its protections, and the leader keeps the publish permit with members whose
//! descriptors have those of all.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Node;
use crate::command::MemberId;
use crate::protections::{ServiceProtections, can_publish};
use crate::state::State;

impl Node {
    /// Say which protections this member has. Call it before [`Self::note_serves`], so that no
    /// point is reported without its protections.
    pub fn note_protections(&self, protections: ServiceProtections) {
        if self.member.note_protections(self.member.id(), protections) {
            self.resend_serves();
        }
    }

    /// Have the list of services sent again, with the protections and the accepted points.
    pub(super) fn resend_serves(&self) {
        self.serves.send_modify(|serves| *serves = Arc::new(serves.to_vec()));
    }

    /// Take out of `able` the members whose descriptors might lack a protection that some member
    /// has, such as nodes of an earlier release. Takes none if none would be left.
    pub(super) fn take_unprotecting(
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
