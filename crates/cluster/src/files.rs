//! Reads and writes the two files in the state directory that make a machine a node of a cluster.
//! Their only secret is the machine's own key.
//!
//! | file | contents |
//! |---|---|
//! | `node.key` | the machine's Ed25519 key (PKCS#8 in PEM), readable only by the file's owner |
//! | `cluster.json` | the cluster's ID, its machines' public keys and addresses, and evictions |
//!
//! A new machine needs a ticket to join a cluster. With `cluster.json`, a restarted process rejoins
//! without a ticket.

mod membership_file;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustbalance_types::{file_version, whole_file};
use rustbalance_vault::{KeyError, file};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub(crate) use self::membership_file::MembershipFile;
pub use self::membership_file::WriteState;
use crate::command::{Name32, NamedMachine};
use crate::evictions::Evictions;
use crate::limits::CLUSTER_MACHINES_MAX;
use crate::link::{ClusterId, Identity, pkcs8};
use crate::state::check_lengths;
use crate::ticket::PeerEndpoint;

/// The name of the machine's key file in the state directory.
const KEY_FILE: &str = "node.key";

/// The size limit of the key file. An Ed25519 key in PEM has 119 bytes.
const KEY_BYTES_MAX: usize = 1024;

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file cannot be read, written or removed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The failed operation: "read", "write" or "remove".
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The key file cannot be read or created, or other users have access to it. Such a user could
    /// impersonate the machine.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The file's contents are invalid.
    #[error("{0} is damaged: remove the file, and join again with a new ticket")]
    Damaged(PathBuf),
}

impl FileError {
    fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
        let path = path.to_owned();
        move |source| FileError::Io { action, path, source }
    }
}

/// Loads the machine's identity key. Generates and stores a key if the file does not exist.
///
/// # Errors
/// [`FileError`].
pub fn identity(state_dir: &Path) -> Result<Identity, FileError> {
    let path = state_dir.join(KEY_FILE);
    let damaged = || FileError::Damaged(path.clone());
    let text = match file::read(&path, KEY_BYTES_MAX) {
        Ok((text, _)) => text,
        Err(KeyError::Missing { .. }) => {
            let seed: Zeroizing<[u8; 32]> = Zeroizing::new(rand::random());
            let body = Zeroizing::new(STANDARD.encode(&*pkcs8(&seed)));
            let text = ["-----BEGIN PRIVATE KEY-----", &body, "-----END PRIVATE KEY-----", ""];
            let text = Zeroizing::new(text.join("\n").into_bytes());
            file::create_new(&path, &text)?;
            text
        }
        Err(error) => return Err(error.into()),
    };
    let der = PrivatePkcs8KeyDer::from_pem_slice(&text).map_err(|_| damaged())?;
    Identity::from_pkcs8(der.secret_pkcs8_der()).map_err(|_| damaged())
}

/// Checks that the machine's key file is usable, if it exists. Creates no key.
///
/// # Errors
/// [`FileError`].
pub fn check_identity(state_dir: &Path) -> Result<(), FileError> {
    if state_dir.join(KEY_FILE).exists() { identity(state_dir).map(drop) } else { Ok(()) }
}

/// The contents of `cluster.json`: the cluster of which this machine was last a member. The vaults'
/// reports carry them too, so that every machine hears of every admission and eviction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMembership {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The Raft log index of the last change of members or voters.
    pub changed: u64,
    /// The endpoints (key and addresses) of the cluster's machines, including absent machines that
    /// may rejoin. This machine can rejoin through any of them that is a member.
    #[serde(rename = "doors")]
    pub(crate) endpoints: Vec<PeerEndpoint>,
    /// The keys of the machines that may rejoin without a ticket, even if they have no endpoint.
    #[serde(default)]
    pub known: Vec<Name32>,
    /// The keys of the machines that vote in Raft.
    pub(crate) voters: Vec<Name32>,
    /// The names of the cluster's machines, both of members and of absent machines.
    #[serde(default)]
    pub names: Vec<NamedMachine>,
    /// If the cluster has replaced an earlier cluster: the machines of that earlier cluster that
    /// did not answer then, and have not joined since.
    #[serde(default)]
    pub lost: Vec<NamedMachine>,
    /// The evictions. No other field has a machine that is evicted.
    #[serde(default, skip_serializing_if = "Evictions::is_empty")]
    pub(crate) evictions: Evictions,
}

impl StoredMembership {
    /// Returns the machines that may rejoin without a ticket. Also takes them from the endpoints,
    /// because a file of an earlier version has no field `known`.
    pub fn known(&self) -> BTreeSet<Name32> {
        self.endpoints
            .iter()
            .map(|endpoint| endpoint.machine)
            .chain(self.known.iter().copied())
            .collect()
    }

