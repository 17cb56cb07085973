//! The vaults of a cluster's nodes: one unlock opens all, and a node that restarts gets its keys
//! from one that is open.
//!
//! ```text
//!   locked node --report, with a request and its grant--> open node
//!               <-- call to the node's address; report --'   | `record`: may it have the keys?
//!               <-- keys, sealed to the request ------------'
//! ```
//!
//! A report counts only as the answer to a call to the address under which the cluster has admitted
//! the machine, and keys go only there: a copy of the machine's disk can call, and is not called.
//! None of this uses the cluster's log: it works without a majority, and no member can forge it.

mod commands;
mod exchange;
pub mod record;
#[cfg(test)]
pub(crate) mod testing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustbalance_vault::client_keys::ClientEntries;
use rustbalance_vault::grant::{MasterSigned, NodeGrant};
use rustbalance_vault::transfer::ReceiverKey;
use rustbalance_vault::{KeysKind, MasterKey, ServiceKeys};
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

pub use self::commands::ClosingCommand;
pub use self::commands::Reached;
use self::record::VaultRecord;
use crate::clock;
use crate::command::Name32;
use crate::files::StoredMembership;
use crate::keys::{Handed, NotGiven};
use crate::limits::{VAULT_HAND_OVERS_MAX, VAULT_PAUSE_SECONDS_MAX, VAULT_POLL_MS};
use crate::link::Identity;
use crate::protections::{ComparedNode, PointSupply, ServiceProtections};
use crate::protocol::vault::{GrantTerms, KeysRefusal, KeysRequest, VaultReport};
use crate::ticket::Grant;

/// A service of this node.
pub struct LocalService {
    /// Its name.
    pub name: String,
    /// Its address, with `.onion`.
    pub onion: String,
    /// Its keys.
    pub keys: Arc<ServiceKeys>,
    /// Whether they are from a sealed file.
    pub is_sealed: bool,
    /// Whether it needs keys from another node: they are locked, or credentials that end soon.
    pub needs_keys: bool,
    /// Its authorized clients; `None` for a public service.
    pub clients: Option<ClientEntries>,
}

impl LocalService {
    /// Its master key, if that is open.
    fn master(&self) -> Option<&MasterKey> {
        match &*self.keys {
            ServiceKeys::Master(master) => Some(master),
            ServiceKeys::Credentials(_) | ServiceKeys::Locked(_) => None,
        }
    }
}

/// The keys of this node. All methods but the first two may block. An error is a sentence.
pub trait LocalKeys: Send + Sync {
    /// The services that all nodes have.
    fn local_services(&self) -> Vec<LocalService>;

    /// Whether the configuration has `[vault] rejoin = "approve"`.
    fn is_strict(&self) -> bool;

