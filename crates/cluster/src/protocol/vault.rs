//! The messages between the vaults of two nodes. Through these messages, a node whose keys are
//! locked gets them from a node whose keys are unlocked.
//!
//! *Sealed* means encrypted, either in a file or to the public key in a request.
//!
//! All times are in milliseconds since the Unix epoch. After a wrong clock, the timestamps of
//! events may be far ahead of the real time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use rustbalance_vault::KeysKind;
use rustbalance_vault::client_keys::ClientEntries;
use rustbalance_vault::grant::{MasterSigned, NodeGrant, Unlocked, approval_code};
use rustbalance_vault::transfer::TransferPurpose;
use serde::{Deserialize, Serialize};

use crate::command::Name32;
use crate::files::StoredMembership;
pub use crate::files::WriteState;

/// A call from one vault to another.
#[derive(Serialize, Deserialize)]
pub(crate) enum VaultCall {
    /// The caller's report; answered with the receiver's report. The receiver does not trust the
    /// report in an incoming call. To get a report that it trusts, it calls back at the address
    /// that it has stored for the caller.
    Report(Box<VaultReport>),
    /// Keys that the receiver has asked for; answered with `None`.
    Keys(HandOver),
}

/// The state of a node's vault, which the node sends to every other node. Nothing in it is secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VaultReport {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    /// Whether the node has `[vault] rejoin = "approve"`. With that setting, the operator must
    /// approve a request for keys with `cluster approve`.
    pub(crate) is_strict: bool,
    /// Whether any service of the node has locked keys, and no valid credentials from another node.
    pub(crate) is_locked: bool,
    /// Whether the node stores the keys of a service unencrypted, so that they cannot be locked.
    pub(crate) has_plain_keys: bool,
    /// Whether `disk` has a failed write. Release 0.6.0 requires this field.
    pub(crate) has_files_left: bool,
    /// The latest time of any grant, eviction or command that the node has recorded.
    pub(crate) latest_ms: u64,
    /// The node's own grants.
    pub(crate) grants: Vec<MasterSigned<NodeGrant>>,
    /// The machines that were evicted from the cluster, each with the time of its eviction.
    pub(crate) evicted: BTreeMap<Name32, u64>,
    pub(crate) commands: Commands,
    /// When an operator's command locked the node's keys.
    pub(crate) locked_ms: Option<u64>,
    /// The node's latest transfers of keys to other nodes, each as its time and its receiver.
    pub(crate) hand_overs: Vec<(u64, String)>,
    /// The authorized clients of each onion address that has any.
    pub(crate) clients: BTreeMap<String, ClientEntries>,
    /// The node's request for the keys that it lacks, if any.
    pub(crate) request: Option<VaultKeyRequest>,
    /// Why the sender of this report refuses the receiver's key request.
    pub(crate) refusal: Option<KeysRefusal>,
    /// How the sender would answer the receiver's request for keys after a restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) next_answers: NextAnswers,
    /// The keys that the node can hand on, by onion address.
    pub(crate) held: BTreeMap<String, HeldKeys>,
    /// The machines that the node counts as its cluster.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) known: BTreeSet<Name32>,
    /// The state of the node's disk.
    pub(crate) disk: DiskReport,
    /// The node's `cluster.json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) membership: Option<StoredMembership>,
    /// The timestamps of the locks and wipes that unlocks have lifted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lifted: Option<BTreeSet<u64>>,
}

/// Whether a node would send its keys without the operator's approval, by onion address.
pub(crate) type NextAnswers = BTreeMap<String, Result<(), KeysRefusal>>;

/// The state of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The least protected service keys on the disk.
    pub keys: StoredKeys,
    /// Whether the disk has the node's members, evictions, locks, wipes and authorized clients.
    pub write: WriteState,
}

/// The protection of the keys on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredKeys {
    /// There are none.
    None,
    /// All are encrypted.
    Sealed,
    /// One is not encrypted.
    Plain,
}

impl VaultReport {
    /// Returns the keys of an onion address that the node can hand on.
    pub(crate) fn held_keys(&self, onion: &str) -> HeldKeys {
        self.held.get(onion).copied().unwrap_or(HeldKeys::Nothing)
    }
}

/// The keys of one onion address that a node can hand on. The variants are ordered from least to
/// most useful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum HeldKeys {
    Nothing,
    /// Credentials that end at this time.
    Credentials(u64),
    Master,
}

/// The operator's commands that apply to the whole cluster. Each field has the time at which that
/// command was last given.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commands {
    /// `vault lock --cluster`.
    pub(crate) lock: Option<u64>,
    /// `vault lock --cluster --all`.
    pub(crate) lock_all: Option<u64>,
    /// `vault wipe --cluster`.
    pub(crate) wipe: Option<u64>,
    /// The last `vault unlock` of each onion address, as a signed statement.
    pub(crate) unlocks: Vec<MasterSigned<Unlocked>>,
}

