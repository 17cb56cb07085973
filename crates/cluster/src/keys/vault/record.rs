//! The file `grants.json`, from which a node decides which machines of its cluster get service
//! keys. The file contains no secret.
//!
//! * A *grant* is a statement, signed by a service's master key, that a machine at an address may
//!   have that service's keys.
//! * A *strict* node has `[vault] rejoin = "approve"`. If any node is strict, the operator has to
//!   approve each request for keys.
//! * A *command* is the operator's `vault lock`, `vault wipe` or `vault unlock`.
//!
//! Times are milliseconds since the Unix epoch. A node dates a new event by its clock, but always
//! later than every event that it already knows. After a clock was fast, the timestamps merely
//! count until the real time has caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustbalance_types::file_version;
use rustbalance_vault::KeysKind;
use rustbalance_vault::grant::{MasterSigned, NodeGrant, Unlocked};
use serde::{Deserialize, Serialize};

use crate::command::Name32;
use crate::limits::VAULT_EVICTIONS_MAX;
use crate::protections::ServiceProtections;
use crate::protocol::vault::{Commands, KeysRefusal};

/// The contents of `grants.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VaultRecord {
    /// The last timestamp before this node's join. Earlier commands do not apply to this node.
    pub(super) joined_ms: Option<u64>,
    /// The machines of the cluster, including this machine.
    pub(super) known: BTreeSet<Name32>,
    /// The newest grant of each machine for each onion address.
    pub(super) grants: Vec<MasterSigned<NodeGrant>>,
    /// When machines were evicted. An eviction voids the machine's earlier grants. Rejoining does
    /// not make them valid again. Otherwise a member without keys could restore the grants, because
    /// any member can admit a machine.
    pub(super) evicted: BTreeMap<Name32, u64>,
    /// The time of the latest eviction that was dropped from `evicted` for lack of room. All
    /// machines' grants up to this time are void.
    pub(super) forgotten_ms: Option<u64>,
    /// The machines that have reported that they are strict.
    pub(super) strict: BTreeSet<Name32>,
    /// Each other machine's last reported use of proof of work, client authorization and anonymity.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) protections: BTreeMap<Name32, ServiceProtections>,
    /// The latest command of each kind for the whole cluster.
    pub(super) commands: Commands,
    /// When a command last locked this node.
    pub(super) locked_ms: Option<u64>,
    /// The timestamps of the locks and wipes that unlocks have lifted.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) lifted: BTreeSet<u64>,
    /// The timestamps of the locks for which later ones stand. They are lifted together.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) replaced: BTreeSet<u64>,
    /// Whether `cluster.json` has got the evictions of this file, and `lifted` its old locks.
    pub(super) is_migrated: bool,
    /// Machines report their hand-overs of keys, and this node logs each hand-over once. For each
    /// machine, this is the time of the last hand-over that was logged.
    pub(super) logged: BTreeMap<Name32, u64>,
    /// Whether this process knows of all evictions. A new process uses the stored value only if it
    /// takes over directly from the previous process. Otherwise it starts with `false`.
    pub(crate) is_informed: bool,
}

/// A node that asks for the keys of one onion address.
#[derive(Clone, Copy)]
pub(super) struct Applicant<'a> {
    pub(super) machine: Name32,
    /// The address at which this node has connected to the applicant and received its request.
    pub(super) address: SocketAddr,
    pub(super) onion: &'a str,
    pub(super) kind: KeysKind,
}

impl VaultRecord {
    /// Returns the path of the file.
    pub fn path(state_dir: &Path) -> PathBuf {
        state_dir.join("grants.json")
    }

