//! What a master key signs for the nodes of its cluster.
//!
//! Any member can write the cluster's state, so only these signatures decide who gets keys. Each
//! message begins with a label of its own. A Tor certificate begins with the byte 1.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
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
    /// The address, with `.onion`.
    pub onion: String,
    /// What is stated.
    pub says: T,
    /// The signature, in Base64.
    signature: String,
}

/// What can be signed.
pub trait Statement {
    /// The message, with its label.
    fn message(&self) -> Vec<u8>;
}

/// A node may have keys, and has had them open at an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeGrant {
    /// The node's identity.
    pub machine: [u8; 32],
    /// What it may have.
    pub kind: KeysKind,
    /// Where it is reached.
    pub address: SocketAddr,
    /// Whether it has `[vault] rejoin = "approve"`.
    pub is_strict: bool,
    /// When this was signed, in milliseconds from 1970: a later grant replaces an earlier one, and
    /// a later eviction ends it.
    pub at_ms: u64,
}

/// The operator has unlocked the key, which ends all earlier locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unlocked {
    /// When, in milliseconds from 1970.
    pub at_ms: u64,
}

impl Statement for NodeGrant {
    fn message(&self) -> Vec<u8> {
        let flags = [u8::from(self.kind == KeysKind::Master), u8::from(self.is_strict)];
        let (label, address) = (b"rustbalance node grant 1\n", self.address.to_string());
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
    pub fn new(master: &MasterKey, says: T) -> MasterSigned<T> {
        let signature = STANDARD.encode(master.sign(&says.message()));
        MasterSigned { onion: master.onion_address().to_string(), says, signature }
    }

    /// Whether the master key of its address has signed it.
    pub fn is_authentic(&self) -> bool {
        let verify = || {
            let address: OnionAddress = self.onion.parse().ok()?;
            let key = ed25519::PublicKey::from_bytes(address.public_key()).ok()?;
            let signature: [u8; 64] = STANDARD.decode(&self.signature).ok()?.try_into().ok()?;
            key.verify(&self.says.message(), &signature.into()).ok()
        };
        verify().is_some()
    }
}

/// 80 bits of a digest of a node's identity, the key of its request and its address.
pub fn approval_code(machine: &[u8; 32], key: &[u8; 32], address: SocketAddr) -> String {
    let (label, address) = (b"rustbalance approval 1\n", address.to_string());
    let digest = Sha3_256::digest([&label[..], machine, key, address.as_bytes()].concat());
    let groups = digest[..10].chunks(2).map(|two| format!("{:02x}{:02x}", two[0], two[1]));
    groups.collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::{KeysKind, MasterKey, MasterSigned, NodeGrant};

    #[test]
    fn no_part_of_a_grant_can_be_changed() {
        let (master, address) = (MasterKey::generate(), ([192, 0, 2, 1], 7400).into());
        let kind = KeysKind::Credentials;
        let says = NodeGrant { machine: [1; 32], kind, address, is_strict: true, at_ms: 5 };
        let grant = MasterSigned::new(&master, says);
        assert!(grant.is_authentic());
        let changes: [fn(&mut MasterSigned<NodeGrant>); 6] = [
            |one| one.says.machine[31] = 2,
            |one| one.says.kind = KeysKind::Master,
            |one| one.says.address.set_port(7401),
            |one| one.says.is_strict = false,
            |one| one.says.at_ms += 1,
            |one| one.onion = MasterKey::generate().onion_address().to_string(),
        ];
        for change in changes {
            let mut changed = grant.clone();
            change(&mut changed);
            assert!(!changed.is_authentic(), "{changed:?}");
        }
    }
}