    /// What a grant gives of a service's keys.
    fn keys_for(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven>;

    /// The sealed file that a service's master key is from.
    fn sealed_file(&self, service: &str) -> Result<Vec<u8>, NotGiven>;

    /// Install received keys if `is_wanted`, which is called while no lock command can intervene.
    fn accept(
        &self,
        handed: &Handed,
        terms: &GrantTerms,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), NotGiven>;

    /// Take in the authorized clients that another node has for an onion address.
    fn merge_clients(&self, onion: &str, theirs: &ClientEntries);

    /// Lock or wipe the keys that are sealed, if there are any; `false` where they are locked and a
    /// file is left.
    fn obey(&self, command: ClosingCommand) -> Result<bool, NotGiven>;
}

/// This node's identity, address and files.
pub struct VaultHost {
    /// Its key.
    pub identity: Identity,
    /// Its name.
    pub name: String,
    /// Where it is reached.
    pub address: SocketAddr,
    /// Where its files are.
    pub state_dir: PathBuf,
}

/// This node's part in the vaults of its cluster.
pub struct ClusterVault {
    host: VaultHost,
    /// Never called while `state` is locked.
    keys: Arc<dyn LocalKeys>,
    state: Mutex<VaultState>,
    /// The record as it is on the disk; held while the file is written.
    stored: Mutex<VaultRecord>,
    /// Notified when the keys may have changed.
    poll_again: Notify,
    /// Tells that another node's report has come.
    heard: watch::Sender<()>,
}

#[derive(Default)]
struct VaultState {
    /// What outlives the process.
    record: VaultRecord,
    peers: BTreeMap<Name32, VaultPeer>,
    /// This node's request, and the key that opens the answer.
    request: Option<(KeysRequest, Arc<ReceiverKey>)>,
    /// The advice for that request that was logged last.
    advised: Option<String>,
    hand_overs: VecDeque<(u64, String)>,
    /// The latest time that another node has reported.
    latest_ms: u64,
    /// When the membership was last read.
    polled_ms: Option<u64>,
    /// Whether the last lock or wipe could not remove a file.
    has_files_left: bool,
}

/// What a node knows of another machine.
#[derive(Default)]
struct VaultPeer {
    name: String,
    /// The address in the stored membership.
    address: Option<SocketAddr>,
    /// Its last answer at that address.
    report: Option<VaultReport>,
    /// Whether the last call has failed.
    is_silent: bool,
    refusal: Option<KeysRefusal>,
    /// The code of its request that the operator has approved.
    approved: Option<String>,
    /// The code of its request that was served last, and when.
    served: Option<(String, Duration)>,
    /// Triggers an immediate call.
    call: Arc<Notify>,
}

impl VaultState {
    /// A timestamp for a new event: now, or later than every known timestamp.
    fn stamp(&mut self) -> u64 {
        let latest_ms = self.record.latest_ms().max(self.latest_ms);
        self.latest_ms = clock::wall_ms().max(latest_ms.saturating_add(1));
        self.latest_ms
    }

    /// Forget what the others have reported: this node may have missed an eviction.
    fn forget_reports(&mut self) {
        self.record.is_informed = false;
        self.peers.values_mut().for_each(|peer| peer.report = None);
    }

    /// This node knows of all evictions once every other machine has reported.
    fn note_all_heard(&mut self) {
        let has_heard_all = self.peers.values().all(|peer| peer.report.is_some());
        if has_heard_all && !self.record.known.is_empty() && !self.record.is_informed {
            self.record.is_informed = true;
            self.call_all();
        }
    }

    /// Have every other machine called at once.
    fn call_all(&self) {
        self.peers.values().for_each(|peer| peer.call.notify_one());
    }

    /// This node sends keys to another one. The event does not depend on the other one's answer.
    fn note_hand_over(&mut self, machine: Name32, kind: KeysKind) {
        let to = self.peers.get(&machine).map(|peer| peer.name.clone());
        let to = to.unwrap_or_else(|| String::from(machine));
        let what = if kind == KeysKind::Master { "a master key" } else { "credentials" };
        tracing::info!("this node has handed {what} over to node {to:?}");
        let at_ms = self.stamp();
        self.hand_overs.push_back((at_ms, to));
        if self.hand_overs.len() > VAULT_HAND_OVERS_MAX {
            self.hand_overs.pop_front();
        }
        self.call_all();
    }
}

impl ClusterVault {
    /// Nothing is done before [`ClusterVault::run`].
    ///
    /// # Errors
    /// As [`VaultRecord::load`].
    pub fn new(host: VaultHost, keys: Arc<dyn LocalKeys>) -> std::io::Result<ClusterVault> {
        let record = VaultRecord::load(&host.state_dir)?;
        let stored = Mutex::new(record.clone());
        let record = VaultRecord { is_informed: false, ..record };
        let state = Mutex::new(VaultState { record, ..VaultState::default() });
        let (poll_again, heard) = (Notify::new(), watch::Sender::default());
        Ok(ClusterVault { host, keys, state, stored, poll_again, heard })
    }

    fn state(&self) -> MutexGuard<'_, VaultState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn me(&self) -> Name32 {
        self.host.identity.public()
    }

