//! The calls between the vaults of two nodes. A vault holds a node's service keys.
//!
//! In a *call*, the two vaults exchange *reports* of their state. If the called node's report
//! requests keys, the caller then sends them. A vault calls a machine at its *stored address*, the
//! address under which the cluster has admitted the machine. A report is trusted only if it answers
//! such a call, because an incoming call may come from a copy of the machine's disk.
//!
//! A node with the master key sends a new grant with every hand-over of keys.
//!
//! A *strict* node has `[vault] rejoin = "approve"`. An *informed* node knows of all evictions of
//! machines from the cluster. If any node is strict, or if the sender of keys is not informed, the
//! operator has to approve the hand-over.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::repeats::Repeats;
use rustbalance_vault::KeysKind;
use rustbalance_vault::grant::{MasterSigned, NodeGrant};
use rustbalance_vault::transfer::seal;

use super::record::Applicant;
use super::{ClusterVault, LocalService, VaultState};
use crate::command::Name32;
use crate::keys::{Handed, NotGiven};
use crate::limits::{
    CLUSTER_TEXT_BYTES_MAX, VAULT_CALL_SECONDS_MAX, VAULT_CLOCK_AHEAD_MS_MAX, VAULT_EVICTIONS_MAX,
    VAULT_HAND_OVERS_MAX, VAULT_PAUSE_SECONDS_MAX, VAULT_POLL_MS, VAULT_REPORT_SECONDS,
};
use crate::link::LinkError;
use crate::protocol::vault::{
    DiskReport, GrantTerms, HandOver, SealedKeys, StoredKeys, VaultCall, VaultKeyRequest,
    VaultReport, WriteState,
};
use crate::protocol::{OLD_RELEASE, Request};
use crate::raft::Peer;
use crate::raft::network::{Asker, MemberClient};
use crate::ticket::Grant;

const CALL_TIMEOUT: Duration = Duration::from_secs(VAULT_CALL_SECONDS_MAX);
/// The pause between calls after a failed call, or while this node waits for keys.
const SHORT_PAUSE: Duration = Duration::from_millis(VAULT_POLL_MS);
/// The pause between calls to a node that keeps closing the connection, as it does for a stranger.
/// This node also waits that long before it sends keys again for the same request.
const LONG_PAUSE: Duration = Duration::from_secs(VAULT_PAUSE_SECONDS_MAX);

/// Whether a timestamp from another node is plausible: not too far ahead of our clock.
pub(super) fn is_plausible(at_ms: u64) -> bool {
    at_ms <= clock::unix_ms().saturating_add(VAULT_CLOCK_AHEAD_MS_MAX)
}

impl ClusterVault {
    /// Builds the report that this node sends to `machine`.
    pub(super) fn report(&self, machine: Name32) -> VaultReport {
        let services = self.keys.local_services();
        let is_strict = self.keys.is_strict();
        let me = self.me();
        let membership = self.membership.get().ok().flatten();
        let state = self.state();
        let write = state.write_state().and(self.membership.write_state());
        let record = &state.record;
        let now = clock::wall();
        let own_grants = record.grants.iter().filter(|grant| grant.statement.machine == me.0);
        let held = |service: &LocalService| (service.onion.clone(), state.held_keys(service));
        let mut report = VaultReport {
            name: self.host.name.clone(),
            address: self.host.address,
            is_strict,
            is_locked: services
                .iter()
                .any(|service| service.is_locked() && !service.keys.has_borrowed_credentials(now)),
            has_plain_keys: services.iter().any(|service| !service.is_sealed)
                || self.keys.has_unused_plain_keys(),
            has_files_left: false,
            latest_ms: record.latest_ms(),
            grants: own_grants.cloned().collect(),
            evicted: record.evicted.clone(),
            commands: record.commands.clone(),
            locked_ms: record.locked_ms,
            hand_overs: state.hand_overs.iter().cloned().collect(),
            clients: services
                .iter()
                .filter_map(|service| Some((service.onion.clone(), service.clients.clone()?)))
                .collect(),
            request: state.request.as_ref().map(|(request, _)| request.clone()),
            refusal: state.peers.get(&machine).and_then(|peer| peer.refusal),
            next_answers: state.next_answers(machine, &services, is_strict),
            held: services.iter().map(held).collect(),
            known: record.known.clone(),
            disk: DiskReport { keys: StoredKeys::None, write },
            membership,
            lifted: Some(record.lifted.clone()),
        };
        drop(state);
        // Ask last, so that the answer covers every command that the report shows.
        let disk = self.keys.disk();
        report.disk = DiskReport { write: write.and(disk.write), ..disk };
        report.has_files_left = report.disk.write == WriteState::Failed;
        report
    }

