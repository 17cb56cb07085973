//! A real [`ClusterVault`] on top of a mock key store, for the tests of [`crate::access`]. The mock
//! records each lock, wipe and installation of keys, so a test can see whether a message from
//! another node had an effect.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::client_keys::{ClientEntries, ClientEntry, generate};
use rustbalance_vault::grant::{MasterSigned, NodeGrant};
use rustbalance_vault::transfer::{ReceiverKey, seal};
use rustbalance_vault::{KeysKind, Locked, MasterKey, ServiceKeys};

use super::{ClusterVault, LocalKeys, LocalService, LockOrWipe, VaultHost};
use crate::command::Name32;
use crate::keys::join::HostServices;
use crate::keys::join::tests::Shop;
use crate::keys::{Handed, NotGiven};
use crate::protocol::Request;
use crate::protocol::vault::{
    DiskReport, GrantTerms, HandOver, SealedKeys, StoredKeys, VaultCall, VaultKeyRequest,
    VaultReport, WriteState,
};
use crate::raft::Peer;
use crate::raft::network::{Asker, MemberClient};
use crate::services::Configured;
use crate::ticket::Grant;

/// A mock key store with one service, `shop`, whose master key is either unlocked or locked.
pub(crate) struct TestKeys {
    keys: Arc<ServiceKeys>,
    clients: Mutex<ClientEntries>,
    /// The locks and wipes that were carried out. `None` stands for an installation of keys.
    events: Mutex<Vec<Option<LockOrWipe>>>,
    vault: OnceLock<Weak<ClusterVault>>,
}

/// A vault without background tasks. It contacts other nodes only when a test makes it do so.
pub(crate) struct TestVault {
    vault: Arc<ClusterVault>,
    pub(crate) keys: Arc<TestKeys>,
}

impl std::fmt::Debug for TestKeys {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("TestKeys")
    }
}

impl LocalKeys for TestKeys {
    fn local_services(&self) -> Vec<LocalService> {
        vec![LocalService {
            name: "shop".to_owned(),
            onion: self.keys.onion_address().to_string(),
            keys: Arc::clone(&self.keys),
            is_sealed: true,
            is_memory_only: false,
            needs_keys: false,
            takes_credentials: false,
            clients: Some(self.clients.lock().clone()),
        }]
    }

    fn is_strict(&self) -> bool {
        false
    }

    fn keys_for(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven> {
        self.give(service, grant)
    }

    fn sealed_file(&self, _: &str) -> Result<Vec<u8>, NotGiven> {
        Ok(Vec::new())
    }

    fn accept(&self, _: &Handed, _: &GrantTerms, _: &dyn Fn() -> bool) -> Result<(), NotGiven> {
        self.events.lock().push(None);
        Ok(())
    }

    fn merge_clients(&self, _: &str, theirs: &ClientEntries) {
        self.clients.lock().extend(theirs.clone());
    }

    fn obey(&self, command: LockOrWipe) -> Result<(), NotGiven> {
        self.events.lock().push(Some(command));
        Ok(())
    }

    fn disk(&self) -> DiskReport {
        DiskReport { keys: StoredKeys::Sealed, write: WriteState::Stored }
    }
}

impl HostServices for TestKeys {
    fn services(&self) -> Vec<Configured> {
        Shop.services()
    }

    fn give(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven> {
        Shop.give(service, grant)
    }

    fn vault(&self) -> Option<Arc<ClusterVault>> {
        self.vault.get()?.upgrade()
    }
}

impl TestVault {
    /// Creates the vault of `host`. The key `master` is unlocked if `is_open`, and else locked.
    pub(crate) fn new(host: VaultHost, master: &MasterKey, is_open: bool) -> TestVault {
        let keys = if is_open {
            MasterKey::from_tor_file_bytes(&master.to_tor_file_bytes())
                .expect("a key reads its own file")
                .into()
        } else {
            ServiceKeys::Locked(Locked {
                address: master.onion_address(),
                kind: KeysKind::Master,
                since: clock::wall(),
                all: true,
                stored: None,
            })
        };
        let keys = Arc::new(TestKeys {
            keys: Arc::new(keys),
            clients: Mutex::default(),
            events: Mutex::default(),
            vault: OnceLock::new(),
        });
        let vault = ClusterVault::new(host, keys.clone()).expect("the record is readable");
        let vault = Arc::new(vault);
        keys.vault.get_or_init(|| Arc::downgrade(&vault));
        TestVault { vault, keys }
    }

