//! Connects the vaults of a cluster's nodes. Unlocking one node unlocks all nodes, and a restarted
//! node gets its keys from another node.
//!
//! * A *sealed* key is encrypted on disk. An *open* node is one whose keys are unlocked.
//! * *Credentials* allow publishing for some time periods without the master key.
//! * A *report* is a message with the state of a node's vault. In a *call*, two nodes exchange
//!   their reports.
//! * A *grant* is a statement, signed by the master key, that a machine at an address may have a
//!   service's keys. Evicting the machine from the cluster voids its grants.
//! * A node is *informed* if it knows of all evictions. A node that is not informed sends keys to a
//!   restarted node only if the operator approves the request.
//! * A *strict* node has `[vault] rejoin = "approve"`, which always requires that approval.
//!
//! A locked node gets its keys in three steps:
//!
//! 1. It calls an open node. Its report contains a request for keys, and its grants.
//! 2. The open node calls back, at the address under which the cluster has admitted the machine.
//! 3. If the open node's [`record`] of grants and evictions allows it, that node sends the keys on
//!    the same connection, encrypted to the public key in the request.
//!
//! A node without the master key sends its credentials in the same way.
//!
//! A report is trusted only if it answers a call to the admitted address. So a copy of the
//! machine's disk can call other nodes from elsewhere, but gets no keys. This module does not use
//! the Raft log: it works without a majority, and a member cannot get keys by writing to the log.

mod advice;
mod commands;
mod credentials;
mod exchange;
mod grant_holders;
mod grant_terms;
mod locks;
pub mod record;
mod restart;
pub mod storage;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, SystemTime};

use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::client_keys::ClientEntries;
use rustbalance_vault::grant::{MasterSigned, NodeGrant};
use rustbalance_vault::transfer::ReceiverKey;
use rustbalance_vault::{KeysKind, MasterKey, ServiceKeys};
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

pub use self::commands::{CommandResults, LockOrWipe};
use self::record::VaultRecord;
pub use self::restart::KeysRisk;
use crate::command::Name32;
use crate::files::{MembershipFile, StoredMembership};
use crate::keys::{Handed, NotGiven};
use crate::limits::{VAULT_HAND_OVERS_MAX, VAULT_PAUSE_SECONDS_MAX, VAULT_POLL_MS};
use crate::link::Identity;
use crate::point_closing::store::SharedPoints;
use crate::protections::{ComparedNode, PointSupply, ServiceProtections};
use crate::protocol::vault::{
    DiskReport, GrantTerms, KeysRefusal, VaultKeyRequest, VaultReport, WriteState,
};
use crate::ticket::Grant;

/// A service of this node.
pub struct LocalService {
    /// The service's name.
    pub name: String,
    /// The onion address, with `.onion`.
    pub onion: String,
    /// The service's keys.
    pub keys: Arc<ServiceKeys>,
    /// Whether the keys come from a sealed file.
    pub is_sealed: bool,
    /// Whether the master key comes from a program's memory. Such keys count as sealed too.
    pub is_memory_only: bool,
    /// Whether the service needs keys from another node: its keys are locked, or its credentials
    /// expire soon.
    pub needs_keys: bool,
    /// Whether the service needs keys, and has no credentials or ones that expire soon.
    pub takes_credentials: bool,
    /// The authorized clients; `None` for a public service.
    pub clients: Option<ClientEntries>,
}

impl LocalService {
    fn is_locked(&self) -> bool {
        matches!(*self.keys, ServiceKeys::Locked(_))
    }

    /// Returns the master key, if it is unlocked.
    fn master(&self) -> Option<&MasterKey> {
        match &*self.keys {
            ServiceKeys::Master(master) => Some(master),
            ServiceKeys::Credentials(_) | ServiceKeys::Locked(_) => None,
        }
    }
}

/// Access to this node's keys. All methods but `local_services`, `is_strict` and `disk` may block.
pub trait LocalKeys: Send + Sync {
    /// Returns the cluster's services, each with this node's keys for it.
    fn local_services(&self) -> Vec<LocalService>;

    /// Whether the configuration has `[vault] rejoin = "approve"`.
    fn is_strict(&self) -> bool;

