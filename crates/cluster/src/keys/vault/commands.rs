//! The operator's commands for the service keys of all nodes of a cluster: lock, wipe, unlock, and
//! the approval of a node's request for keys.
//!
//! A command spreads through the status *reports* that the nodes' vaults exchange. Whether a node
//! obeys depends on the sender's *grants*.
//!
//! * A node obeys a lock only if the sender answers at the address under which the cluster has
//!   admitted the sender. If the sender has a grant, that grant must name the same address.
//! * A wipe cannot be undone, so its sender must also have a grant for every service's master key.
//! * An unlock must be signed by the master key, and lifts only the locks that it has heard of.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_vault::KeysKind;
use rustbalance_vault::grant::{MasterSigned, Unlocked};

use super::exchange::is_plausible;
use super::record::Applicant;
use super::{ClusterVault, LocalService, VaultPeer, VaultState};
use crate::command::Name32;
use crate::keys::NotGiven;
use crate::limits::VAULT_CALL_SECONDS_MAX;
use crate::protocol::vault::{Commands, VaultReport, WriteState};

/// A command that makes keys unavailable: a lock or a wipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockOrWipe {
    /// `vault lock`. The flag is `--all`: also erase the keys of the current time periods, which
    /// stops publishing.
    Lock(bool),
    /// `vault wipe`.
    Wipe,
}

/// The names of the nodes, grouped by the result of a command.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CommandResults {
    /// Nodes that have carried out the command.
    pub obeyed: Vec<String>,
    /// Nodes that have not carried out the command yet, and will when they receive it.
    pub unreached: Vec<String>,
    /// Nodes with keys that are not encrypted on disk. The command does not affect such keys.
    pub unsealed: Vec<String>,
    /// Nodes that have locked their keys, but could not store that, or could not remove a file.
    pub files_left: Vec<String>,
}

/// Why an approval has failed.
#[derive(Debug, thiserror::Error)]
pub enum ApprovalError {
    /// No node's request for keys has the given approval code.
    #[error(
        "no node asks with this code; `rustbalance status` on that node prints its current one"
    )]
    Unknown,
    /// This node has no keys that the requesting node can use.
    #[error("this node has no open master key and no later credentials; approve on another node")]
    Closed,
    /// The request is refused for a reason that an approval cannot override.
    #[error("{0}; give the node a ticket of `cluster ticket --grant`")]
    Refused(String),
    /// The requesting node has not taken the keys in time.
    #[error("the node has not taken the keys; check that this node reaches its address")]
    Silent,
}

impl Commands {
    /// Returns the time of the last command of this kind.
    fn last_ms(&self, command: LockOrWipe) -> Option<u64> {
        match command {
            LockOrWipe::Lock(false) => self.lock,
            LockOrWipe::Lock(true) => self.lock_all,
            LockOrWipe::Wipe => self.wipe,
        }
    }
}

impl VaultState {
    /// Whether `machine` may order a wipe: it needs a grant for each service's master key, and the
    /// grants must name `address`.
    fn may_wipe(&self, machine: Name32, address: SocketAddr, services: &[LocalService]) -> bool {
        let has_grant = |LocalService { onion, .. }: &LocalService| {
            let applicant = Applicant { machine, address, onion, kind: KeysKind::Master };
            self.record.check_grant(applicant).is_ok()
        };
        !services.is_empty() && services.iter().all(has_grant)
    }

    /// Records a lock: this node requests no keys until an unlock that is later than `at_ms`.
    fn note_locked(&mut self, at_ms: u64) {
        self.record.locked_ms = self.record.locked_ms.max(Some(at_ms));
        self.request = None;
    }
}

impl ClusterVault {
    /// Records that the operator has locked or wiped the keys of this node alone. A wipe also voids
    /// this node's grants, because otherwise the other nodes would send it the keys again.
    pub fn note_lock(&self, is_wipe: bool) {
        let mut state = self.state();
        let at_ms = state.lock_timestamp();
        if is_wipe {
            // Recording an eviction voids the grants. The node stays in the cluster.
            state.record.evict(self.me(), at_ms);
        }
        state.note_locked(at_ms);
        self.poll_again.notify_one();
    }

    /// Whether this node is in a cluster, and has a valid grant for the keys of `onion`.
    pub fn has_own_grant(&self, onion: &str) -> bool {
        let kind = KeysKind::Credentials;
        let applicant = Applicant { machine: self.me(), address: self.host.address, onion, kind };
        self.state().record.check_grant(applicant).is_ok()
    }