    /// Adds the evictions and the machines of `other`, with the addresses and names that this
    /// membership lacks. Nothing is lost if `other` knows less.
    pub(crate) fn merge(&mut self, other: &StoredMembership) {
        self.evictions.merge(&other.evictions);
        self.remove_evicted();
        let mut known = self.known();
        for machine in other.known() {
            let is_full = !known.contains(&machine) && known.len() >= CLUSTER_MACHINES_MAX;
            if is_full || self.evictions.is_evicted(machine) {
                continue;
            }
            if known.insert(machine) {
                self.known.push(machine);
            }
            if self.endpoints.iter().all(|endpoint| endpoint.machine != machine) {
                let theirs = other.endpoints.iter().find(|endpoint| endpoint.machine == machine);
                let valid =
                    theirs.filter(|endpoint| check_lengths("", &endpoint.addresses).is_ok());
                self.endpoints.extend(valid.cloned());
            }
            if self.names.iter().all(|named| named.machine != machine) {
                let theirs = other.names.iter().find(|named| named.machine == machine);
                let valid = theirs.filter(|named| check_lengths(&named.name, &[]).is_ok());
                self.names.extend(valid.cloned());
            }
        }
    }

    pub(crate) fn remove_evicted(&mut self) {
        let stays = |machine: &Name32| !self.evictions.is_evicted(*machine);
        self.endpoints.retain(|endpoint| stays(&endpoint.machine));
        self.known.retain(stays);
        self.voters.retain(stays);
        self.names.retain(|named| stays(&named.machine));
        self.lost.retain(|named| stays(&named.machine));
    }

    /// Reads `cluster.json`, if it exists.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn load(state_dir: &Path) -> Result<Option<StoredMembership>, FileError> {
        let path = membership_path(state_dir);
        match file_version::read(&path) {
            Ok(text) => {
                serde_json::from_slice(&text).map(Some).map_err(|_| FileError::Damaged(path))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(FileError::io("read", &path)(error)),
        }
    }

    /// Replaces `cluster.json`.
    ///
    /// # Errors
    /// [`FileError`]; the previous file is then unchanged.
    pub fn store(&self, state_dir: &Path) -> Result<(), FileError> {
        let path = membership_path(state_dir);
        let text = serde_json::to_vec_pretty(self).map_err(io::Error::from);
        let written = text.and_then(|text| file_version::replace(&path, &text));
        written.map_err(FileError::io("write", &path))
    }

    /// Removes `cluster.json`. Called when this machine has left the cluster, or was evicted.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn forget(state_dir: &Path) -> Result<(), FileError> {
        let path = membership_path(state_dir);
        let removed = file_version::remove(&path).and_then(|()| whole_file::sync_name(&path));
        removed.map_err(FileError::io("remove", &path))
    }
}

/// Returns the membership of a cluster that has only `machine`. A node that starts with it founds
/// that cluster at once.
pub fn sole_membership(machine: Name32, addresses: Vec<String>) -> StoredMembership {
    StoredMembership {
        cluster: rand::random(),
        endpoints: vec![PeerEndpoint { machine, addresses }],
        known: vec![machine],
        voters: vec![machine],
        ..StoredMembership::default()
    }
}

fn membership_path(state_dir: &Path) -> PathBuf {
    state_dir.join("cluster.json")
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::{FileError, StoredMembership, identity};
    use crate::command::{Name32, NamedMachine};
    use crate::ticket::PeerEndpoint;

    #[test]
    fn a_machine_keeps_its_identity_and_nobody_else_can_read_it() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let first = identity(directory.path()).expect("it is made").public();
        assert_eq!(identity(directory.path()).expect("it is read").public(), first);
        let other = tempfile::tempdir().expect("a temporary directory");
        assert_ne!(identity(other.path()).expect("it is made").public(), first);

        let path = directory.path().join("node.key");
        let exposed = std::fs::set_permissions(&path, Permissions::from_mode(0o640));
        exposed.expect("it is ours");
        assert!(matches!(identity(directory.path()), Err(FileError::Key(_))));
        std::fs::remove_file(&path).expect("it is there");
        std::fs::write(&path, "-----BEGIN PRIVATE KEY-----\nAAAA\n").expect("there is room");
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("it is ours");
        assert!(matches!(identity(directory.path()), Err(FileError::Damaged(_))));
    }

    #[test]
    fn where_it_was_a_member_is_kept_until_it_leaves() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        assert_eq!(StoredMembership::load(directory.path()).expect("there is none"), None);
        let addresses = vec!["192.0.2.1:7000".to_owned()];
        let endpoints = vec![PeerEndpoint { machine: Name32([1; 32]), addresses }];
        let voters = vec![Name32([1; 32])];
        let names = vec![NamedMachine { machine: Name32([1; 32]), name: "node-a".to_owned() }];
        let known = vec![Name32([2; 32])];
        let mut membership =
            StoredMembership { endpoints, known, voters, names, ..StoredMembership::default() };
        membership.evictions.add(Name32([3; 32]), u64::MAX);
        assert_eq!(membership.known().len(), 2);
        membership.store(directory.path()).expect("there is room");
        let read = StoredMembership::load(directory.path()).expect("it was just written");
        assert_eq!(read, Some(membership));
        StoredMembership::forget(directory.path()).expect("it is there");
        StoredMembership::forget(directory.path()).expect("it may be gone");
        assert_eq!(StoredMembership::load(directory.path()).expect("there is none"), None);
        std::fs::write(directory.path().join("cluster.json"), "{").expect("there is room");
        assert!(matches!(StoredMembership::load(directory.path()), Err(FileError::Damaged(_))));
    }
}