    /// Returns a service's keys for another node. The argument `grant` chooses between the master
    /// key and credentials. If the service's keys are locked, this returns the credentials that the
    /// node holds outside the sealed file.
    fn keys_for(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven>;

    /// Returns the contents of the sealed file that holds a service's master key.
    fn sealed_file(&self, service: &str) -> Result<Vec<u8>, NotGiven>;

    /// Installs received keys if `is_wanted` returns `true`. No lock command can run between that
    /// call and the installation.
    fn accept(
        &self,
        handed: &Handed,
        terms: &GrantTerms,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), NotGiven>;

    /// Merges another node's list of authorized clients for an onion address into this node's list.
    fn merge_clients(&self, onion: &str, theirs: &ClientEntries);

    /// Locks or wipes the sealed keys, if there are any. A file that cannot be removed is no error,
    /// but shows in [`Self::disk`].
    fn obey(&self, command: LockOrWipe) -> Result<(), NotGiven>;

    /// Returns the state of the key files and of the stored authorized clients.
    fn disk(&self) -> DiskReport;

    /// Whether the last lock or wipe has left a plain key file that no service runs with.
    fn has_unused_plain_keys(&self) -> bool {
        false
    }
}

/// This node's identity, address and files.
pub struct VaultHost {
    /// The machine's identity key.
    pub identity: Identity,
    /// The node's name.
    pub name: String,
    /// The address at which other nodes reach this node.
    pub address: SocketAddr,
    /// The state directory.
    pub state_dir: PathBuf,
}

/// This node's side of the protocol between the vaults of a cluster.
pub struct ClusterVault {
    host: VaultHost,
    /// This node's keys. Never call their methods while `state` is locked.
    keys: Arc<dyn LocalKeys>,
    state: Mutex<VaultState>,
    /// The cluster's machines, as `Membership` keeps them.
    pub(crate) membership: Arc<MembershipFile>,
    /// The keys that close introduction points. They outlive this machine's members.
    shared_points: SharedPoints,
    /// Held while the record is written.
    writing: Mutex<()>,
    /// Rate-limits the warning about a failed write, because each poll tries the write again.
    store_failures: Repeats,
    /// Wakes [`ClusterVault::run`] when the keys or the record may have changed.
    poll_again: Notify,
    /// Signals that another node's report has arrived.
    report_arrived: watch::Sender<()>,
}

#[derive(Default)]
struct VaultState {
    /// The grants, evictions and operator's commands that this node knows. `record.known` lists the
    /// cluster's machines, and is empty outside a cluster. Only `record` is stored on disk.
    record: VaultRecord,
    /// The record as it is on the disk.
    stored: VaultRecord,
    /// Whether the last write of the record has failed.
    has_write_failed: bool,
    peers: BTreeMap<Name32, VaultPeer>,
    /// This node's request for keys, and the key that decrypts the answer.
    request: Option<(VaultKeyRequest, Arc<ReceiverKey>)>,
    /// The last warning that was logged about a refusal of `request`, so that it is not repeated.
    logged_advice: Option<String>,
    /// This node's recent hand-overs of keys: the time, and the receiver's name.
    hand_overs: VecDeque<(u64, String)>,
    /// The latest timestamp that this node has issued or another node has reported.
    latest_ms: u64,
    /// When the membership was last read. A long gap shows that the process was suspended.
    polled_ms: Option<u64>,
    /// Until this [`clock::boot_time`], the node is leaving, and signs no grant for itself.
    leaves_until: Option<Duration>,
    vouched: VouchedCredentials,
    /// When this process began to call the other nodes, by [`clock::boot_time`].
    started_at: Duration,
}

/// This node's information about another machine.
#[derive(Default)]
struct VaultPeer {
    name: String,
    /// The machine's address in `cluster.json`.
    address: Option<SocketAddr>,
    /// The report with which the machine last answered a call to `address`.
    report: Option<VaultReport>,
    /// Whether the last call has failed.
    is_unreachable: bool,
    /// Why this node refuses the machine's request for keys.
    refusal: Option<KeysRefusal>,
    /// The approval code that the operator has entered. Such a code identifies one request.
    approved_code: Option<String>,
    /// The approval code of the last request for which this node sent keys, and when it did.
    last_sent: Option<(String, Duration)>,
    /// Triggers an immediate call to the machine.
    call_now: Arc<Notify>,
}

/// The *vouched* credentials: those that this node has received from a node that was informed, but
/// did not have the master key. The map holds their expiry, by onion address.
///
/// This node may send vouched credentials to a third node as if it were informed itself. That
/// exception covers no other keys. So if the first sender has lied about being informed, the lie
/// exposes only credentials that the liar already had.
#[derive(Default)]
struct VouchedCredentials(BTreeMap<String, SystemTime>);

impl VouchedCredentials {
    /// Whether the service's keys are credentials that expire no later than the vouched
    /// credentials.
    fn covers(&self, service: &LocalService) -> bool {
        let vouched = self.0.get(&service.onion);
        service.keys.until().zip(vouched).is_some_and(|(until, vouched)| until <= *vouched)
    }
}

impl VaultState {
    /// Returns whether the record is on the disk.
    fn write_state(&self) -> WriteState {
        if self.stored == self.record {
            WriteState::Stored
        } else if self.has_write_failed {
            WriteState::Failed
        } else {
            WriteState::Pending
        }
    }