    /// Whether `machine` is one of the cluster's other machines.
    pub(crate) fn is_peer(&self, machine: Name32) -> bool {
        self.state().peers.contains_key(&machine)
    }

    /// Answers an incoming call, or installs the keys that it carries. The caller may be a copy of
    /// `machine`, so its report only makes this node call `machine` back.
    ///
    /// # Errors
    /// If the machine does not belong to the cluster, or this node has not learned of its join yet.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        machine: Name32,
        call: VaultCall,
    ) -> Result<Option<VaultReport>, LinkError> {
        if !self.reload_membership().contains(&machine) {
            return Err(LinkError::not_connected());
        }
        match call {
            VaultCall::Report(report) => {
                let services = self.keys.local_services();
                self.state().call_back_if_useful(machine, &report, &services);
                Ok(Some(self.report(machine)))
            }
            VaultCall::Keys(keys) => {
                let vault = Arc::clone(self);
                let install = move || vault.install_keys(machine, &keys);
                let _ = crate::blocking::run(install).await;
                Ok(None)
            }
        }
    }

    /// Calls a machine periodically and on demand, until the task is aborted.
    pub(super) async fn keep_calling(self: Arc<Self>, machine: Name32) {
        let mut client = None;
        // The number of calls in a row in which the peer has closed the connection.
        let mut hang_ups = 0;
        let unreadable = Repeats::new();
        loop {
            let call_now = self.state().peers.get(&machine).map(|peer| Arc::clone(&peer.call_now));
            let call_now = call_now.unwrap_or_default();
            let result = self.call(machine, &mut client).await;
            let is_eof = |error: &io::Error| error.kind() == io::ErrorKind::UnexpectedEof;
            let has_hung_up = matches!(&result, Err(LinkError::Io(error)) if is_eof(error));
            hang_ups = if has_hung_up { hang_ups + 1_u64 } else { 0 };
            let pause = {
                let mut state = self.state();
                if let Err(error @ LinkError::Text(_)) = &result
                    && let Some(peer) = state.peers.get(&machine)
                    && let Some(more) = unreadable.allow()
                {
                    let name = &peer.name;
                    tracing::warn!(
                        "node {name:?} gets no keys, because it sends {error}; probably \
                         {OLD_RELEASE}{more}"
                    );
                }
                state.peers.entry(machine).and_modify(|peer| peer.is_unreachable = result.is_err());
                match hang_ups {
                    // Reconnect at once: the peer may have restarted, or rejoined the cluster.
                    1 => Duration::ZERO,
                    4.. => LONG_PAUSE,
                    _ if result.is_err() || state.request.is_some() => SHORT_PAUSE,
                    _ => crate::ticks::until_next(Duration::from_secs(VAULT_REPORT_SECONDS)),
                }
            };
            let _ = tokio::time::timeout(pause, call_now.notified()).await;
            // A minimum pause, so that another node cannot trigger calls in a tight loop.
            tokio::time::sleep(SHORT_PAUSE / 20).await;
        }
    }

    /// Exchanges reports with a machine at its stored address, and answers its request for keys.
    pub(super) async fn call(
        self: &Arc<Self>,
        machine: Name32,
        client: &mut Option<(SocketAddr, MemberClient)>,
    ) -> Result<(), LinkError> {
        let address = self.address_of(machine).ok_or(LinkError::Silent)?;
        client.take_if(|(to, _)| *to != address);
        let (_, client) = client.get_or_insert_with(|| {
            // A call is addressed to a machine, so the cluster ID and the member IDs are zero.
            let asker = Asker { identity: self.host.identity.clone(), cluster: [0; 16], id: 0 };
            let peer = Peer { machine, addresses: vec![address.to_string()] };
            (address, MemberClient::new(Arc::new(asker), 0, peer))
        });
        let ours = Request::Vault(VaultCall::Report(Box::new(self.report(machine))));
        let theirs: Option<VaultReport> = client.ask(&ours, CALL_TIMEOUT).await?;
        let theirs = theirs.ok_or(LinkError::Astray)?;
        // The machine may have been evicted or replaced during the call.
        self.reload_membership();
        if self.address_of(machine) != Some(address) {
            return Err(LinkError::Silent);
        }
        self.process_report(machine, &theirs, address).await;
        // The checks of the grant and of the operator's approval use the address in the report. So
        // send keys only if the machine has really answered at that address.
        if theirs.request.is_none() || theirs.address != address {
            return Ok(());
        }
        let vault = Arc::clone(self);
        let build = move || vault.build_hand_over(machine, &theirs);
        let keys = crate::blocking::run(build).await;
        if let Ok(Some(keys)) = keys {
            let keys = Request::Vault(VaultCall::Keys(keys));
            client.ask::<Option<VaultReport>>(&keys, CALL_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Returns the address under which the cluster has admitted a machine, even if it is down.
    pub(crate) fn address_of(&self, machine: Name32) -> Option<SocketAddr> {
        self.state().peers.get(&machine)?.address
    }

    /// Processes the report with which a machine has answered our call to `answered_at`. Ignores
    /// the report's commands and authorized clients if the machine's grant names another address.
    pub(super) async fn process_report(
        self: &Arc<Self>,
        machine: Name32,
        report: &VaultReport,
        answered_at: SocketAddr,
    ) {
        let services = self.keys.local_services();
        if let Some(theirs) = &report.membership {
            self.membership.update(|stored| stored.merge(theirs));
        }
        let is_new = self.state().note_report(machine, report, &services);
        // Only now is it known whether this node has heard all machines.
        if !self.reload_membership().contains(&machine) {
            tracing::debug!("ignoring the clients and locks of an evicted node");
        } else if !self.state().has_moved(machine, answered_at, &services) {
            self.apply_changes(machine, report, answered_at, services).await;
        } else if is_new {
            tracing::warn!(
                "a node has a new address and no grant for it: its clients and locks count only \
                 after `rustbalance cluster approve`"
            );
        }
        if is_new {
            self.poll_again.notify_one();
        }
        self.report_arrived.send_replace(());
    }

    /// Carries out the commands in a machine's report, and merges its authorized clients.
    async fn apply_changes(
        self: &Arc<Self>,
        machine: Name32,
        report: &VaultReport,
        answered_at: SocketAddr,
        services: Vec<LocalService>,
    ) {
        self.obey_commands(machine, &report.commands, answered_at).await;
        for service in services {
            let theirs = report.clients.get(&service.onion);
            if let Some(theirs) = theirs.filter(|theirs| service.clients.as_ref() != Some(theirs)) {
                let keys = Arc::clone(&self.keys);
                let theirs = theirs.clone();
                let merge = move || keys.merge_clients(&service.onion, &theirs);
                let _ = crate::blocking::run(merge).await;
            }
        }
    }

    /// Builds the message with the keys that `machine` requests in its report `theirs`. Returns
    /// `None` if it gets no keys. The report must come from the machine's stored address. Blocks.
    pub(super) fn build_hand_over(
        &self,
        machine: Name32,
        theirs: &VaultReport,
    ) -> Option<HandOver> {
        let request = theirs.request.as_ref()?;
        self.reload_membership();
        let mut services = self.keys.local_services();
        services.retain(|service| self.state().can_send(service, theirs));
        let is_strict = self.keys.is_strict();
        if !self.state().retain_allowed(machine, theirs, &mut services, is_strict) {
            return None;
        }
        let mut keys = Vec::new();
        let mut credentials = Vec::new();
        for service in &services {
            let result = if service.master().is_some() {
                self.seal_keys(machine, theirs, request, service).map(|sealed| keys.push(sealed))
            } else {
                let sealed = self.seal_credentials(machine, theirs, request, service);
                sealed.map(|sealed| credentials.push(sealed))
            };
            if let Err(why) = result {
                tracing::warn!("another node gets no keys: {why}");
            }
        }
        if keys.is_empty() && credentials.is_empty() {
            return None;
        }
        let mut state = self.state();
        let has_master = keys.iter().any(|sealed| sealed.grant.statement.kind == KeysKind::Master);
        let kind = if has_master { KeysKind::Master } else { KeysKind::Credentials };
        state.note_hand_over(machine, kind);
        let record = &state.record;
        let grants = record.grants.clone();
        let strict = record.strict.clone();
        Some(HandOver { keys, credentials, is_informed: record.is_informed, grants, strict })
    }

    /// Encrypts one service's keys to the request's public key, and signs a new grant. Blocks.
    fn seal_keys(
        &self,
        machine: Name32,
        theirs: &VaultReport,
        request: &VaultKeyRequest,
        service: &LocalService,
    ) -> Result<SealedKeys, NotGiven> {
        let locked = || NotGiven(format!("service {:?} is locked", service.name));
        let master = service.master().ok_or_else(locked)?;
        let onion = &service.onion;
        let kind = *request.wanted.get(onion).ok_or_else(locked)?;
        let sealed = self.encrypt_keys(machine, request, service, kind)?;
        let mut state = self.state();
        // A new grant would override an eviction, so check the old grant under the same lock.
        let address = theirs.address;
        state.recheck_grant(Applicant { machine, address, onion, kind })?;
        let at_ms = state.timestamp();
        let grant =
            NodeGrant { machine: machine.0, kind, address, is_strict: theirs.is_strict, at_ms };
        let grant = MasterSigned::new(master, grant);
        state.record.note_grant(&grant);
        Ok(SealedKeys {
            grant,
            is_from_sealed: service.is_sealed,
            is_memory_only: service.is_memory_only,
            sealed,
        })
    }

    /// Returns a service's keys of this `kind`, encrypted for the request of `machine`, in Base64.
    /// Blocks.
    pub(super) fn encrypt_keys(
        &self,
        machine: Name32,
        request: &VaultKeyRequest,
        service: &LocalService,
        kind: KeysKind,
    ) -> Result<String, NotGiven> {
        let grant = if kind == KeysKind::Master { Grant::Master } else { Grant::Credentials };
        let handed = self.keys.keys_for(&service.name, grant)?;
        let me = self.me();
        let purpose = request.purpose(&me, &machine, &service.onion);
        let sealed = seal(&request.to.0, &purpose, &handed.contents);
        Ok(STANDARD.encode(sealed.map_err(|error| NotGiven(error.to_string()))?))
    }

    /// Installs the keys that a machine has sent for this node's request. Blocks.
    pub(super) fn install_keys(&self, machine: Name32, sent: &HandOver) {
        let Some((request, key)) = self.state().request.clone() else { return };
        let me = self.me();
        let services = self.keys.local_services();
        for SealedKeys { grant, is_from_sealed, is_memory_only, sealed } in &sent.keys {
            let onion = &grant.onion;
            let kind = grant.statement.kind;
            let previous_ms = self.state().record.grant(me, onion).map(|previous| previous.at_ms);
            // An old grant could be a replay. Only a newer one shows that the sender has the master
            // key.
            let is_new =
                previous_ms < Some(grant.statement.at_ms) && grant.statement.machine == me.0;
            let is_requested = request.wanted.get(onion) == Some(&kind);
            let decrypt = || {
                let service = services.iter().find(|service| service.onion == *onion)?.name.clone();
                let purpose = request.purpose(&machine, &me, onion);
                let contents = key.open(&purpose, &STANDARD.decode(sealed).ok()?).ok()?;
                Some(Handed { service, kind, contents })
            };
            let is_valid = is_new && is_requested && grant.is_authentic();
            let Some(handed) = is_valid.then(decrypt).flatten() else { continue };
            let terms = GrantTerms {
                is_from_sealed: *is_from_sealed,
                is_memory_only: *is_memory_only,
                ..GrantTerms::default()
            };
            let is_wanted = || !self.state().record.is_locked_by_command(onion);
            if let Err(why) = self.keys.accept(&handed, &terms, &is_wanted) {
                tracing::warn!(service = handed.service, "keys from another node: {why}");
                continue;
            }
            let mut state = self.state();
            state.note_received(sent, &services);
            state.note_grants([grant].into_iter(), &services);
            state.record.is_informed |= sent.is_informed;
        }
        for service in &services {
            let found = sent.credentials.iter().find(|sealed| sealed.onion == service.onion);
            if let Some(sealed) = found
                && self.install_credentials(machine, sealed, &request, &key, service)
            {
                self.state().note_received(sent, &services);
            }
        }
        self.poll_again.notify_one();
    }
}

impl VaultState {
    /// Checks the applicant's grant again before its keys are sent. Preparing the keys is slow, and
    /// the machine may have been evicted in the meantime.
    pub(super) fn recheck_grant(&self, applicant: Applicant<'_>) -> Result<(), NotGiven> {
        match self.record.check_grant(applicant) {
            Err(refusal) if !refusal.is_lifted_by_approval() => Err(NotGiven(refusal.to_string())),
            _ => Ok(()),
        }
    }

    /// Ends this node's request, and records the grants and strict nodes that came with the keys.
    fn note_received(&mut self, sent: &HandOver, services: &[LocalService]) {
        self.request = None;
        self.note_grants(sent.grants.iter(), services);
        let strict = sent.strict.iter().filter(|node| self.peers.contains_key(node));
        let strict: Vec<Name32> = strict.copied().collect();
        self.record.strict.extend(strict);
    }

    /// Records `grants`. Skips a grant whose machine is not in the cluster, or whose onion address
    /// is not among `services`.
    fn note_grants<'a>(
        &mut self,
        grants: impl Iterator<Item = &'a MasterSigned<NodeGrant>>,
        services: &[LocalService],
    ) {
        let is_served = |onion: &str| services.iter().any(|service| service.onion == onion);
        for grant in grants.filter(|grant| is_served(&grant.onion)) {
            let NodeGrant { machine, at_ms, .. } = grant.statement;
            if self.record.known.contains(&Name32(machine)) && is_plausible(at_ms) {
                self.record.note_grant(grant);
            }
        }
    }

    /// Whether `report` differs from the machine's last report.
    fn is_new_report(&self, machine: Name32, report: &VaultReport) -> bool {
        self.peers.get(&machine).is_some_and(|peer| peer.report.as_ref() != Some(report))
    }

    /// Whether `address` differs from the address in the machine's newest grant. Only services with
    /// encrypted key files count. This detects a copy of a node that has joined the cluster while
    /// the original node was off.
    fn has_moved(&self, machine: Name32, address: SocketAddr, services: &[LocalService]) -> bool {
        let sealed = services.iter().filter(|service| service.is_sealed);
        let grants = sealed.filter_map(|service| self.record.grant(machine, &service.onion));
        grants.max_by_key(|grant| grant.at_ms).is_some_and(|grant| grant.address != address)
    }

    /// Handles the unverified report of an incoming call. Calls the machine back if it was
    /// unreachable, if the report is new, or if this node has keys that the report requests.
    fn call_back_if_useful(
        &self,
        machine: Name32,
        report: &VaultReport,
        services: &[LocalService],
    ) {
        let Some(peer) = self.peers.get(&machine) else { return };
        if peer.is_unreachable
            || self.is_new_report(machine, report)
            || services.iter().any(|service| self.can_send(service, report))
        {
            peer.call_now.notify_one();
        }
    }

    /// Stores a machine's report, and records the grants, evictions and unlocks in it. Returns
    /// whether it differs from the machine's last report. `apply_changes` handles the report's
    /// locks, wipes and authorized clients.
    pub(super) fn note_report(
        &mut self,
        machine: Name32,
        report: &VaultReport,
        services: &[LocalService],
    ) -> bool {
        let can_send = services.iter().any(|service| self.can_send(service, report));
        let Some(peer) = self.peers.get_mut(&machine) else { return false };
        if !can_send {
            peer.refusal = None;
        }
        if peer.report.as_ref() == Some(report) {
            return false;
        }
        let name: String = report.name.chars().take(CLUSTER_TEXT_BYTES_MAX).collect();
        peer.name.clone_from(&name);
        peer.report = Some(report.clone());
        if is_plausible(report.latest_ms) {
            self.latest_ms = self.latest_ms.max(report.latest_ms);
        }
        self.note_grants(report.grants.iter().take(services.len() * 2), services);
        let record = &mut self.record;
        for (evicted, at_ms) in report.evicted.iter().take(VAULT_EVICTIONS_MAX) {
            if is_plausible(*at_ms) {
                record.evict(*evicted, *at_ms);
            }
        }
        let unlocked_ms = record.commands.last_unlock_ms();
        for service in services {
            let unlocks = report.commands.unlocks.iter();
            let mut unlocks = unlocks.filter(|unlock| is_plausible(unlock.statement.at_ms));
            if let Some(unlock) = unlocks.find(|unlock| unlock.onion == service.onion) {
                record.note_unlock(unlock);
            }
        }
        record.keep_unlifted_locks(unlocked_ms, report.lifted.iter().flatten().copied());
        record.note_strict(machine, report.is_strict);
        // `logged` is the time of the machine's last hand-over that this node has logged.
        let logged = record.logged.entry(machine).or_default();
        for (at_ms, to) in report.hand_overs.iter().take(VAULT_HAND_OVERS_MAX) {
            if *at_ms > *logged && is_plausible(*at_ms) {
                *logged = *at_ms;
                let since_epoch = Duration::from_millis(clock::unix_ms().min(*at_ms));
                let at = rfc3339(SystemTime::UNIX_EPOCH + since_epoch);
                let to: String = to.chars().take(CLUSTER_TEXT_BYTES_MAX).collect();
                tracing::info!("node {name:?} has handed keys over to node {to:?} at {at}");
            }
        }
        true
    }

    /// Removes from `services` each service whose keys the machine may not have. Returns `false` if
    /// no service remains, or if keys were sent to the machine too recently. `theirs` is the
    /// machine's report. `is_strict` is whether this node has `[vault] rejoin = "approve"`.
    fn retain_allowed(
        &mut self,
        machine: Name32,
        theirs: &VaultReport,
        services: &mut Vec<LocalService>,
        is_strict: bool,
    ) -> bool {
        let Some(request) = &theirs.request else { return false };
        let address = theirs.address;
        let Some(peer) = self.peers.get(&machine) else { return false };
        let now = clock::boot_time();
        // The code identifies the request. The operator enters it to approve the request.
        let code = request.code(machine, address);
        let pause = |sent_code: &String| if *sent_code == code { LONG_PAUSE } else { SHORT_PAUSE };
        if peer.last_sent.as_ref().is_some_and(|(sent_code, at)| now < *at + pause(sent_code)) {
            return false;
        }
        let is_approved = peer.approved_code.as_ref() == Some(&code);
        let mut refused = None;
        services.retain(|service| {
            let onion = &service.onion;
            let has_master = service.master().is_some();
            let kind = if has_master { request.wanted[onion] } else { KeysKind::Credentials };
            let applicant = Applicant { machine, address, onion, kind };
            match self.check_applicant(applicant, service, is_strict) {
                Err(refusal) if !(is_approved && refusal.is_lifted_by_approval()) => {
                    refused = Some(refusal);
                    false
                }
                _ => true,
            }
        });
        let Some(peer) = self.peers.get_mut(&machine) else { return false };
        if refused != peer.refusal
            && let Some(refusal) = refused
        {
            let node = &peer.name;
            tracing::warn!("node {node:?} asks for keys, and gets none: {refusal}");
        }
        peer.refusal = refused;
        if is_approved {
            peer.approved_code = None;
        }
        if !services.is_empty() {
            peer.last_sent = Some((code, now));
        }
        !services.is_empty()
    }
}
