//! Statements that a service's master key signs for the nodes of a cluster. `cluster::keys` uses
//! them to decide which nodes get the service's keys.
//!
//! `cluster::keys` trusts only these signatures. It does not trust the cluster's replicated state,
//! because any member can write that state.
//!
//! Each kind of signed message begins with a text label of its own. A message therefore cannot pass
//! for another kind, or for a Tor certificate, which begins with the byte 1.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXLOWER;
use digest::Digest as _;
use serde::{Deserialize, Serialize};
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::ed25519;

use crate::address::OnionAddress;
use crate::key::MasterKey;
use crate::service::KeysKind;

/// A statement about an onion address, with the signature of its master key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterSigned<T> {
    /// The onion address, with the suffix `.onion`.
    pub onion: String,
    /// The statement that is signed.
    #[serde(rename = "says")]
    pub statement: T,
    /// The signature, in Base64.
    signature: String,
}

/// A statement that a master key can sign.
pub trait Statement {
    /// Returns the bytes to sign, which begin with the label of this kind of statement.
    fn message(&self) -> Vec<u8>;
}

/// States that a node may be given the service's keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeGrant {
    /// The node's identity.
    pub machine: [u8; 32],
    /// Whether the node may have the master key, or only credentials for some time periods.
    pub kind: KeysKind,
    /// The address at which other nodes reached the node when it last had the decrypted keys.
    pub address: SocketAddr,
    /// Whether the node has `[vault] rejoin = "approve"`, with which a restarted node gets keys
    /// only after the operator's approval.
    pub is_strict: bool,
    /// When this was signed, in milliseconds from 1970. A later grant replaces this one, and a
    /// later eviction of the node from the cluster revokes it.
    pub at_ms: u64,
}

/// States that the operator has unlocked the key, which cancels all earlier `vault lock` commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unlocked {
    /// The time of the unlock, in milliseconds from 1970.
    pub at_ms: u64,
}

impl Statement for NodeGrant {
    fn message(&self) -> Vec<u8> {
        let flags = [u8::from(self.kind == KeysKind::Master), u8::from(self.is_strict)];
        let label = b"rustbalance node grant 1\n";
        let address = self.address.to_string();
        [&label[..], &self.machine, &flags, &self.at_ms.to_be_bytes(), address.as_bytes()].concat()
    }
}

impl Statement for Unlocked {
    fn message(&self) -> Vec<u8> {
        [&b"rustbalance unlock 1\n"[..], &self.at_ms.to_be_bytes()].concat()
    }
}

impl<T: Statement> MasterSigned<T> {
    /// Sign a statement.
    pub fn new(master: &MasterKey, statement: T) -> MasterSigned<T> {
        let signature = STANDARD.encode(master.sign(&statement.message()));
        MasterSigned { onion: master.onion_address().to_string(), statement, signature }
    }

    /// Whether the signature was made by the master key of the address `onion`.
    pub fn is_authentic(&self) -> bool {
        let verify = || {
            let address: OnionAddress = self.onion.parse().ok()?;
            let key = ed25519::PublicKey::from_bytes(address.public_key()).ok()?;
            let signature: [u8; 64] = STANDARD.decode(&self.signature).ok()?.try_into().ok()?;
            key.verify(&self.statement.message(), &signature.into()).ok()
        };
        verify().is_some()
    }
}

/// Returns the code with which the operator approves a node's request for keys
/// (`rustbalance cluster approve CODE`). The code is 80 bits of a digest of the node's identity,
/// the public key in its request, and its network address.
pub fn approval_code(machine: &[u8; 32], key: &[u8; 32], address: SocketAddr) -> String {
    let label = b"rustbalance approval 1\n";
    let address = address.to_string();
    let digest = Sha3_256::digest([&label[..], machine, key, address.as_bytes()].concat());
    let groups = digest[..10].chunks(2).map(|pair| HEXLOWER.encode(pair));
    groups.collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::{KeysKind, MasterKey, MasterSigned, NodeGrant};

    #[test]
    fn no_part_of_a_grant_can_be_changed() {
        let (master, address) = (MasterKey::generate(), ([192, 0, 2, 1], 7400).into());
        let kind = KeysKind::Credentials;
        let statement = NodeGrant { machine: [1; 32], kind, address, is_strict: true, at_ms: 5 };
        let grant = MasterSigned::new(&master, statement);
        assert!(grant.is_authentic());
        let changes: [fn(&mut MasterSigned<NodeGrant>); 6] = [
            |one| one.statement.machine[31] = 2,
            |one| one.statement.kind = KeysKind::Master,
            |one| one.statement.address.set_port(7401),
            |one| one.statement.is_strict = false,
            |one| one.statement.at_ms += 1,
            |one| one.onion = MasterKey::generate().onion_address().to_string(),
        ];
        for change in changes {
            let mut changed = grant.clone();
            change(&mut changed);
            assert!(!changed.is_authentic(), "{changed:?}");
        }
    }
}