    /// Does the vault's periodic work once: reads `cluster.json`, signs this node's grant (its
    /// permission to have the key) if the key is unlocked, and writes `grants.json`.
    pub(crate) fn poll(&self) {
        self.vault.reload_membership();
        self.vault.refresh_grants_and_request();
        self.vault.store().expect("there is room");
    }

    /// Sends a message to `receiver`, and lets `receiver` call this vault back. Returns whether
    /// `receiver` has acted on the message. `row` selects the message: it names a row of the table
    /// "Who may send what" in `docs/reference/cluster.md`.
    pub(crate) async fn has_effect(&self, row: &str, receiver: &TestVault) -> bool {
        let at_ms = receiver.vault.state().timestamp().max(clock::unix_ms()) + 1;
        // A client name or machine key that the receiver can learn only from this message.
        let marker = Name32(rand::random());
        match row {
            "clients" => {
                let entry = ClientEntry::default().changed(Some(generate().0), false, at_ms);
                self.keys.merge_clients("", &[(String::from(marker), entry)].into());
            }
            "eviction" => self.vault.state().record.evict(marker, at_ms),
            "lock" => self.vault.state().record.commands.lock = Some(at_ms),
            "wipe" => self.vault.state().record.commands.wipe = Some(at_ms),
            "request for keys" => drop(self.ask_for_keys()),
            "keys" => self.hand_over(receiver, at_ms).await,
            _ => panic!("the row {row:?} has no test"),
        }
        let _ = self.vault.call(receiver.vault.me(), &mut None).await;
        let _ = receiver.vault.call(self.vault.me(), &mut None).await;
        self.vault.state().request = None;
        let events = std::mem::take(&mut *receiver.keys.events.lock());
        let clients = receiver.keys.clients.lock();
        let mut state = receiver.vault.state();
        !events.is_empty()
            || clients.contains_key(&String::from(marker))
            || state.record.evicted.contains_key(&marker)
            || !std::mem::take(&mut state.hand_overs).is_empty()
    }

    /// Adds a request for the master key to this vault's reports, and returns the request.
    fn ask_for_keys(&self) -> VaultKeyRequest {
        let key = Arc::new(ReceiverKey::generate());
        let wanted = [(self.keys.keys.onion_address().to_string(), KeysKind::Master)].into();
        let request = VaultKeyRequest {
            to: Name32(*key.public()),
            wanted,
            takes_credentials: [].into(),
            obeys_memory_only: true,
        };
        self.vault.state().request = Some((request.clone(), key));
        request
    }

    /// Makes `receiver` request the master key, and sends it an answer. If this vault is locked, it
    /// forges the answer's grant by signing it with a random key.
    async fn hand_over(&self, receiver: &TestVault, at_ms: u64) {
        let request = receiver.ask_for_keys();
        let onion = self.keys.keys.onion_address().to_string();
        let machine = receiver.vault.me();
        let address = receiver.vault.host.address;
        let kind = KeysKind::Master;
        let unsigned = NodeGrant { machine: machine.0, kind, address, is_strict: false, at_ms };
        let mut grant = match &*self.keys.keys {
            ServiceKeys::Master(master) => MasterSigned::new(master, unsigned),
            _ => MasterSigned::new(&MasterKey::generate(), unsigned),
        };
        grant.onion.clone_from(&onion);
        let me = self.vault.me();
        let sealed = seal(&request.to.0, &request.purpose(&me, &machine, &onion), b"the key");
        let sealed = STANDARD.encode(sealed.expect("the request has a valid key"));
        let keys = vec![SealedKeys { grant, is_from_sealed: true, is_memory_only: false, sealed }];
        let sent = HandOver {
            keys,
            credentials: Vec::new(),
            is_informed: false,
            grants: Vec::new(),
            strict: [].into(),
        };
        let asker = Asker { identity: self.vault.host.identity.clone(), cluster: [0; 16], id: 0 };
        let peer = Peer { machine, addresses: vec![address.to_string()] };
        let mut client = MemberClient::new(Arc::new(asker), 0, peer);
        let call = Request::Vault(VaultCall::Keys(sent));
        let _ = client.ask::<Option<VaultReport>>(&call, Duration::from_secs(60)).await;
        receiver.vault.state().request = None;
    }
}