    /// Exchange reports with the other machines, for as long as the future is polled. A process
    /// that `takes_over` from another one knows what that one knew.
    pub async fn run(self: &Arc<Self>, takes_over: bool) {
        self.begin(takes_over);
        let (mut tasks, mut calls) = (JoinSet::new(), BTreeMap::<Name32, AbortHandle>::new());
        let mut reported = None;
        loop {
            let machines = self.follow_membership();
            calls.extract_if(.., |one, _| !machines.contains(one)).for_each(|(_, it)| it.abort());
            while tasks.try_join_next().is_some() {}
            for machine in machines {
                let call = || tasks.spawn(Arc::clone(self).keep_calling(machine));
                calls.entry(machine).or_insert_with(call);
            }
            self.follow_keys();
            let report = Some(self.report(self.me()));
            if reported != report {
                reported = report;
                self.state().call_all();
            }
            self.store_apart().await;
            let pause = clock::until_next(Duration::from_millis(VAULT_POLL_MS));
            let _ = tokio::time::timeout(pause, self.poll_again.notified()).await;
        }
    }

    /// Read the record again: another process of this machine may have been the node until now.
    fn begin(&self, takes_over: bool) {
        let is_open = |one: &LocalService| one.is_sealed && one.master().is_some();
        let was_opened = self.keys.local_services().iter().any(is_open);
        let (record, mut state) = (VaultRecord::load(&self.host.state_dir), self.state());
        match record {
            Ok(record) => state.record = record,
            Err(error) => tracing::warn!("{error}"),
        }
        // It has been a member with a release that kept no record: all commands are for it.
        if StoredMembership::load(&self.host.state_dir).is_ok_and(|kept| kept.is_some()) {
            state.record.joined_ms.get_or_insert(0);
        }
        if !takes_over {
            state.forget_reports();
        }
        if was_opened {
            state.record.locked_ms = None;
        }
    }

    /// Read the cluster's machines from the stored membership; returns the peers.
    fn follow_membership(&self) -> BTreeSet<Name32> {
        let (kept, me) = (StoredMembership::load(&self.host.state_dir), self.me());
        let state = &mut *self.state();
        let now_ms = clock::wall_ms();
        let before_ms = state.polled_ms.replace(now_ms).unwrap_or(now_ms);
        if now_ms.abs_diff(before_ms) > 1000 * VAULT_PAUSE_SECONDS_MAX {
            state.forget_reports();
        }
        match kept {
            Ok(Some(membership)) => {
                let known = membership.known();
                if state.record.joined_ms.is_none() {
                    state.record.joined_ms = Some(clock::wall_ms());
                }
                if state.record.known != known {
                    let at_ms = state.stamp();
                    state.record.follow(known.clone(), at_ms);
                }
                state.peers.retain(|machine, _| known.contains(machine));
                state.record.protections.retain(|machine, _| known.contains(machine));
                for machine in known.into_iter().filter(|one| *one != me) {
                    state.peers.entry(machine).or_default().follow(machine, &membership);
                }
                state.note_all_heard();
            }
            // This node has left, or was evicted: that says nothing of the others.
            Ok(None) => {
                state.forget_reports();
                state.peers.clear();
                let record = &mut state.record;
                (record.joined_ms, record.known, record.strict, record.commands) =
                    Default::default();
                record.grants.retain(|one| one.says.machine == me.0);
                record.protections.clear();
            }
            // `Membership` reports the error.
            Err(_) => {}
        }
        state.peers.keys().copied().collect()
    }