    /// Returns the names of the other nodes that have reported plain keys, or nothing.
    pub fn nodes_with_plain_keys(&self) -> Vec<String> {
        let may_have =
            |peer: &&VaultPeer| peer.report.as_ref().is_none_or(|report| report.has_plain_keys);
        self.state().peers.values().filter(may_have).map(|peer| peer.name.clone()).collect()
    }

    /// Returns the timestamp up to which commands do not apply to a machine that joins now.
    pub(crate) fn commands_ms(&self) -> u64 {
        let record = &self.state().record;
        let others = record.commands.last_unlock_ms().into_iter().chain(record.joined_ms);
        record.commands.locks_ms().chain(others).max().unwrap_or(0)
    }

    /// Records that this node has joined with a ticket that states [`Self::commands_ms`].
    pub(crate) fn note_joined(&self, commands_ms: u64) {
        self.state().record.joined_ms = Some(commands_ms);
        self.poll_again.notify_one();
    }

    /// Returns when a command last locked this node, or `None` if it was unlocked since.
    pub fn locked_ms(&self) -> Option<u64> {
        self.state().record.locked_ms
    }

    /// Records that the operator has unlocked this node, which lifts the locks that it has heard
    /// of, on all nodes. Returns whether that opens another node, which takes the master key.
    pub fn note_unlock(&self) -> bool {
        let services = self.keys.local_services();
        let mut state = self.state();
        state.lift_known_locks();
        state.record.locked_ms = None;
        let at_ms = state.timestamp();
        for master in services.iter().filter_map(LocalService::master) {
            state.record.note_unlock(&MasterSigned::new(master, Unlocked { at_ms }));
        }
        self.poll_again.notify_one();
        let mut reports = state.peers.values().filter_map(|peer| peer.report.as_ref());
        services.iter().any(|service| service.master().is_some())
            && reports.any(|report| report.is_locked)
    }

    /// Carries out the locks and wipes in a machine's report that are new to this node. A command
    /// that a later unlock has overridden is only recorded.
    pub(super) async fn obey_commands(
        self: &Arc<Self>,
        machine: Name32,
        their_commands: &Commands,
        sender_address: SocketAddr,
    ) {
        let services = self.keys.local_services();
        let may_wipe = self.state().may_wipe(machine, sender_address, &services);
        let locks = [LockOrWipe::Lock(true), LockOrWipe::Lock(false)];
        for command in may_wipe.then_some(LockOrWipe::Wipe).into_iter().chain(locks) {
            let Some(at_ms) = their_commands.last_ms(command) else { continue };
            let is_outdated = {
                let record = &self.state().record;
                // Skip a command that is already recorded, or that is older than this node's join.
                let is_new = Some(at_ms) > record.commands.last_ms(command).max(record.joined_ms);
                if !is_new || !is_plausible(at_ms) {
                    continue;
                }
                let is_unlocked =
                    |service: &LocalService| record.unlocked_ms(&service.onion) > Some(at_ms);
                !services.is_empty() && services.iter().all(is_unlocked)
            };
            if is_outdated {
                self.state().record.note_command(command, at_ms);
            } else if let Err(why) = self.obey(command, at_ms).await {
                tracing::warn!("cannot obey a lock or wipe of the cluster yet: {why}");
            }
        }
    }

    /// Locks or wipes this node's keys. Records the command only if that succeeds, so this node's
    /// reports never pass on a command that it has not carried out.
    pub(super) async fn obey(
        self: &Arc<Self>,
        command: LockOrWipe,
        at_ms: u64,
    ) -> Result<(), NotGiven> {
        let locked_before = self.locked_ms();
        self.state().note_locked(at_ms);
        let vault = Arc::clone(self);
        let obeyed = crate::blocking::run(move || {
            let obeyed = vault.keys.obey(command);
            let mut state = vault.state();
            match obeyed {
                Ok(()) => {
                    // Record the lock again: a concurrent `obey` may have failed and reset it.
                    state.note_locked(at_ms);
                    state.record.note_command(command, at_ms);
                }
                // Nothing was locked: undo `note_locked`, so that the node may still ask for keys.
                Err(_)
                    if state.record.locked_ms == Some(at_ms)
                        && state.record.commands.last_ms(command) < Some(at_ms) =>
                {
                    state.record.locked_ms = locked_before;
                }
                Err(_) => {}
            }
            vault.poll_again.notify_one();
            obeyed
        });
        obeyed.await.unwrap_or_else(|error| Err(NotGiven(error.to_string())))
    }

