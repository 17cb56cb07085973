//! Refuses a member that runs a release before 0.5.0.
//!
//! No frame states a release, and a request to join is alike in all of them. So such a member is
//! recognized by what its later frames lack: the ports of its services, or its token.

use super::Member;
use crate::command::MemberId;
use crate::protocol::{OLD_RELEASE, ServedOnWire};

impl Member {
    /// Returns the `services` that member `id` has sent, or none if its release is too old.
    pub(super) fn unless_old_release(
        &self,
        id: MemberId,
        services: Vec<ServedOnWire>,
    ) -> Vec<ServedOnWire> {
        // A service that the sender is just removing has neither protections nor ports.
        let is_old = services.iter().any(|service| service.protections.is_some())
            && services.iter().all(|service| service.ports.is_none());
        let is_new_state = self.set_member_entry(&self.is_old_release, id, is_old);
        if !is_old {
            return services;
        }
        if is_new_state {
            self.warn_of_old_release(id);
        }
        Vec::new()
    }

    /// Whether the services of member `id` are refused, because its release is too old.
    pub(super) fn has_old_release(&self, id: MemberId) -> bool {
        self.is_old_release.lock().get(&id).is_some_and(|is_old| **is_old)
    }

    /// Logs that member `id` is refused, at most once a minute.
    pub(super) fn warn_of_old_release(&self, id: MemberId) {
        if let Some(more) = self.old_release_warnings.allow() {
            let state = self.log.current();
            let name = state.members().get(&id).map_or("unknown", |member| &member.name);
            tracing::warn!("node {name:?} is refused: {OLD_RELEASE}{more}");
        }
    }
}
