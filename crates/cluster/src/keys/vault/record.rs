//! What a node keeps on disk to decide who gets keys (`grants.json`), and that decision. No secret
//! is in it. Times are milliseconds from 1970, raised where needed so that each is later than all
//! that its node had heard of.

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

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VaultRecord {
    /// When this node entered its cluster. Earlier commands are not for it.
    pub(super) joined_ms: Option<u64>,
    /// The machines of the cluster, this one too.
    pub(super) known: BTreeSet<Name32>,
    /// The newest grant of each machine for each onion address.
    pub(super) grants: Vec<MasterSigned<NodeGrant>>,
    /// When machines were evicted. A new ticket does not undo that: any member can make one.
    pub(super) evicted: BTreeMap<Name32, u64>,
    /// The latest eviction for which there was no room. It ends the earlier grants of all machines.
    pub(super) forgotten_ms: Option<u64>,
    /// The machines that have last reported `[vault] rejoin = "approve"`.
    pub(super) strict: BTreeSet<Name32>,
    /// The protections that the other machines have last reported.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) protections: BTreeMap<Name32, ServiceProtections>,
    pub(super) commands: Commands,
    /// When a command has locked this node.
    pub(super) locked_ms: Option<u64>,
    /// The last hand-over of each machine that this node has logged.
    pub(super) logged: BTreeMap<Name32, u64>,
    /// Whether this process knows of all evictions; only its successor in an upgrade reads this.
    pub is_informed: bool,
}

/// A node that asks for the keys of one onion address.
#[derive(Clone, Copy)]
pub(super) struct Applicant<'a> {
    pub(super) machine: Name32,
    /// Where it has answered our call.
    pub(super) address: SocketAddr,
    pub(super) onion: &'a str,
    pub(super) kind: KeysKind,
}

impl VaultRecord {
    /// Where it is kept.
    pub fn path(state_dir: &Path) -> PathBuf {
        state_dir.join("grants.json")
    }

    /// Read the file; an empty record if there is none.
    ///
    /// # Errors
    /// A sentence that names the file. Without the file a node would forget evictions.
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

    pub(super) fn latest_ms(&self) -> u64 {
        let Commands { lock, lock_all, wipe, unlocks } = &self.commands;
        let single = [self.joined_ms, self.locked_ms, self.forgotten_ms, *lock, *lock_all, *wipe];
        let signed = self.grants.iter().map(|one| one.says.at_ms);
        let signed = signed.chain(unlocks.iter().map(|one| one.says.at_ms));
        let all = single.into_iter().flatten().chain(signed).chain(self.evicted.values().copied());
        all.max().unwrap_or(0)
    }

    /// The newest grant of a machine for an onion address.
    pub(super) fn grant(&self, machine: Name32, onion: &str) -> Option<&NodeGrant> {
        let mut all = self.grants.iter();
        all.find(|one| one.says.machine == machine.0 && one.onion == onion).map(|one| &one.says)
    }

    /// Whether an eviction has ended a grant.
    pub(super) fn is_void(&self, grant: &NodeGrant) -> bool {
        self.evicted.get(&Name32(grant.machine)).copied().max(self.forgotten_ms)
            >= Some(grant.at_ms)
    }

    /// Keep a grant, if it is newer than the one that is known, and authentic.
    pub(super) fn note_grant(&mut self, grant: &MasterSigned<NodeGrant>) {
        let before = self.grant(Name32(grant.says.machine), &grant.onion);
        if before.is_none_or(|before| before.at_ms < grant.says.at_ms) && grant.is_authentic() {
            let is_same = |one: &MasterSigned<NodeGrant>| {
                (one.says.machine, &one.onion) == (grant.says.machine, &grant.onion)
            };
            self.grants.retain(|one| !is_same(one));
            self.grants.push(grant.clone());
            if !grant.says.is_strict {
                self.strict.remove(&Name32(grant.says.machine));
            }
        }
    }

    /// When the operator has last unlocked the key of an onion address.
    pub(super) fn unlocked_ms(&self, onion: &str) -> Option<u64> {
        self.commands.unlocks.iter().find(|one| one.onion == onion).map(|one| one.says.at_ms)
    }

    /// Keep an unlock, if it is newer than the one that is known, and authentic.
    pub(super) fn note_unlock(&mut self, unlock: &MasterSigned<Unlocked>) {
        if self.unlocked_ms(&unlock.onion) < Some(unlock.says.at_ms) && unlock.is_authentic() {
            self.commands.unlocks.retain(|one| one.onion != unlock.onion);
            self.commands.unlocks.push(unlock.clone());
        }
    }

    /// Whether a command has locked this node, and no later unlock has ended that for an address.
    pub(super) fn is_locked_by_command(&self, onion: &str) -> bool {
        self.locked_ms > self.unlocked_ms(onion)
    }

    /// A machine was evicted at this time.
    pub(super) fn evict(&mut self, machine: Name32, at_ms: u64) {
        let known = self.evicted.entry(machine).or_default();
        *known = at_ms.max(*known);
        if self.evicted.len() > VAULT_EVICTIONS_MAX {
            let oldest = self.evicted.iter().map(|(one, at_ms)| (*at_ms, *one)).min();
            let forgotten = oldest.and_then(|(_, one)| self.evicted.remove(&one));
            self.forgotten_ms = self.forgotten_ms.max(forgotten);
        }
    }

    /// A machine reports whether it is strict. A stolen disk can report too, so for a machine with
    /// a grant only a newer grant ends that.
    pub(super) fn note_strict(&mut self, machine: Name32, is_strict: bool) {
        if is_strict {
            self.strict.insert(machine);
        } else if self.grants.iter().all(|one| one.says.machine != machine.0) {
            self.strict.remove(&machine);
        }
    }

    /// The cluster has these machines now. Those that it has lost were evicted, at `at_ms` unless
    /// another node has told when.
    pub(super) fn follow(&mut self, known: BTreeSet<Name32>, at_ms: u64) {
        for gone in std::mem::replace(&mut self.known, known.clone()).difference(&known) {
            let mut grants = self.grants.iter().filter(|one| one.says.machine == gone.0);
            if !self.evicted.contains_key(gone) || grants.any(|one| !self.is_void(&one.says)) {
                self.evict(*gone, at_ms);
            }
            self.grants.retain(|one| one.says.machine != gone.0);
            self.strict.remove(gone);
            self.logged.remove(gone);
        }
    }

    /// Whether a node holds a grant for what it asks for, at the address where it has answered.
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

    /// Whether a node gets keys without an approval from this one, which may be strict itself.
    pub(super) fn decide(
        &self,
        applicant: Applicant<'_>,
        is_strict: bool,
    ) -> Result<(), KeysRefusal> {
        self.check_grant(applicant)?;
        // A stolen disk can report another setting than its node had, and cannot sign one.
        let has_signed = self.grants.iter().any(|one| one.says.is_strict);
        match () {
            () if is_strict || has_signed || !self.strict.is_empty() => Err(KeysRefusal::Strict),
            () if !self.is_informed => Err(KeysRefusal::Uninformed),
            () => Ok(()),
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
        record.decide(Applicant { machine: NODE, address: at(port), onion, kind }, false)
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
        record.follow([].into(), 5);
        assert_eq!(ask(&record, &master, 1), Err(KeysRefusal::Evicted));
        record.follow([NODE].into(), 6);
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
        assert_eq!(VaultRecord::load(directory.path()).expect("it was just written"), record);
        std::fs::write(VaultRecord::path(directory.path()), "{").expect("there is room");
        assert!(VaultRecord::load(directory.path()).is_err());
    }
}