    /// Sign a grant for each master key that is open here, and ask for the keys that are needed.
    fn follow_keys(&self) {
        let (services, is_strict) = (self.keys.local_services(), self.keys.is_strict());
        let (machine, address, state) = (self.me(), self.host.address, &mut *self.state());
        if state.record.known.is_empty() {
            state.request = None;
            return;
        }
        for (service, master) in services.iter().filter_map(|one| Some((one, one.master()?))) {
            let (record, kind) = (&state.record, KeysKind::Master);
            let holds = record.grant(machine, &service.onion).is_some_and(|grant| {
                (grant.kind, grant.address, grant.is_strict) == (kind, address, is_strict)
                    && !record.is_void(grant)
            });
            if !holds {
                let at_ms = state.stamp();
                let grant = NodeGrant { machine: machine.0, kind, address, is_strict, at_ms };
                state.record.note_grant(&MasterSigned::new(master, grant));
            }
        }
        let asks =
            |one: &&LocalService| one.needs_keys && !state.record.is_locked_by_command(&one.onion);
        let wanted: BTreeMap<String, KeysKind> =
            services.iter().filter(asks).map(|one| (one.onion.clone(), one.keys.kind())).collect();
        state.request = (!wanted.is_empty()).then(|| {
            let key = state.request.take().map(|(_, key)| key);
            let key = key.unwrap_or_else(|| Arc::new(ReceiverKey::generate()));
            (KeysRequest { to: Name32(*key.public()), wanted }, key)
        });
        let advice = self.refusal_advice(state);
        if let Some(advice) = advice.as_ref().filter(|_| advice != state.advised) {
            tracing::warn!("this node gets no keys: {advice}");
        }
        state.advised = advice;
    }

    /// What the operator can do about this node's request, if an open node refuses it.
    fn refusal_advice(&self, state: &VaultState) -> Option<String> {
        let (request, _) = state.request.as_ref()?;
        let heard = state.peers.values().filter(|peer| !peer.is_silent);
        let refusals = heard.filter_map(|peer| peer.report.as_ref()?.refusal);
        let refusal = refusals.max_by_key(|one| one.yields_to_approval())?;
        Some(match refusal.yields_to_approval() {
            true => {
                let code = request.code(self.me(), self.host.address);
                format!("{refusal}; run `rustbalance cluster approve {code}` on an open node")
            }
            false => format!("{refusal}; join with a ticket of `cluster ticket --grant`"),
        })
    }

    /// Why this node does not have the keys that it needs of an onion address, and what to do.
    pub fn advice(&self, onion: &str) -> Option<String> {
        const UNLOCK: &str = "run `rustbalance vault unlock` on a node that has the sealed key";
        let is_it =
            |one: &LocalService| one.onion == onion && matches!(*one.keys, ServiceKeys::Locked(_));
        let (is_locked, state) = (self.keys.local_services().iter().any(is_it), self.state());
        let asks = state.request.as_ref().is_some_and(|(one, _)| one.wanted.contains_key(onion));
        match self.refusal_advice(&state) {
            _ if is_locked && state.record.is_locked_by_command(onion) => {
                Some(format!("a command has locked the keys; {UNLOCK}"))
            }
            _ if !asks => None,
            Some(advice) => Some(format!("this node gets no keys: {advice}")),
            None => Some(format!("this node waits for keys from an open node; {UNLOCK}")),
        }
    }

    /// Whether another machine has last reported that keys are locked there.
    pub fn is_locked_at(&self, machine: Name32) -> Option<bool> {
        Some(self.state().peers.get(&machine)?.report.as_ref()?.is_locked)
    }

    /// Remember another machine's protections, also for the time in which it is away.
    pub fn note_protections(&self, machine: Name32, protections: &ServiceProtections) {
        let record = &mut self.state().record;
        if record.known.contains(&machine) && record.protections.get(&machine) != Some(protections)
        {
            record.protections.insert(machine, protections.clone());
            self.poll_again.notify_one();
        }
    }

    /// The other machines of the cluster, each with its last protections for an onion address, and
    /// without points.
    pub fn remembered_nodes(&self, onion: &str) -> BTreeMap<Name32, ComparedNode> {
        let state = self.state();
        let node = |machine: &Name32| {
            let name = state.peers.get(machine).map(|peer| peer.name.clone());
            let name = name.unwrap_or_else(|| String::from(*machine));
            let protections = state.record.protections.get(machine);
            let protections = protections.and_then(|all| all.get(onion)).copied();
            (*machine, ComparedNode { name, protections, supply: PointSupply::None })
        };
        state.record.known.iter().filter(|machine| **machine != self.me()).map(node).collect()
    }

