//! Transfers *credentials*, the keys for publishing in some time periods, when the sending node has
//! no unlocked master key. The receiver has to pass the same checks as for the master key.
//! `exchange` calls this module, and the [parent module](super) defines *grant* and *informed*.
//!
//! Such a transfer differs in three ways from a transfer by a node with the master key:
//!
//! * The receiver gets the credentials only if they expire later than its own.
//! * The sender cannot sign a new grant, so the receiver keeps its old grant. The receiver verifies
//!   the certificates in the credentials instead.
//! * If the sender is informed, the receiver counts as informed only for these credentials, and not
//!   for other keys.
//!
//! A node whose own sealed master key is locked *borrows* such credentials: it keeps them in
//! memory, and goes on asking for the master key.

use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustbalance_types::clock;
use rustbalance_vault::transfer::ReceiverKey;
use rustbalance_vault::{Credentials, KeysKind};

use super::record::Applicant;
use super::{ClusterVault, LocalService, VaultState};
use crate::command::Name32;
use crate::keys::{Handed, NotGiven};
use crate::protocol::vault::{
    GrantTerms, HeldKeys, SealedCredentials, VaultKeyRequest, VaultReport,
};

impl VaultState {
    /// Returns the keys of a service that this node could send. After the operator's `vault lock`,
    /// the node sends no credentials.
    pub(super) fn held_keys(&self, service: &LocalService) -> HeldKeys {
        if service.master().is_some() {
            return HeldKeys::Master;
        }
        let until = service.keys.until().and_then(|until| until.duration_since(UNIX_EPOCH).ok());
        let until_ms = until.and_then(|until| u64::try_from(until.as_millis()).ok()).unwrap_or(0);
        if until_ms > clock::unix_ms() && !self.record.is_locked_by_command(&service.onion) {
            HeldKeys::Credentials(until_ms)
        } else {
            HeldKeys::Nothing
        }
    }

    /// Whether this node has keys of a service that a report asks for. The report's sender may
    /// still be refused.
    pub(super) fn can_send(&self, service: &LocalService, report: &VaultReport) -> bool {
        let Some(request) = &report.request else { return false };
        let onion = &service.onion;
        match self.held_keys(service) {
            HeldKeys::Master => request.wanted.contains_key(onion),
            held => request.takes_credentials.contains(onion) && held > report.held_keys(onion),
        }
    }
}

impl ClusterVault {
    /// Encrypts this node's credentials for a service to the request's public key. `report` comes
    /// from `machine`, and contains `request`. Blocks.
    pub(super) fn seal_credentials(
        &self,
        machine: Name32,
        report: &VaultReport,
        request: &VaultKeyRequest,
        service: &LocalService,
    ) -> Result<SealedCredentials, NotGiven> {
        let onion = &service.onion;
        let kind = KeysKind::Credentials;
        let sealed = self.encrypt_keys(machine, request, service, kind)?;
        let state = self.state();
        state.recheck_grant(Applicant { machine, address: report.address, onion, kind })?;
        Ok(SealedCredentials {
            onion: onion.clone(),
            is_from_sealed: service.is_sealed,
            is_memory_only: service.is_memory_only,
            is_informed: state.record.is_informed || state.vouched.covers(service),
            sealed,
        })
    }

    /// Installs the credentials that `machine` has sent for a service, if this node has asked for
    /// them, and they are authentic and valid now. `key` decrypts the answers to `request`. Returns
    /// whether the credentials were installed. Blocks.
    pub(super) fn install_credentials(
        &self,
        machine: Name32,
        sent: &SealedCredentials,
        request: &VaultKeyRequest,
        key: &ReceiverKey,
        service: &LocalService,
    ) -> bool {
        let onion = &service.onion;
        if !request.takes_credentials.contains(onion) {
            return false;
        }
        let me = self.me();
        let purpose = request.purpose(&machine, &me, onion);
        let Ok(sealed) = STANDARD.decode(&sent.sealed) else { return false };
        let Ok(contents) = key.open(&purpose, &sealed) else { return false };
        let Ok(credentials) = Credentials::from_bytes(contents.clone()) else { return false };
        if credentials.onion_address().to_string() != *onion || !credentials.is_authentic() {
            return false;
        }
        // Refuse credentials that cover only future periods. This node could not publish with them,
        // and yet would stop asking for keys.
        let now = clock::wall();
        let mut ranges = credentials.window().periods().filter_map(|period| period.range().ok());
        if !ranges.any(|range| range.contains(&now)) {
            return false;
        }
        let until = credentials.window().until();
        let has_equal_or_better_keys = |current: &LocalService| {
            current.onion == *onion
                && (current.master().is_some() || current.keys.until() >= Some(until))
        };
        // Several nodes answer the same request, and another one may have been faster.
        if self.keys.local_services().iter().any(has_equal_or_better_keys) {
            return false;
        }
        let name = service.name.clone();
        let handed = Handed { service: name, kind: KeysKind::Credentials, contents };
        let terms = GrantTerms {
            is_from_sealed: sent.is_from_sealed,
            is_memory_only: sent.is_memory_only,
            ..GrantTerms::default()
        };
        let is_wanted = || !self.state().record.is_locked_by_command(onion);
        if let Err(why) = self.keys.accept(&handed, &terms, &is_wanted) {
            tracing::warn!(service = handed.service, "credentials from another node: {why}");
            return false;
        }
        if sent.is_informed {
            self.state().vouched.0.insert(onion.clone(), until);
        }
        true
    }
}
