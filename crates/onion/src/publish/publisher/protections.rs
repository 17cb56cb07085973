//! Decides which protections the publisher's descriptors have: proof of work, client authorization,
//! and anonymity (which single onion mode gives up). They follow from the service's own settings,
//! and from what the other nodes of its cluster require (`cluster_terms`).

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
    /// Returns the clients' keys for which descriptors are encrypted; `None` for a public service.
    pub(super) fn authorized_clients(&self) -> Option<Vec<ClientKey>> {
        let clients = &self.service.clients;
        match self.service.table.cluster_terms().is_private {
            // Some node requires client authorization. The list of clients' keys may be empty until
            // that node has sent its keys. No client can read the descriptor meanwhile.
            Some(true) => Some(clients.with(|address| address.keys())),
            Some(false) if !self.service.is_private() => None,
            // This node requires client authorization, or the cluster's requirement is unknown.
            Some(false) | None => clients.descriptor_readers(),
        }
    }

    /// Whether the published introduction points are those of a single onion service.
    pub(super) fn is_single_onion(&self) -> bool {
        let is_configured_here = self.service.settings.single_onion.is_some();
        self.service.table.cluster_terms().is_single_onion.unwrap_or(is_configured_here)
    }

    /// Whether the protections have changed since the last call.
    pub(super) fn take_protections_change(&mut self) -> bool {
        let stated = StatedProtections {
            has_puzzle: self.service.table.cluster_terms().pow_effort.is_some(),
            is_private: self.authorized_clients().is_some(),
            is_single_onion: self.is_single_onion(),
        };
        self.protections.replace(stated).is_some_and(|before| before != stated)
    }
}