    /// The operator has evicted a machine on this node.
    pub(crate) fn note_evicted(&self, machine: Name32) {
        let mut state = self.state();
        let at_ms = state.stamp();
        state.record.evict(machine, at_ms);
        self.poll_again.notify_one();
    }

    /// The terms for keys that a ticket grants to `machine`. `asker` has the machine's address, and
    /// whether it is strict. Blocks.
    ///
    /// # Errors
    /// [`NotGiven`]: the keys must not be sent.
    pub(crate) fn terms(
        &self,
        handed: &Handed,
        machine: Name32,
        asker: Option<(SocketAddr, bool)>,
    ) -> Result<GrantTerms, NotGiven> {
        let (name, kind) = (&handed.service, handed.kind);
        let service = self.keys.local_services().into_iter().find(|one| one.name == *name);
        let service =
            service.ok_or_else(|| NotGiven(format!("service {name:?} has just stopped")))?;
        if matches!(*service.keys, ServiceKeys::Locked(_)) {
            return Err(NotGiven(format!(
                "service {name:?} has just been locked on the other node"
            )));
        }
        if service.is_sealed && asker.is_none() {
            return Err(NotGiven(format!(
                "service {name:?} has a sealed key, which this version of RustBalance would store \
                 unsealed; upgrade this node"
            )));
        }
        let has_file = service.is_sealed && kind == KeysKind::Master;
        let sealed_file = has_file.then(|| self.keys.sealed_file(name)).transpose()?;
        self.follow_membership();
        let mut state = self.state();
        let grant = service.master().zip(asker).map(|(master, (address, is_strict))| {
            let at_ms = state.stamp();
            MasterSigned::new(
                master,
                NodeGrant { machine: machine.0, kind, address, is_strict, at_ms },
            )
        });
        grant.iter().for_each(|grant| state.record.note_grant(grant));
        state.note_hand_over(machine, kind);
        let (is_from_sealed, is_informed) = (service.is_sealed, state.record.is_informed);
        Ok(GrantTerms { grant, is_from_sealed, sealed_file, is_informed })
    }

    /// Where this node is reached, and whether it is strict: what its grant is to say.
    pub(crate) fn as_asker(&self) -> (SocketAddr, bool) {
        (self.host.address, self.keys.is_strict())
    }

    /// Keys have come for a ticket. Blocks.
    pub fn note_granted(&self, terms: &GrantTerms) {
        self.follow_membership();
        let mut state = self.state();
        terms.grant.iter().for_each(|grant| state.record.note_grant(grant));
        state.record.locked_ms = None;
        state.record.is_informed |= terms.is_informed;
        drop(state);
        self.store();
        self.poll_again.notify_one();
    }

    /// Write the record, if it has changed. Blocks.
    fn store(&self) {
        let mut stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        let record = self.state().record.clone();
        if *stored == record {
            return;
        }
        match record.store(&self.host.state_dir) {
            Ok(()) => *stored = record,
            Err(error) => tracing::warn!(
                "cannot write {}: {error}; after a restart this node may need an approval",
                VaultRecord::path(&self.host.state_dir).display()
            ),
        }
    }

    /// [`Self::store`], on another thread: a slow disk holds up no heartbeat.
    async fn store_apart(self: &Arc<Self>) {
        let is_stored = self.stored.try_lock().is_ok_and(|stored| *stored == self.state().record);
        if !is_stored {
            let vault = Arc::clone(self);
            let _ = tokio::task::spawn_blocking(move || vault.store()).await;
        }
    }
}

impl VaultPeer {
    /// Take the address from the membership, and the name until the machine has reported its own.
    fn follow(&mut self, machine: Name32, membership: &StoredMembership) {
        let endpoint = membership.doors.iter().find(|endpoint| endpoint.machine == machine);
        let address = endpoint.and_then(|endpoint| endpoint.addresses.first()?.parse().ok());
        if std::mem::replace(&mut self.address, address) != address {
            self.call.notify_one();
        }
        if self.report.is_none() {
            let named = membership.names.iter().find(|away| away.machine == machine);
            self.name = named.map_or_else(|| String::from(machine), |away| away.name.clone());
        }
    }
}