    /// Returns a timestamp for a new event: the current time, raised above every known timestamp.
    fn timestamp(&mut self) -> u64 {
        let latest_ms = self.record.latest_ms().max(self.latest_ms);
        self.latest_ms = clock::unix_ms().max(latest_ms.saturating_add(1));
        self.latest_ms
    }

    /// Marks this node as not informed, and discards the peers' reports so that they are fetched
    /// again. Called when this node may have missed an eviction.
    fn forget_reports(&mut self) {
        self.record.is_informed = false;
        self.vouched = VouchedCredentials::default();
        self.peers.values_mut().for_each(|peer| peer.report = None);
    }

    /// Marks this node as informed if it has a report from every other machine.
    fn update_is_informed(&mut self) {
        let has_heard_all = self.peers.values().all(|peer| peer.report.is_some());
        if has_heard_all && !self.record.known.is_empty() && !self.record.is_informed {
            self.record.is_informed = true;
            self.call_all();
        }
    }

    /// Triggers an immediate call to every other machine.
    fn call_all(&self) {
        self.peers.values().for_each(|peer| peer.call_now.notify_one());
    }

    /// Logs and records that this node is about to send keys to `machine`. The entry stays even if
    /// the keys never arrive.
    fn note_hand_over(&mut self, machine: Name32, kind: KeysKind) {
        let to = self.peers.get(&machine).map(|peer| peer.name.clone());
        let to = to.unwrap_or_else(|| String::from(machine));
        let what = if kind == KeysKind::Master { "a master key" } else { "credentials" };
        tracing::info!("this node has handed {what} over to node {to:?}");
        let at_ms = self.timestamp();
        self.hand_overs.push_back((at_ms, to));
        if self.hand_overs.len() > VAULT_HAND_OVERS_MAX {
            self.hand_overs.pop_front();
        }
        self.call_all();
    }
}

impl ClusterVault {
    /// Loads the record from disk. The vault does nothing until [`ClusterVault::run`] is polled.
    ///
    /// # Errors
    /// As [`VaultRecord::load`].
    pub fn new(host: VaultHost, keys: Arc<dyn LocalKeys>) -> std::io::Result<ClusterVault> {
        let stored = VaultRecord::load(&host.state_dir)?;
        let record = VaultRecord { is_informed: false, ..stored.clone() };
        let started_at = clock::boot_time();
        Ok(ClusterVault {
            membership: MembershipFile::new(host.state_dir.clone()),
            host,
            keys,
            state: Mutex::new(VaultState { record, stored, started_at, ..VaultState::default() }),
            shared_points: SharedPoints::default(),
            writing: Mutex::default(),
            store_failures: Repeats::new(),
            poll_again: Notify::new(),
            report_arrived: watch::Sender::default(),
        })
    }

    /// Returns a handle to the points that this machine and the other machines share.
    pub fn shared_points(&self) -> SharedPoints {
        self.shared_points.clone()
    }

    fn state(&self) -> MutexGuard<'_, VaultState> {
        self.state.lock()
    }

    fn me(&self) -> Name32 {
        self.host.identity.public()
    }

    /// Exchanges reports with the other machines, for as long as the future is polled.
    ///
    /// `follows_process` is true if this process takes over directly from another process on this
    /// machine. If that process was informed, this process starts as informed. Otherwise this
    /// process first needs a report from every machine.
    pub async fn run(self: &Arc<Self>, follows_process: bool) {
        self.reload_record(follows_process);
        self.state().started_at = clock::boot_time();
        let mut tasks = JoinSet::new();
        let mut calls = BTreeMap::<Name32, AbortHandle>::new();
        let mut last_report = None;
        loop {
            let machines = self.reload_membership();
            let removed = calls.extract_if(.., |machine, _| !machines.contains(machine));
            removed.for_each(|(_, task)| task.abort());
            while tasks.try_join_next().is_some() {}
            for machine in machines {
                let call = || tasks.spawn(Arc::clone(self).keep_calling(machine));
                calls.entry(machine).or_insert_with(call);
            }
            self.refresh_grants_and_request();
            let report = Some(self.report(self.me()));
            if last_report != report {
                last_report = report;
                self.state().call_all();
            }
            self.store_in_background().await;
            let pause = crate::ticks::until_next(Duration::from_millis(VAULT_POLL_MS));
            let _ = tokio::time::timeout(pause, self.poll_again.notified()).await;
        }
    }

