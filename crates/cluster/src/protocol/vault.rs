//! The messages between the vaults of two nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use rustbalance_vault::KeysKind;
use rustbalance_vault::client_keys::ClientEntries;
use rustbalance_vault::grant::{MasterSigned, NodeGrant, Unlocked, approval_code};
use rustbalance_vault::transfer::TransferPurpose;
use serde::{Deserialize, Serialize};

use crate::command::Name32;

/// A call from one vault to another.
#[derive(Serialize, Deserialize)]
pub(crate) enum VaultCall {
    /// The caller's report, which only prompts a call back; answered with the other one's.
    Report(Box<VaultReport>),
    /// Keys that the other one has asked for; answered with `None`.
    Keys(HandOver),
}

/// The state of a node's vault, for each other node. Nothing in it is secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VaultReport {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    /// Whether it has `[vault] rejoin = "approve"`.
    pub(crate) is_strict: bool,
    /// Whether the keys of a service are locked there.
    pub(crate) is_locked: bool,
    /// Whether the keys of a service are not sealed there, so that no lock affects them.
    pub(crate) has_plain_keys: bool,
    /// Whether its last lock or wipe could not remove a file.
    pub(crate) has_files_left: bool,
    /// The latest time that it has recorded.
    pub(crate) latest_ms: u64,
    pub(crate) grants: Vec<MasterSigned<NodeGrant>>,
    pub(crate) evicted: BTreeMap<Name32, u64>,
    pub(crate) commands: Commands,
    /// When a command has locked this node.
    pub(crate) locked_ms: Option<u64>,
    /// When it has last handed keys over, and to which nodes.
    pub(crate) hand_overs: Vec<(u64, String)>,
    /// The authorized clients of each onion address that has any.
    #[serde(default)]
    pub(crate) clients: BTreeMap<String, ClientEntries>,
    pub(crate) request: Option<KeysRequest>,
    /// Why it does not serve the request of the node that it tells.
    pub(crate) refusal: Option<KeysRefusal>,
}

/// The last command of each kind for the whole cluster, with its time in milliseconds from 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commands {
    /// `vault lock --cluster`.
    pub(crate) lock: Option<u64>,
    /// The same with `--all`.
    pub(crate) lock_all: Option<u64>,
    /// `vault wipe --cluster`.
    pub(crate) wipe: Option<u64>,
    /// `vault unlock`, for each onion address.
    pub(crate) unlocks: Vec<MasterSigned<Unlocked>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeysRequest {
    /// The public key, made for this request, to which the answer is sealed.
    pub(crate) to: Name32,
    /// The onion addresses, and what it wants of each.
    pub(crate) wanted: BTreeMap<String, KeysKind>,
}

impl KeysRequest {
    /// The code for an approval: 80 bits of a digest of the request, the node and its address.
    pub(crate) fn code(&self, machine: Name32, address: SocketAddr) -> String {
        approval_code(&machine.0, &self.to.0, address)
    }

    /// Binds the keys of one address to this request. No two requests have the same key.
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
    /// Its grant is older than its eviction, or it is in the cluster no more.
    #[error("the node was evicted")]
    Evicted,
    /// The node has no grant for the keys that it asks for.
    #[error("the node has no grant for these keys")]
    NoGrant,
    /// Its disk may be stolen.
    #[error("the node has a new address")]
    NewAddress,
    /// The strictest setting holds.
    #[error("a node has [vault] rejoin = \"approve\"")]
    Strict,
    /// The open node may have missed an eviction.
    #[error("the open node has not heard all other nodes since it started or was paused")]
    Uninformed,
    /// A reason of a later version.
    #[serde(other)]
    #[error("the open node refuses; its log says why")]
    Other,
}

impl KeysRefusal {
    /// Whether `cluster approve` overrides it.
    pub(crate) fn yields_to_approval(self) -> bool {
        matches!(self, KeysRefusal::NewAddress | KeysRefusal::Strict | KeysRefusal::Uninformed)
    }
}

/// The answer to a request, with what the receiver has to know to answer others.
#[derive(Serialize, Deserialize)]
pub(crate) struct HandOver {
    pub(crate) keys: Vec<SealedKeys>,
    /// Whether the sender knows of all evictions.
    pub is_informed: bool,
    /// The newest grants that the sender knows.
    pub(crate) grants: Vec<MasterSigned<NodeGrant>>,
    /// The nodes that it knows to be strict.
    pub(crate) strict: BTreeSet<Name32>,
}

/// The keys of one onion address, sealed to a request.
#[derive(Serialize, Deserialize)]
pub(crate) struct SealedKeys {
    /// The receiver's new grant, which says what they are.
    pub(crate) grant: MasterSigned<NodeGrant>,
    /// Whether they come from a sealed file, and so may not be stored in plain.
    pub(crate) is_from_sealed: bool,
    /// The keys, in Base64.
    pub(crate) sealed: String,
}

/// The terms that come with the keys which a ticket grants.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GrantTerms {
    /// The receiver's grant, if the sender has the master key.
    pub grant: Option<MasterSigned<NodeGrant>>,
    /// Whether the keys come from a sealed file, and so may not be stored in plain.
    pub is_from_sealed: bool,
    /// That file, for a master key.
    pub sealed_file: Option<Vec<u8>>,
    /// Whether the sender knows of all evictions, and so tells the receiver of them.
    pub is_informed: bool,
}