/// A locked node's request for service keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VaultKeyRequest {
    /// The public key, made for this request, to which the answer is sealed.
    pub(crate) to: Name32,
    /// The kind of keys that the node wants, by onion address.
    pub(crate) wanted: BTreeMap<String, KeysKind>,
    /// The onion addresses for which the node also takes [`SealedCredentials`], if they end later
    /// than its own.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) takes_credentials: BTreeSet<String>,
    /// Always `true`. Release 0.6.0 requires this field.
    pub(crate) obeys_memory_only: bool,
}

impl VaultKeyRequest {
    /// The code that the operator gives to `cluster approve`: 80 bits of a digest of the request,
    /// the node and its address.
    pub(crate) fn code(&self, machine: Name32, address: SocketAddr) -> String {
        approval_code(&machine.0, &self.to.0, address)
    }

    /// The context that binds the encrypted keys of `onion` to this request. The request's public
    /// key is the nonce, since no two requests have the same key.
    pub(crate) fn purpose<'a>(
        &'a self,
        sender: &'a Name32,
        receiver: &'a Name32,
        onion: &'a str,
    ) -> TransferPurpose<'a> {
        let sender = &sender.0;
        let receiver = &receiver.0;
        TransferPurpose { cluster: b"vault", sender, receiver, contents: onion, nonce: &self.to.0 }
    }
}

/// Why a node gets no keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum KeysRefusal {
    /// The node's grant is older than its eviction, or the node is no longer in the cluster.
    #[error("the node was evicted")]
    Evicted,
    /// The node has no grant for the keys that it asks for.
    #[error("the node has no grant for these keys")]
    NoGrant,
    /// The node asks from a new address, so its disk may have been stolen.
    #[error("the node has a new address")]
    NewAddress,
    /// A node requires approval, and the strictest setting applies to the whole cluster.
    #[error("a node has [vault] rejoin = \"approve\"")]
    Strict,
    /// The unlocked ("open") node, which would give the keys, may have missed an eviction.
    #[error("the open node has not heard all other nodes since it started or was paused")]
    Uninformed,
    /// A reason that only a later version knows.
    #[serde(other)]
    #[error("the open node refuses; its log says why")]
    Other,
}

impl KeysRefusal {
    /// Whether `cluster approve` overrides this refusal.
    pub(crate) fn is_lifted_by_approval(self) -> bool {
        matches!(self, KeysRefusal::NewAddress | KeysRefusal::Strict | KeysRefusal::Uninformed)
    }
}

/// The answer to a key request. With the keys, the receiver can answer the key requests of other
/// nodes. The other fields have the data that it needs to decide on those requests.
#[derive(Serialize, Deserialize)]
pub(crate) struct HandOver {
    pub(crate) keys: Vec<SealedKeys>,
    /// Credentials for the onion addresses whose master key the sender does not have unlocked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) credentials: Vec<SealedCredentials>,
    /// Whether the sender knows of all evictions.
    pub(crate) is_informed: bool,
    /// The newest grants that the sender knows.
    pub(crate) grants: Vec<MasterSigned<NodeGrant>>,
    /// The nodes that the sender knows to have `[vault] rejoin = "approve"`.
    pub(crate) strict: BTreeSet<Name32>,
}

/// The keys of one onion address, encrypted to the public key in a request.
#[derive(Serialize, Deserialize)]
pub(crate) struct SealedKeys {
    /// The receiver's new grant. It also states which keys these are.
    pub(crate) grant: MasterSigned<NodeGrant>,
    /// Whether the keys come from a sealed file, and so must not be stored unsealed.
    pub(crate) is_from_sealed: bool,
    /// Whether the master key comes from a program's memory, so that nothing may be stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_memory_only: bool,
    /// The encrypted keys, in Base64.
    pub(crate) sealed: String,
}

/// The credentials of one onion address, encrypted to the public key in a request. They come
/// without a new grant, because their sender cannot sign one.
#[derive(Serialize, Deserialize)]
pub(crate) struct SealedCredentials {
    pub(crate) onion: String,
    /// Whether the credentials come from a sealed key, and so must not be stored unsealed.
    pub(crate) is_from_sealed: bool,
    /// Whether the master key comes from a program's memory, so that nothing may be stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_memory_only: bool,
    /// Whether the sender knows of all evictions, or has these credentials from a node that did.
    pub(crate) is_informed: bool,
    /// The encrypted credentials, in Base64.
    pub(crate) sealed: String,
}

/// The data that a joining machine receives with the keys to which its ticket entitles it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GrantTerms {
    /// The receiver's grant, if the sender has the master key.
    pub grant: Option<MasterSigned<NodeGrant>>,
    /// Whether the keys come from a sealed file, and so must not be stored unsealed.
    pub is_from_sealed: bool,
    /// Whether the master key comes from a program's memory, so that nothing may be stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_memory_only: bool,
    /// The contents of the sender's sealed key file, if the keys are a master key.
    pub sealed_file: Option<Vec<u8>>,
    /// Whether the sender knows of all evictions. If so, the receiver counts as knowing them too.
    pub is_informed: bool,
}