    /// Reads the record again, because the previous process on this machine may have written it
    /// since [`ClusterVault::new`].
    fn reload_record(&self, follows_process: bool) {
        let is_open = |service: &LocalService| service.is_sealed && service.master().is_some();
        let was_opened = self.keys.local_services().iter().any(is_open);
        self.membership.reread();
        let record = VaultRecord::load(&self.host.state_dir);
        let mut state = self.state();
        match record {
            // The file is unchanged, and lacks commands that this process could not store.
            Ok(record) if state.has_write_failed && record == state.stored => {}
            Ok(record) => {
                state.stored = record.clone();
                let earlier = std::mem::replace(&mut state.record, record);
                // A program may provide its key before this thread runs.
                earlier.commands.unlocks.iter().for_each(|unlock| state.record.note_unlock(unlock));
                state.record.note_lifted(earlier.lifted);
            }
            Err(error) => tracing::warn!("{error}"),
        }
        // Locks and wipes from before a node's join do not apply to the node. A stored record may
        // lack the join time: assume 0, so that every lock and wipe applies.
        if self.membership.get().is_ok_and(|stored| stored.is_some()) {
            state.record.joined_ms.get_or_insert(0);
            self.migrate(&mut state.record);
        }
        if !follows_process {
            state.forget_reports();
        }
        // A sealed master key is unlocked here, so an earlier lock of this node no longer holds.
        if was_opened {
            state.record.locked_ms = None;
        }
    }

    /// Migrates a record that was stored while `cluster.json` had no evictions, and unlocks
    /// listed no locks. An eviction's timestamp serves as its ID, because the nodes agree on it.
    fn migrate(&self, record: &mut VaultRecord) {
        if std::mem::replace(&mut record.is_migrated, true) {
            return;
        }
        record.lift_by_timestamps();
        self.membership.update(|stored| {
            let known = stored.known();
            for (machine, at_ms) in &record.evicted {
                stored.evictions.add(*machine, *at_ms);
                if known.contains(machine) {
                    stored.evictions.lift(*machine, [*at_ms].into());
                }
            }
        });
    }

    /// Updates the peers and the record from the membership. Returns the other machines.
    fn reload_membership(&self) -> BTreeSet<Name32> {
        let me = self.me();
        let state = &mut *self.state();
        let now_ms = clock::unix_ms();
        let before_ms = state.polled_ms.replace(now_ms).unwrap_or(now_ms);
        if now_ms.abs_diff(before_ms) > 1000 * VAULT_PAUSE_SECONDS_MAX {
            state.forget_reports();
        }
        match self.membership.get() {
            // `Membership` is about to remove the file.
            Ok(Some(membership)) if membership.evictions.is_evicted(me) => {}
            Ok(Some(membership)) => {
                let known = membership.known();
                state.record.joined_ms.get_or_insert_with(clock::unix_ms);
                state.record.is_migrated = true;
                if state.record.known != known {
                    let at_ms = state.timestamp();
                    state.record.set_known(known.clone(), at_ms);
                    self.poll_again.notify_one();
                }
                state.peers.retain(|machine, _| known.contains(machine));
                state.record.protections.retain(|machine, _| known.contains(machine));
                for machine in known.into_iter().filter(|machine| *machine != me) {
                    state.peers.entry(machine).or_default().update(machine, &membership);
                }
                state.update_is_informed();
            }
            // This node has left or was evicted. Avoid `set_known`, which would record all other
            // machines as evicted.
            Ok(None) => {
                state.forget_reports();
                state.peers.clear();
                state.leaves_until = None;
                let record = &mut state.record;
                record.joined_ms = None;
                record.known.clear();
                record.strict.clear();
                record.commands = Default::default();
                // Keep only this machine's grants.
                record.grants.retain(|grant| grant.statement.machine == me.0);
                record.protections.clear();
            }
            // `Membership` reads the same file, and reports the error.
            Err(_) => {}
        }
        state.peers.keys().copied().collect()
    }

