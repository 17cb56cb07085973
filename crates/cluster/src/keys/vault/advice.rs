//! Reports whether keys are about to arrive from the other nodes' vaults, and otherwise what the
//! operator has to do. The status and the readiness notification for systemd call these functions,
//! which change no state. The [parent module](super) defines *sealed*, *open*, *report* and
//! *grant*.

use std::time::{Duration, SystemTime};

use rustbalance_types::clock::rfc3339;
use rustbalance_vault::KeysKind;

use super::{ClusterVault, LocalService, VaultPeer, VaultState};
use crate::command::Name32;
use crate::limits::{VAULT_START_KEYS_SECONDS_MAX, VAULT_START_REPORTS_SECONDS_MAX};
use crate::protocol::vault::HeldKeys;

const UNLOCK: &str = "run `rustbalance vault unlock` on a node that has the sealed key";
const PROVIDE: &str = "the program that keeps the key has to provide it";

impl ClusterVault {
    /// Whether a machine has a valid grant for the keys of some service.
    pub fn holds_any_grant(&self, machine: Name32) -> bool {
        let record = &self.state().record;
        let mut grants = record.grants.iter().map(|grant| &grant.statement);
        grants.any(|grant| grant.machine == machine.0 && !record.is_void(grant))
    }

    /// Whether this process has just started, and another node may be about to send it keys for a
    /// locked service. That node should not be restarted meanwhile, because it may have the only
    /// decrypted copy of the keys. `now` is the time of [`rustbalance_types::clock::boot_time`].
    pub fn expects_keys(&self, now: Duration) -> bool {
        let services = self.keys.local_services();
        let me = self.me();
        let state = self.state();
        let waited_seconds = now.saturating_sub(state.started_at).as_secs();
        let may_send = |machine: &Name32, service: &LocalService| {
            let report = state.peers.get(machine).and_then(|peer| peer.report.as_ref());
            let Some(report) = report else {
                return waited_seconds < VAULT_START_REPORTS_SECONDS_MAX;
            };
            let their_keys = report.held_keys(&service.onion);
            let is_wanted = their_keys == HeldKeys::Master
                || service.takes_credentials && their_keys > state.held_keys(service);
            is_wanted && report.refusal.is_none()
        };
        let expects = |service: &LocalService| {
            service.is_locked()
                && service.needs_keys
                && !state.record.is_locked_by_command(&service.onion)
                && state.record.known.iter().any(|other| *other != me && may_send(other, service))
        };
        waited_seconds < VAULT_START_KEYS_SECONDS_MAX && services.iter().any(expects)
    }

    /// Returns when this node's credentials for an onion address expire, if renewing them needs the
    /// operator's `vault unlock`. That is the case if the cluster has a sealed master key, but no
    /// reachable node has unlocked that key.
    pub fn unlock_deadline(&self, onion: &str) -> Option<SystemTime> {
        let services = self.keys.local_services();
        let service =
            services.iter().find(|service| service.onion == onion && service.is_sealed)?;
        let until = service.keys.until()?;
        let state = self.state();
        let has_master_grant = |machine: &Name32| {
            state.record.grant(*machine, onion).is_some_and(|grant| grant.kind == KeysKind::Master)
        };
        let may_have_open_key = |peer: &VaultPeer| {
            let report = peer.report.as_ref();
            !peer.is_unreachable
                && report.is_none_or(|report| report.held_keys(onion) == HeldKeys::Master)
        };
        let needs_unlock = state.record.known.iter().any(has_master_grant)
            && !state.peers.values().any(may_have_open_key);
        needs_unlock.then_some(until)
    }

    /// Returns why this node lacks the keys of an onion address, and what the operator can do.
    pub fn advice(&self, onion: &str) -> Option<String> {
        let services = self.keys.local_services();
        let service = services.iter().find(|service| service.onion == onion)?;
        let remedy = if service.is_memory_only { PROVIDE } else { UNLOCK };
        let unlock = self.unlock_deadline(onion).map(|until| {
            let until = rfc3339(until);
            format!("no node has the master key open, and the credentials end at {until}; {remedy}")
        });
        let state = self.state();
        if service.is_locked() && state.record.is_locked_by_command(onion) {
            return Some(format!("a command has locked the keys; {remedy}"));
        }
        let is_requested =
            state.request.as_ref().is_some_and(|(request, _)| request.wanted.contains_key(onion));
        if !is_requested {
            return unlock;
        }
        match (self.refusal_advice(&state), unlock) {
            (Some(advice), None) => Some(format!("this node gets no keys: {advice}")),
            (Some(advice), Some(unlock)) => {
                Some(format!("this node gets no keys: {advice}; {unlock}"))
            }
            (None, Some(unlock)) => Some(unlock),
            (None, None) => Some(format!("this node waits for keys from an open node; {remedy}")),
        }
    }

    /// Returns advice for the operator, if an open node refuses this node's request for keys.
    pub(super) fn refusal_advice(&self, state: &VaultState) -> Option<String> {
        let (request, _) = state.request.as_ref()?;
        let reachable = state.peers.values().filter(|peer| !peer.is_unreachable);
        let refusals = reachable.filter_map(|peer| peer.report.as_ref()?.refusal);
        let refusal = refusals.max_by_key(|refusal| refusal.is_lifted_by_approval())?;
        Some(if refusal.is_lifted_by_approval() {
            let code = request.code(self.me(), self.host.address);
            format!("{refusal}; run `rustbalance cluster approve {code}` on an open node")
        } else {
            format!("{refusal}; join with a ticket of `cluster ticket --grant`")
        })
    }
}
