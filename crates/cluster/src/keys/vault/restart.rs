//! Foresees whether this node would get its sealed keys back after a restart, for
//! `cluster ok-to-stop` and for the status. Each node's report says how it would answer the
//! receiver's next request for keys, so the rule is the one that hands keys over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustbalance_vault::KeysKind;

use super::record::Applicant;
use super::{ClusterVault, LocalService, VaultState};
use crate::command::Name32;
use crate::protocol::vault::{HeldKeys, KeysRefusal, NextAnswers};

/// Why the keys of a service would not come back to this node without the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeysRisk {
    /// This node has no keys now.
    #[error("its keys are locked on this node; `rustbalance status` says what to do")]
    Locked,
    /// No other node that answers has keys of the same kind.
    #[error(
        "this node has the last open key, which a restart would lock; first open another node \
         with `rustbalance vault unlock` or `cluster approve`"
    )]
    LastOpen,
    /// The node of this name has the keys, but may have missed an eviction.
    #[error(
        "after a restart this node would get no keys, because node {0:?} has not heard all other \
         nodes since it started or was paused; bring the missing nodes back, or evict them"
    )]
    Uninformed(String),
    /// A node has `[vault] rejoin = "approve"`.
    #[error(
        "after a restart this node would wait for `rustbalance cluster approve`, because a node \
         has [vault] rejoin = \"approve\"; stop it only if you are there to approve it"
    )]
    Strict,
    /// The node of this name has the keys, and knows no valid grant for this node's address.
    #[error(
        "after a restart this node would get no keys, because node {0:?} has no grant for it at \
         this address; be ready to run `rustbalance vault unlock` or `cluster approve`"
    )]
    NoGrant(String),
    /// The node of this name has the keys, and does not say whether it would send them.
    #[error(
        "node {0:?} does not say whether it would send the keys after a restart; upgrade that \
         node, or be ready to run `rustbalance vault unlock`"
    )]
    Unknown(String),
}

impl KeysRisk {
    /// Whether the status warns of this risk. It shows locked keys anyway, and the operator has
    /// chosen the approvals.
    pub fn needs_warning(&self) -> bool {
        matches!(self, KeysRisk::LastOpen | KeysRisk::Uninformed(_) | KeysRisk::NoGrant(_))
    }
}

impl VaultState {
    /// Returns how this node would answer if `machine` restarted, and asked for the keys of
    /// `services`. `is_strict` is this node's own setting.
    pub(super) fn next_answers(
        &self,
        machine: Name32,
        services: &[LocalService],
        is_strict: bool,
    ) -> NextAnswers {
        let peer = self.peers.get(&machine);
        let Some(address) = peer.and_then(|peer| peer.address) else { return BTreeMap::new() };
        let answer = |service: &LocalService| {
            // Every grant covers credentials, and a node with the master key signs its own grant.
            let kind = KeysKind::Credentials;
            let applicant = Applicant { machine, address, onion: &service.onion, kind };
            (service.onion.clone(), self.check_applicant(applicant, service, is_strict))
        };
        services.iter().map(answer).collect()
    }

    /// Checks that the applicant may get the keys of `service` without the operator's approval.
    pub(super) fn check_applicant(
        &self,
        applicant: Applicant<'_>,
        service: &LocalService,
        is_strict: bool,
    ) -> Result<(), KeysRefusal> {
        match self.record.check_request(applicant, is_strict) {
            // This is the last check of `check_request`, so all others have passed.
            Err(KeysRefusal::Uninformed) if self.vouched.covers(service) => Ok(()),
            checked => checked,
        }
    }
}

impl ClusterVault {
    /// Asks the `machines` for their reports now, and returns those that have answered. A stored
    /// report can be seconds old, and another node may have been restarted in that time.
    pub async fn refresh_reports(
        self: &Arc<Self>,
        machines: &BTreeSet<Name32>,
    ) -> BTreeSet<Name32> {
        let calls = machines.iter().copied().map(|machine| async move {
            self.call(machine, &mut None).await.is_ok().then_some(machine)
        });
        futures::future::join_all(calls).await.into_iter().flatten().collect()
    }

    /// Returns why none of the `senders` would give this node the sealed keys of `service` back
    /// after a restart; `None` if one of them would.
    pub fn restart_risk(
        &self,
        service: &LocalService,
        senders: &BTreeSet<Name32>,
    ) -> Option<KeysRisk> {
        let state = self.state();
        let needed = match state.held_keys(service) {
            HeldKeys::Nothing => return Some(KeysRisk::Locked),
            // Credentials are renewed at different times, so any valid ones will do.
            HeldKeys::Credentials(_) => HeldKeys::Credentials(0),
            HeldKeys::Master => HeldKeys::Master,
        };
        let mut risk = KeysRisk::LastOpen;
        let peers = senders.iter().filter_map(|machine| state.peers.get(machine));
        for peer in peers.filter(|peer| !peer.is_unreachable) {
            let report = peer.report.as_ref();
            let report = report.filter(|report| report.held_keys(&service.onion) >= needed);
            let Some(report) = report else { continue };
            risk = match report.next_answers.get(&service.onion) {
                Some(Ok(())) => return None,
                Some(Err(KeysRefusal::Strict)) => KeysRisk::Strict,
                Some(Err(KeysRefusal::Uninformed)) => KeysRisk::Uninformed(peer.name.clone()),
                Some(Err(KeysRefusal::Other)) | None => KeysRisk::Unknown(peer.name.clone()),
                Some(Err(_)) => KeysRisk::NoGrant(peer.name.clone()),
            };
        }
        Some(risk)
    }
}