    /// Signs a grant for this node with each master key that is unlocked here, unless a valid grant
    /// exists. Then updates this node's request for the keys that it lacks.
    fn refresh_grants_and_request(&self) {
        let services = self.keys.local_services();
        let is_strict = self.keys.is_strict();
        let machine = self.me();
        let address = self.host.address;
        let state = &mut *self.state();
        if state.record.known.is_empty() || state.leaves_until > Some(clock::boot_time()) {
            state.request = None;
            return;
        }
        let open = services.iter().filter_map(|service| Some((service, service.master()?)));
        for (service, master) in open {
            let record = &state.record;
            let kind = KeysKind::Master;
            let has_valid_grant = record.grant(machine, &service.onion).is_some_and(|grant| {
                (grant.kind, grant.address, grant.is_strict) == (kind, address, is_strict)
                    && !record.is_void(grant)
            });
            if !has_valid_grant {
                let at_ms = state.timestamp();
                let grant = NodeGrant { machine: machine.0, kind, address, is_strict, at_ms };
                state.record.note_grant(&MasterSigned::new(master, grant));
            }
        }
        let wants_keys = |service: &&LocalService| {
            service.needs_keys && !state.record.is_locked_by_command(&service.onion)
        };
        let wanted: BTreeMap<String, KeysKind> = services
            .iter()
            .filter(wants_keys)
            .map(|service| (service.onion.clone(), service.keys.kind()))
            .collect();
        let takes_credentials: BTreeSet<String> = services
            .iter()
            .filter(|service| service.takes_credentials && wanted.contains_key(&service.onion))
            .map(|service| service.onion.clone())
            .collect();
        state.request = (!wanted.is_empty()).then(|| {
            let key = state.request.take().map(|(_, key)| key);
            let key = key.unwrap_or_else(|| Arc::new(ReceiverKey::generate()));
            let to = Name32(*key.public());
            (VaultKeyRequest { to, wanted, takes_credentials, obeys_memory_only: true }, key)
        });
        let advice = self.refusal_advice(state);
        if advice != state.logged_advice
            && let Some(advice) = &advice
        {
            tracing::warn!("this node gets no keys: {advice}");
        }
        state.logged_advice = advice;
    }

    /// Whether the last report of another machine shows locked keys; `None` without a report.
    pub fn is_peer_locked(&self, machine: Name32) -> Option<bool> {
        Some(self.state().peers.get(&machine)?.report.as_ref()?.is_locked)
    }

    /// Stores another machine's [`crate::protections`] (proof of work, client authorization and
    /// anonymity), so that they are still known while that machine is down.
    pub fn note_protections(&self, machine: Name32, protections: &ServiceProtections) {
        let record = &mut self.state().record;
        if record.known.contains(&machine) && record.protections.get(&machine) != Some(protections)
        {
            record.protections.insert(machine, protections.clone());
            self.poll_again.notify_one();
        }
    }

    /// Returns the other machines of the cluster, each with the protections that it last reported
    /// for an onion address. Each is marked as supplying no introduction points.
    pub fn remembered_nodes(&self, onion: &str) -> BTreeMap<Name32, ComparedNode> {
        let state = self.state();
        let node = |machine: &Name32| {
            let name = state.peers.get(machine).map(|peer| peer.name.clone());
            let name = name.unwrap_or_else(|| String::from(*machine));
            let protections = state.record.protections.get(machine);
            let protections = protections.and_then(|by_onion| by_onion.get(onion)).copied();
            (*machine, ComparedNode { name, protections, supply: PointSupply::None })
        };
        state.record.known.iter().filter(|machine| **machine != self.me()).map(node).collect()
    }

    /// Records that the operator has evicted `machine` by a command that was entered on this node.
    /// Returns the time of the eviction.
    pub(crate) fn note_evicted(&self, machine: Name32) -> u64 {
        let mut state = self.state();
        let at_ms = state.timestamp();
        state.record.evict(machine, at_ms);
        self.poll_again.notify_one();
        at_ms
    }
}

impl VaultPeer {
    /// Copies the machine's address from the stored membership. Copies its name too, unless the
    /// machine has reported one.
    fn update(&mut self, machine: Name32, membership: &StoredMembership) {
        let endpoint = membership.endpoints.iter().find(|endpoint| endpoint.machine == machine);
        let address = endpoint.and_then(|endpoint| endpoint.addresses.first()?.parse().ok());
        if std::mem::replace(&mut self.address, address) != address {
            self.call_now.notify_one();
        }
        if self.report.is_none() {
            let entry = membership.names.iter().find(|entry| entry.machine == machine);
            self.name = entry.map_or_else(|| String::from(machine), |entry| entry.name.clone());
        }
    }
}
