//! The vault's part of a join: the terms on which a machine gets the keys that its ticket grants.
//! The [parent module](super) defines *grant*, *sealed*, *strict* and *informed*.

use std::net::SocketAddr;

use rustbalance_vault::KeysKind;
use rustbalance_vault::grant::{MasterSigned, NodeGrant};

use super::ClusterVault;
use crate::command::Name32;
use crate::keys::{Handed, NotGiven};
use crate::protocol::key_request::KeyRequest;
use crate::protocol::vault::GrantTerms;

impl ClusterVault {
    /// Returns the data that accompanies keys for a joining `machine`: its grant, and how it must
    /// store the keys. Also records the hand-over. Blocks.
    ///
    /// # Errors
    /// [`NotGiven`]: the keys must not be sent.
    pub(crate) fn grant_terms(
        &self,
        handed: &Handed,
        machine: Name32,
        request: &KeyRequest,
    ) -> Result<GrantTerms, NotGiven> {
        let name = &handed.service;
        let kind = handed.kind;
        let service = self.keys.local_services().into_iter().find(|service| service.name == *name);
        let service =
            service.ok_or_else(|| NotGiven(format!("service {name:?} has just stopped")))?;
        if service.is_locked() {
            return Err(NotGiven(format!(
                "service {name:?} has just been locked on the other node"
            )));
        }
        let details = request.grant_details;
        let is_memory_only = service.is_memory_only;
        let has_file = service.is_sealed && !is_memory_only && kind == KeysKind::Master;
        let sealed_file = has_file.then(|| self.keys.sealed_file(name)).transpose()?;
        self.reload_membership();
        let mut state = self.state();
        let grant = service.master().zip(details).map(|(master, (address, is_strict))| {
            let at_ms = state.timestamp();
            let grant = NodeGrant { machine: machine.0, kind, address, is_strict, at_ms };
            MasterSigned::new(master, grant)
        });
        grant.iter().for_each(|grant| state.record.note_grant(grant));
        state.note_hand_over(machine, kind);
        let is_from_sealed = service.is_sealed;
        let is_informed = state.record.is_informed;
        Ok(GrantTerms { grant, is_from_sealed, is_memory_only, sealed_file, is_informed })
    }

    /// Returns this node's address and whether it is strict. A grant for this node states both.
    pub(crate) fn grant_details(&self) -> (SocketAddr, bool) {
        (self.host.address, self.keys.is_strict())
    }

    /// Records the grant that came with the keys that this node received when it joined. Blocks.
    pub fn note_granted(&self, terms: &GrantTerms) {
        self.reload_membership();
        let mut state = self.state();
        terms.grant.iter().for_each(|grant| state.record.note_grant(grant));
        state.record.locked_ms = None;
        state.record.is_informed |= terms.is_informed;
        drop(state);
        // `run` repeats a failed write.
        let _ = self.store();
        self.poll_again.notify_one();
    }
}
