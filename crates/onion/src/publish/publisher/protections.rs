//! The protections that a descriptor states (proof of work, client authorization, single onion
//! mode), from the service's own settings and from the other nodes of its cluster.

use rustbalance_vault::client_keys::ClientKey;

use super::Publisher;

/// Which protections the descriptors have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StatedProtections {
    has_puzzle: bool,
    is_private: bool,
    is_single_onion: bool,
}

impl Publisher {
    /// The keys that descriptors are encrypted for; `None` for a public service.
    pub(super) fn authorized_clients(&self) -> Option<Vec<ClientKey>> {
        let clients = &self.service.clients;
        match self.service.cluster_terms().is_private {
            // Until another node has sent the clients' keys, no client can read the descriptor.
            Some(true) => Some(clients.with(|address| address.keys())),
            Some(false) if !self.service.is_private() => None,
            Some(false) | None => clients.published(),
        }
    }

    /// Whether the published points are those of a single onion service.
    pub(super) fn is_single_onion(&self) -> bool {
        let own = self.service.settings.single_onion.is_some();
        self.service.cluster_terms().is_single_onion.unwrap_or(own)
    }

    /// Whether the protections have changed since the last call.
    pub(super) fn take_protections_change(&mut self) -> bool {
        let stated = StatedProtections {
            has_puzzle: self.service.cluster_terms().pow_effort.is_some(),
            is_private: self.authorized_clients().is_some(),
            is_single_onion: self.is_single_onion(),
        };
        self.protections.replace(stated).is_some_and(|before| before != stated)
    }
}