    /// Reads the file. Returns an empty record if the file does not exist.
    ///
    /// # Errors
    /// If the file is unreadable or damaged. Ignoring such a file would make the node forget
    /// evictions.
    pub fn load(state_dir: &Path) -> io::Result<VaultRecord> {
        let path = VaultRecord::path(state_dir);
        let read = file_version::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(VaultRecord::default()),
            Err(error) => Err(io::Error::other(format!(
                "cannot read {}: {error}; move the file away, and unlock this node by hand once",
                path.display()
            ))),
            read => read,
        }
    }

    pub(super) fn store(&self, state_dir: &Path) -> io::Result<()> {
        file_version::replace(&VaultRecord::path(state_dir), &serde_json::to_vec_pretty(self)?)
    }

    /// Returns the latest timestamp in the record.
    pub(super) fn latest_ms(&self) -> u64 {
        let Commands { lock, lock_all, wipe, unlocks } = &self.commands;
        let events = [self.joined_ms, self.locked_ms, self.forgotten_ms, *lock, *lock_all, *wipe];
        let signed = self.grants.iter().map(|grant| grant.statement.at_ms);
        let signed = signed.chain(unlocks.iter().map(|unlock| unlock.statement.at_ms));
        let times =
            events.into_iter().flatten().chain(signed).chain(self.evicted.values().copied());
        times.max().unwrap_or(0)
    }

    /// Returns the newest grant of a machine for an onion address.
    pub(super) fn grant(&self, machine: Name32, onion: &str) -> Option<&NodeGrant> {
        let mut grants = self.grants.iter();
        let found =
            grants.find(|grant| grant.statement.machine == machine.0 && grant.onion == onion);
        found.map(|grant| &grant.statement)
    }

    /// Whether an eviction has voided a grant.
    pub(super) fn is_void(&self, grant: &NodeGrant) -> bool {
        let evicted_ms = self.evicted.get(&Name32(grant.machine)).copied();
        evicted_ms.max(self.forgotten_ms).is_some_and(|void_until_ms| grant.at_ms <= void_until_ms)
    }

    /// Stores a grant, if it is authentic and newer than the stored grant.
    pub(super) fn note_grant(&mut self, grant: &MasterSigned<NodeGrant>) {
        let before = self.grant(Name32(grant.statement.machine), &grant.onion);
        if before.is_none_or(|before| before.at_ms < grant.statement.at_ms) && grant.is_authentic()
        {
            let is_same = |stored: &MasterSigned<NodeGrant>| {
                (stored.statement.machine, &stored.onion) == (grant.statement.machine, &grant.onion)
            };
            self.grants.retain(|stored| !is_same(stored));
            self.grants.push(grant.clone());
            if !grant.statement.is_strict {
                self.strict.remove(&Name32(grant.statement.machine));
            }
        }
    }

    /// Returns when the operator last unlocked the key of an onion address.
    pub(super) fn unlocked_ms(&self, onion: &str) -> Option<u64> {
        let found = self.commands.unlocks.iter().find(|unlock| unlock.onion == onion);
        found.map(|unlock| unlock.statement.at_ms)
    }

    /// Stores an unlock, if it is authentic and newer than the stored unlock.
    pub(super) fn note_unlock(&mut self, unlock: &MasterSigned<Unlocked>) {
        if self.unlocked_ms(&unlock.onion) < Some(unlock.statement.at_ms) && unlock.is_authentic() {
            self.commands.unlocks.retain(|stored| stored.onion != unlock.onion);
            self.commands.unlocks.push(unlock.clone());
        }
    }

    /// Whether a command has locked this node since the last unlock of an onion address.
    pub(super) fn is_locked_by_command(&self, onion: &str) -> bool {
        self.locked_ms > self.unlocked_ms(onion)
    }

    /// Records that a machine was evicted at `at_ms`.
    pub(super) fn evict(&mut self, machine: Name32, at_ms: u64) {
        let evicted_ms = self.evicted.entry(machine).or_default();
        *evicted_ms = at_ms.max(*evicted_ms);
        if self.evicted.len() > VAULT_EVICTIONS_MAX {
            let oldest = self.evicted.iter().map(|(machine, at_ms)| (*at_ms, *machine)).min();
            let forgotten = oldest.and_then(|(_, machine)| self.evicted.remove(&machine));
            self.forgotten_ms = self.forgotten_ms.max(forgotten);
        }
    }

    /// Records whether a machine reports being strict. A thief with the machine's disk could
    /// falsely report "not strict". So that report is ignored if the machine has a grant. Only a
    /// newer grant can then mark the machine as not strict.
    pub(super) fn note_strict(&mut self, machine: Name32, is_strict: bool) {
        if is_strict {
            self.strict.insert(machine);
        } else if self.grants.iter().all(|grant| grant.statement.machine != machine.0) {
            self.strict.remove(&machine);
        }
    }

    /// Sets the cluster's machines. Each machine that is no longer among them counts as evicted at
    /// `at_ms`. If an eviction of that machine is already recorded and voids all its grants, the
    /// recorded time is kept.
    pub(super) fn set_known(&mut self, known: BTreeSet<Name32>, at_ms: u64) {
        for removed in std::mem::replace(&mut self.known, known.clone()).difference(&known) {
            let mut grants =
                self.grants.iter().filter(|grant| grant.statement.machine == removed.0);
            if !self.evicted.contains_key(removed)
                || grants.any(|grant| !self.is_void(&grant.statement))
            {
                self.evict(*removed, at_ms);
            }
            self.grants.retain(|grant| grant.statement.machine != removed.0);
            self.strict.remove(removed);
            self.logged.remove(removed);
        }
    }

    /// Checks that the applicant holds a valid grant for the requested keys, and that the grant
    /// names the applicant's address.
    pub(super) fn check_grant(&self, applicant: Applicant<'_>) -> Result<(), KeysRefusal> {
        let Applicant { machine, address, onion, kind } = applicant;
        if !self.known.contains(&machine) {
            return Err(KeysRefusal::Evicted);
        }
        match self.grant(machine, onion) {
            Some(grant) if self.is_void(grant) => Err(KeysRefusal::Evicted),
            Some(grant) if kind == KeysKind::Master && grant.kind != kind => {
                Err(KeysRefusal::NoGrant)
            }
            Some(grant) if grant.address != address => Err(KeysRefusal::NewAddress),
            Some(_) => Ok(()),
            None => Err(KeysRefusal::NoGrant),
        }
    }

    /// Checks that the applicant may get keys without the operator's approval. `is_strict` is this
    /// node's own setting.
    pub(super) fn check_request(
        &self,
        applicant: Applicant<'_>,
        is_strict: bool,
    ) -> Result<(), KeysRefusal> {
        self.check_grant(applicant)?;
        // Grants also state whether their machine is strict. A thief with that machine's disk can
        // send a false report, but cannot sign a grant.
        let has_strict_grant = self.grants.iter().any(|grant| grant.statement.is_strict);
        if is_strict || has_strict_grant || !self.strict.is_empty() {
            Err(KeysRefusal::Strict)
        } else if !self.is_informed {
            Err(KeysRefusal::Uninformed)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use rustbalance_vault::MasterKey;

    use super::{
        Applicant, KeysKind, KeysRefusal, MasterSigned, Name32, NodeGrant, Unlocked, VaultRecord,
    };

    const NODE: Name32 = Name32([2; 32]);

    /// The address with this port.
    fn at(port: u16) -> SocketAddr {
        ([192, 0, 2, 2], port).into()
    }

    /// A grant of the master key to [`NODE`].
    fn grant(port: u16, at_ms: u64) -> NodeGrant {
        let (machine, kind) = (NODE.0, KeysKind::Master);
        NodeGrant { machine, kind, address: at(port), is_strict: false, at_ms }
    }

    /// The record of an informed node that knows [`NODE`].
    fn record() -> VaultRecord {
        VaultRecord { known: [NODE].into(), is_informed: true, ..VaultRecord::default() }
    }

    /// The decision on a request of [`NODE`] for the master key, from this port.
    fn ask(record: &VaultRecord, master: &MasterKey, port: u16) -> Result<(), KeysRefusal> {
        let (onion, kind) = (&master.onion_address().to_string(), KeysKind::Master);
        record.check_request(Applicant { machine: NODE, address: at(port), onion, kind }, false)
    }

    #[test]
    fn only_the_newest_authentic_grant_counts() {
        let (master, mut record) = (MasterKey::generate(), record());
        let mut forged = MasterSigned::new(&MasterKey::generate(), grant(1, 9));
        forged.onion = master.onion_address().to_string();
        record.note_grant(&forged);
        assert_eq!(ask(&record, &master, 1), Err(KeysRefusal::NoGrant));
        let kind = KeysKind::Credentials;
        record.note_grant(&MasterSigned::new(&master, NodeGrant { kind, ..grant(1, 1) }));
        assert_eq!(ask(&record, &master, 1), Err(KeysRefusal::NoGrant));
        record.note_grant(&MasterSigned::new(&master, grant(2, 3)));
        record.note_grant(&MasterSigned::new(&master, grant(1, 2)));
        assert_eq!(ask(&record, &master, 1), Err(KeysRefusal::NewAddress), "an old disk");
        assert_eq!(ask(&record, &master, 2), Ok(()));
        record.is_informed = false;
        assert_eq!(ask(&record, &master, 2), Err(KeysRefusal::Uninformed));
        record
            .note_grant(&MasterSigned::new(&master, NodeGrant { is_strict: true, ..grant(2, 4) }));
        assert_eq!(ask(&record, &master, 2), Err(KeysRefusal::Strict), "whatever its disk reports");
    }

    #[test]
    fn a_machine_that_any_member_lets_in_again_stays_evicted_until_a_new_grant() {
        let (master, mut record) = (MasterKey::generate(), record());
        let old = MasterSigned::new(&master, grant(1, 1));
        record.note_grant(&old);
        record.set_known([].into(), 5);
        assert_eq!(ask(&record, &master, 1), Err(KeysRefusal::Evicted));
        record.set_known([NODE].into(), 6);
        record.note_grant(&old);
        assert_eq!(ask(&record, &master, 1), Err(KeysRefusal::Evicted));
        record.note_grant(&MasterSigned::new(&master, grant(1, record.latest_ms() + 1)));
        assert_eq!(ask(&record, &master, 1), Ok(()));
    }

    #[test]
    fn made_up_reports_undo_neither_an_eviction_nor_a_strict_setting() {
        let (master, mut record) = (MasterKey::generate(), record());
        record.note_grant(&MasterSigned::new(&master, grant(1, 1)));
        [true, false].into_iter().for_each(|is_strict| record.note_strict(NODE, is_strict));
        assert_eq!(ask(&record, &master, 1), Err(KeysRefusal::Strict));
        record.evict(NODE, 2);
        (0..super::VAULT_EVICTIONS_MAX).for_each(|_| record.evict(Name32(rand::random()), 3));
        assert!(!record.evicted.contains_key(&NODE));
        assert_eq!(ask(&record, &master, 1), Err(KeysRefusal::Evicted));
    }

    #[test]
    fn only_the_master_key_ends_a_lock_and_the_record_outlives_the_process() {
        let (master, directory) = (MasterKey::generate(), tempfile::tempdir().expect("room"));
        let onion = master.onion_address().to_string();
        let mut record = VaultRecord { locked_ms: Some(5), ..record() };
        let mut forged = MasterSigned::new(&MasterKey::generate(), Unlocked { at_ms: 9 });
        forged.onion.clone_from(&onion);
        record.note_unlock(&forged);
        record.note_unlock(&MasterSigned::new(&master, Unlocked { at_ms: 4 }));
        assert!(record.is_locked_by_command(&onion));
        record.note_unlock(&MasterSigned::new(&master, Unlocked { at_ms: 6 }));
        assert!(!record.is_locked_by_command(&onion));
        record.evict(NODE, 7);
        record.store(directory.path()).expect("there is room");
        assert_eq!(VaultRecord::load(directory.path()).expect("the file is valid"), record);
        std::fs::write(VaultRecord::path(directory.path()), "{").expect("there is room");
        assert!(VaultRecord::load(directory.path()).is_err());
    }
}