    /// Locks or wipes the keys on all nodes, and waits some seconds for their confirmations.
    ///
    /// # Errors
    /// If this node cannot carry out the command; the other nodes then do not receive it.
    pub async fn command(
        self: &Arc<Self>,
        command: LockOrWipe,
    ) -> Result<CommandResults, NotGiven> {
        self.reload_membership();
        self.refresh_grants_and_request();
        let services = self.keys.local_services();
        let at_ms = {
            let mut state = self.state();
            if state.record.known.is_empty() {
                return Err(NotGiven("this node is in no cluster; leave --cluster out".to_owned()));
            }
            if command == LockOrWipe::Wipe
                && !state.may_wipe(self.me(), self.host.address, &services)
            {
                let why = "only a node with a grant of the master key can wipe the others; run \
                           this on such a node, or `rustbalance vault wipe` on each";
                return Err(NotGiven(why.to_owned()));
            }
            state.lock_timestamp()
        };
        self.obey(command, at_ms).await?;
        // A node has obeyed if it reports both this command and a lock that is at least as new.
        let has_obeyed = |report: &VaultReport| {
            let is_unlocked = report.commands.last_unlock_ms() >= report.locked_ms;
            report.commands.last_ms(command) >= Some(at_ms)
                && report.locked_ms >= Some(at_ms)
                && !is_unlocked
        };
        let mut results = CommandResults::default();
        for outcome in self.outcomes(has_obeyed).await {
            let list = match outcome.report {
                Some(report) if report.has_plain_keys => &mut results.unsealed,
                Some(report) if report.disk.write != WriteState::Stored => &mut results.files_left,
                Some(_) => &mut results.obeyed,
                None => &mut results.unreached,
            };
            list.push(outcome.name);
        }
        Ok(results)
    }

    /// Approves another node's request for keys, and waits until that node has the keys. `code` is
    /// the approval code that the requesting node shows. Returns that node's name.
    ///
    /// # Errors
    /// [`ApprovalError`].
    pub async fn approve(&self, code: &str) -> Result<String, ApprovalError> {
        let code = code.trim().to_lowercase();
        let services = self.keys.local_services();
        let request_with_code = |machine: Name32, peer: &VaultPeer| {
            let report = peer.report.as_ref()?;
            report.request.clone().filter(|request| request.code(machine, report.address) == code)
        };
        let (machine, name) = {
            let mut state = self.state();
            let found = state.peers.iter().find_map(|(machine, peer)| {
                request_with_code(*machine, peer)?;
                Some((*machine, peer.report.as_ref()?))
            });
            let (machine, report) = found.ok_or(ApprovalError::Unknown)?;
            if !services.iter().any(|service| state.can_send(service, report)) {
                return Err(ApprovalError::Closed);
            }
            let peer = state.peers.get_mut(&machine).ok_or(ApprovalError::Unknown)?;
            peer.approved_code = Some(code.clone());
            peer.last_sent = None;
            peer.call_now.notify_one();
            (machine, peer.name.clone())
        };
        let final_refusal =
            |peer: &VaultPeer| peer.refusal.filter(|reason| !reason.is_lifted_by_approval());
        // The wait ends when the peer no longer reports the request. It also ends when the approval
        // was used, but the request is refused for a reason that no approval overrides.
        let is_decided = |state: &VaultState| {
            let peer = state.peers.get(&machine);
            peer.is_none_or(|peer| {
                request_with_code(machine, peer).is_none()
                    || peer.approved_code.is_none() && final_refusal(peer).is_some()
            })
        };
        self.wait_until(2 * VAULT_CALL_SECONDS_MAX, is_decided).await;
        let mut state = self.state();
        let peer = state.peers.get_mut(&machine).ok_or(ApprovalError::Unknown)?;
        peer.approved_code = None;
        match final_refusal(peer) {
            _ if peer.last_sent.is_some() && request_with_code(machine, peer).is_none() => Ok(name),
            Some(refusal) => Err(ApprovalError::Refused(refusal.to_string())),
            None => Err(ApprovalError::Silent),
        }
    }

    /// Waits until the peers' reports make `condition` true, for `seconds` at most.
    async fn wait_until(&self, seconds: u64, condition: impl Fn(&VaultState) -> bool) {
        let mut arrivals = self.report_arrived.subscribe();
        let waited = arrivals.wait_for(|()| condition(&self.state()));
        let _ = tokio::time::timeout(Duration::from_secs(seconds), waited).await;
    }
}
