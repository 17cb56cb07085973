//! Nodes that hand credentials on. The tests carry the reports and keys between real vaults, so
//! they need no socket.

mod partitions;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::sync::Mutex;
use rustbalance_vault::client_keys::ClientEntries;
use rustbalance_vault::grant::{MasterSigned, NodeGrant};
use rustbalance_vault::{Credentials, KeysKind, Locked, MasterKey, ServiceKeys, Window};
use tempfile::TempDir;
use zeroize::Zeroizing;

use super::{ClusterVault, KeysRisk, LocalKeys, LocalService, LockOrWipe, VaultHost};
use crate::command::Name32;
use crate::files::StoredMembership;
use crate::keys::{Handed, NotGiven};
use crate::limits::{VAULT_START_KEYS_SECONDS_MAX, VAULT_START_REPORTS_SECONDS_MAX};
use crate::link::tests::identity;
use crate::protocol::vault::{
    DiskReport, GrantTerms, KeysRefusal, StoredKeys, VaultReport, WriteState,
};
use crate::ticket::{Grant, PeerEndpoint};

/// The keys of one service, which come from a sealed file or from a program.
struct MemoryKeys {
    keys: Mutex<Arc<ServiceKeys>>,
    is_memory_only: Mutex<bool>,
}

impl MemoryKeys {
    fn get(&self) -> Arc<ServiceKeys> {
        Arc::clone(&self.keys.lock())
    }

    fn set(&self, keys: ServiceKeys) {
        *self.keys.lock() = Arc::new(keys);
    }
}

impl LocalKeys for MemoryKeys {
    fn local_services(&self) -> Vec<LocalService> {
        let keys = self.get();
        let needs_keys = matches!(*keys, ServiceKeys::Locked(_));
        vec![LocalService {
            name: "shop".to_owned(),
            onion: keys.onion_address().to_string(),
            is_sealed: true,
            is_memory_only: *self.is_memory_only.lock(),
            needs_keys,
            takes_credentials: needs_keys && keys.until().is_none(),
            clients: None,
            keys,
        }]
    }

    fn is_strict(&self) -> bool {
        false
    }

    fn keys_for(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven> {
        let keys = self.get();
        let copy = |held: &Credentials| Zeroizing::new(held.as_bytes().to_vec());
        let (kind, contents) = match (&*keys, grant) {
            (ServiceKeys::Master(key), Grant::Master) => {
                (KeysKind::Master, key.to_tor_file_bytes())
            }
            (ServiceKeys::Credentials(held), Grant::Credentials) => {
                (KeysKind::Credentials, copy(held))
            }
            (ServiceKeys::Locked(Locked { stored: Some(held), .. }), Grant::Credentials) => {
                (KeysKind::Credentials, copy(held.as_ref()))
            }
            _ => panic!("{grant:?} is asked of {keys:?}"),
        };
        Ok(Handed { service: service.to_owned(), kind, contents })
    }

    fn sealed_file(&self, _: &str) -> Result<Vec<u8>, NotGiven> {
        Ok(Vec::new())
    }

    fn accept(
        &self,
        handed: &Handed,
        terms: &GrantTerms,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), NotGiven> {
        assert!(terms.is_from_sealed && is_wanted());
        *self.is_memory_only.lock() = terms.is_memory_only;
        let before = self.get();
        let credentials = || Credentials::from_bytes(handed.contents.clone()).expect("they parse");
        self.set(match (handed.kind, &*before) {
            (KeysKind::Master, _) => {
                MasterKey::from_tor_file_bytes(&handed.contents).expect("it parses").into()
            }
            (_, ServiceKeys::Locked(locked)) if locked.kind == KeysKind::Master => {
                let stored = Some(Arc::new(credentials()));
                ServiceKeys::Locked(Locked { stored, ..locked.clone() })
            }
            _ => ServiceKeys::Credentials(credentials()),
        });
        Ok(())
    }

    fn merge_clients(&self, _: &str, _: &ClientEntries) {}

    fn obey(&self, _: LockOrWipe) -> Result<(), NotGiven> {
        Ok(())
    }

    fn disk(&self) -> DiskReport {
        DiskReport { keys: StoredKeys::Sealed, write: WriteState::Stored }
    }
}

/// A machine and its current process.
struct TestNode {
    number: u8,
    state_dir: TempDir,
    keys: Arc<MemoryKeys>,
    vault: ClusterVault,
}

fn address(number: u8) -> SocketAddr {
    ([192, 0, 2, number], 7400).into()
}

fn copy_of(master: &MasterKey) -> ServiceKeys {
    MasterKey::from_tor_file_bytes(&master.to_tor_file_bytes()).expect("it parses").into()
}

fn derived_from(master: &MasterKey, window: Window) -> ServiceKeys {
    ServiceKeys::Credentials(Credentials::derive(master, window).expect("the key can be blinded"))
}

fn window() -> Window {
    Window::new(clock::wall(), 2, 1440, 720).expect("it is in range")
}

fn start_vault(number: u8, state_dir: &TempDir, keys: &Arc<MemoryKeys>) -> ClusterVault {
    let host = VaultHost {
        identity: identity(number),
        name: format!("node-{number}"),
        address: address(number),
        state_dir: state_dir.path().to_owned(),
    };
    ClusterVault::new(host, keys.clone()).expect("the record is readable")
}

impl TestNode {
    /// One of three nodes, with these keys and a grant for them.
    fn new(number: u8, master: &MasterKey, keys: ServiceKeys) -> TestNode {
        let state_dir = tempfile::tempdir().expect("a temporary directory");
        let endpoint = |number: u8| PeerEndpoint {
            machine: identity(number).public(),
            addresses: vec![address(number).to_string()],
        };
        let membership = StoredMembership {
            endpoints: (1..=3).map(endpoint).collect(),
            ..StoredMembership::default()
        };
        membership.store(state_dir.path()).expect("the directory is writable");
        let grant = NodeGrant {
            machine: identity(number).public().0,
            kind: keys.kind(),
            address: address(number),
            is_strict: false,
            at_ms: 1,
        };
        let keys = Arc::new(MemoryKeys {
            keys: Mutex::new(Arc::new(keys)),
            is_memory_only: Mutex::default(),
        });
        let vault = start_vault(number, &state_dir, &keys);
        vault.state().record.note_grant(&MasterSigned::new(master, grant));
        let node = TestNode { number, state_dir, keys, vault };
        node.poll();
        node
    }

    fn me(&self) -> Name32 {
        self.vault.me()
    }

    fn onion(&self) -> String {
        self.keys.get().onion_address().to_string()
    }

    fn poll(&self) {
        self.vault.reload_membership();
        self.vault.refresh_grants_and_request();
        self.vault.store().expect("there is room");
    }

    /// Starts a new process, whose keys are locked.
    fn restart(&mut self) {
        self.poll();
        let before = self.keys.get();
        self.keys.set(ServiceKeys::Locked(Locked {
            address: before.onion_address(),
            kind: before.kind(),
            since: clock::wall(),
            all: true,
            stored: None,
        }));
        self.vault = start_vault(self.number, &self.state_dir, &self.keys);
        self.poll();
    }

    /// Handles this report of `other`, and sends it the keys that it may have.
    fn answer(&self, other: &TestNode, report: &VaultReport) {
        let services = self.keys.local_services();
        self.vault.state().note_report(other.me(), report, &services);
        self.vault.reload_membership();
        if let Some(sent) = self.vault.build_hand_over(other.me(), report) {
            other.vault.install_keys(self.me(), &sent);
        }
        other.poll();
    }

    fn call(&self, other: &TestNode) {
        self.answer(other, &other.vault.report(self.me()));
    }

    /// Whether the node expects keys, so many seconds after its start.
    fn expects_keys(&self, seconds: u64) -> bool {
        let started_at = self.vault.state().started_at;
        self.vault.expects_keys(started_at + Duration::from_secs(seconds))
    }

    fn has_credentials(&self) -> bool {
        self.keys.get().until().is_some()
    }
}

fn call_all(nodes: &[TestNode]) {
    for caller in nodes {
        for other in nodes.iter().filter(|other| other.number != caller.number) {
            caller.call(other);
        }
    }
}

/// Three informed nodes. The first has the master key, and the others have credentials.
fn cluster(master: &MasterKey) -> [TestNode; 3] {
    let window = window();
    let nodes = [1, 2, 3].map(|number| {
        let keys = if number == 1 { copy_of(master) } else { derived_from(master, window) };
        TestNode::new(number, master, keys)
    });
    call_all(&nodes);
    nodes
}

#[test]
fn credentials_outlive_a_rolling_restart_and_all_nodes_ask_for_an_unlock() {
    let master = MasterKey::generate();
    let mut nodes = cluster(&master);
    let onion = nodes[0].onion();
    let until = nodes[1].keys.get().until().expect("the node has credentials");
    assert!(nodes.iter().all(|node| node.vault.advice(&onion).is_none()));
    for at in 0..3 {
        nodes[at].restart();
        assert!(nodes[at].expects_keys(0), "{at}");
        call_all(&nodes);
        call_all(&nodes);
        assert!(nodes[at].has_credentials() && !nodes[at].expects_keys(0), "{at}");
    }
    assert!(nodes[0].keys.get().has_borrowed_credentials(clock::wall()));
    assert_eq!(nodes[1].vault.is_peer_locked(nodes[0].me()), Some(false));
    for node in &nodes {
        assert_eq!(node.vault.unlock_deadline(&onion), Some(until));
        let advice = node.vault.advice(&onion).expect("the operator has to act");
        assert!(advice.contains(&rfc3339(until)) && advice.contains("vault unlock"), "{advice}");
    }
    nodes[0].keys.set(copy_of(&master));
    nodes[0].poll();
    call_all(&nodes);
    assert!(nodes.iter().all(|node| node.vault.advice(&onion).is_none()));
}

#[test]
fn credentials_are_refused_for_the_same_reasons_as_the_master_key() {
    use KeysRefusal::{Evicted, NewAddress, NoGrant, Strict, Uninformed};
    for reason in [Evicted, NoGrant, NewAddress, Strict, Uninformed] {
        let [_, sender, mut asker] = cluster(&MasterKey::generate());
        asker.restart();
        let mut report = asker.vault.report(sender.me());
        match reason {
            Evicted => _ = sender.vault.note_evicted(asker.me()),
            NoGrant => {
                sender.vault.state().record.grants.clear();
                report.grants.clear();
            }
            NewAddress => report.address = address(9),
            Strict => report.is_strict = true,
            _ => sender.vault.state().forget_reports(),
        }
        sender.answer(&asker, &report);
        assert!(!asker.has_credentials(), "{reason}");
        assert_eq!(sender.vault.report(asker.me()).refusal, Some(reason));

        let code = report.request.as_ref().expect("it asks").code(asker.me(), report.address);
        let machine = asker.me();
        sender.vault.state().peers.entry(machine).or_default().approved_code = Some(code);
        sender.answer(&asker, &report);
        assert_eq!(asker.has_credentials(), reason.is_lifted_by_approval(), "{reason}");
    }
}

#[test]
fn a_node_that_a_command_has_locked_hands_nothing_on() {
    let [_, sender, mut asker] = cluster(&MasterKey::generate());
    asker.restart();
    sender.vault.note_lock(false);
    sender.call(&asker);
    assert!(!asker.has_credentials());
}

#[test]
fn credentials_of_another_key_or_another_time_are_not_taken() {
    let master = MasterKey::generate();
    let [_, sender, mut asker] = cluster(&master);
    asker.restart();
    let service = sender.keys.local_services().remove(0);
    let report = asker.vault.report(sender.me());
    let (request, key) = asker.vault.state().request.clone().expect("it asks");
    let own = asker.keys.local_services().remove(0);
    let is_taken = |keys: ServiceKeys| {
        sender.keys.set(keys);
        let sealed = sender.vault.seal_credentials(asker.me(), &report, &request, &service);
        let sealed = sealed.expect("the node has a grant");
        asker.vault.install_credentials(sender.me(), &sealed, &request, &key, &own)
    };
    assert!(!is_taken(derived_from(&MasterKey::generate(), window())));
    let week = Duration::from_secs(7 * 24 * 3600);
    for from in [clock::wall() - week, clock::wall() + week] {
        let window = Window::new(from, 2, 1440, 720).expect("it is in range");
        assert!(!is_taken(derived_from(&master, window)), "{from:?}");
    }
    assert!(!asker.has_credentials());
    assert!(is_taken(derived_from(&master, window())));
}

/// The second node may have been evicted, and only claim to be informed.
#[test]
fn a_node_vouches_for_no_later_credentials_than_it_has_sent() {
    let master = MasterKey::generate();
    let [mut first, mut second, _] = cluster(&master);
    first.restart();
    second.call(&first);
    assert!(first.has_credentials());
    let longer = Window::new(clock::wall(), 5, 1440, 720).expect("it is in range");
    first.keys.set(derived_from(&master, longer));
    second.restart();
    first.call(&second);
    assert!(!second.has_credentials());
    assert_eq!(first.vault.report(second.me()).refusal, Some(KeysRefusal::Uninformed));
}

/// The third node stays silent, so the first one cannot find out about evictions by itself.
#[test]
fn a_node_with_credentials_vouches_for_credentials_and_not_for_the_master_key() {
    let master = MasterKey::generate();
    let [mut first, mut second, _] = cluster(&master);
    first.restart();
    second.call(&first);
    second.restart();
    first.call(&second);
    assert!(second.has_credentials());

    first.keys.set(copy_of(&master));
    first.poll();
    second.restart();
    first.vault.state().peers.values_mut().for_each(|peer| peer.last_sent = None);
    first.call(&second);
    assert_eq!(first.vault.report(second.me()).refusal, Some(KeysRefusal::Uninformed));
}

#[test]
fn a_start_waits_for_the_best_keys_that_can_come_and_never_for_ever() {
    let master = MasterKey::generate();
    let [mut first, mut second, third] = cluster(&master);
    second.keys.set(copy_of(&master));
    second.poll();
    first.restart();
    assert!(first.expects_keys(0) && !first.expects_keys(VAULT_START_REPORTS_SECONDS_MAX));
    first.call(&second);
    first.call(&third);
    third.call(&first);
    assert!(first.has_credentials());
    assert!(first.expects_keys(VAULT_START_REPORTS_SECONDS_MAX), "the master key can come");
    assert!(!first.expects_keys(VAULT_START_KEYS_SECONDS_MAX));
    second.call(&first);
    assert!(matches!(*first.keys.get(), ServiceKeys::Master(_)) && !first.expects_keys(0));

    first.restart();
    second.restart();
    let mut nodes = [first, second, third];
    nodes[2].restart();
    call_all(&nodes);
    assert!(nodes.iter().all(|node| !node.expects_keys(0)), "no node has keys");
}

#[test]
fn a_node_knows_before_a_restart_whether_its_keys_would_come_back() {
    let master = MasterKey::generate();
    let risk = |node: &TestNode| {
        node.vault.restart_risk(&node.keys.local_services()[0], &node.vault.known_machines())
    };
    let mut nodes = cluster(&master);
    call_all(&nodes);
    assert_eq!(nodes.each_ref().map(risk), [Some(KeysRisk::LastOpen), None, None]);
    nodes[1].keys.set(copy_of(&master));
    nodes[1].poll();
    call_all(&nodes);
    assert_eq!(nodes.each_ref().map(risk), [None, None, None]);

    // The third node is dead, and the second one has stood still.
    nodes[1].vault.state().forget_reports();
    call_all(&nodes[..2]);
    assert_eq!(risk(&nodes[0]), Some(KeysRisk::Uninformed("node-2".to_owned())));
    nodes[0].restart();
    call_all(&nodes[..2]);
    assert_eq!(risk(&nodes[0]), Some(KeysRisk::Locked));
    assert_eq!(risk(&nodes[1]), Some(KeysRisk::LastOpen));
}

#[test]
fn the_report_of_a_node_that_could_store_a_programs_keys_is_not_read() {
    let [sender, mut receiver, _] = cluster(&MasterKey::generate());
    receiver.restart();
    let mut report = serde_json::json!(receiver.vault.report(sender.me()));
    serde_json::from_value::<VaultReport>(report.clone()).expect("the report is whole");
    report["request"].as_object_mut().expect("the node asks").remove("obeys_memory_only");
    serde_json::from_value::<VaultReport>(report.clone()).expect_err("a field is missing");
}

#[test]
fn a_record_that_cannot_be_written_is_warned_of_once() {
    let [node, _, _] = cluster(&MasterKey::generate());
    std::fs::remove_dir_all(node.state_dir.path()).expect("the directory is ours");
    node.vault.note_evicted(identity(2).public());
    (0..3).for_each(|_| assert!(node.vault.store().is_err()));
    let later = clock::now() + Duration::from_secs(3600);
    assert_eq!(node.vault.store_failures.allow_at(later).map(|left_out| left_out.0), Some(2));
}

#[test]
fn a_programs_keys_reach_a_restarted_node_with_their_terms() {
    for sender_has_master in [true, false] {
        let master = MasterKey::generate();
        let sent =
            if sender_has_master { copy_of(&master) } else { derived_from(&master, window()) };
        let mut nodes = [1, 2, 3].map(|number| TestNode::new(number, &master, copy_of(&master)));
        call_all(&nodes);
        nodes[1].restart();
        let [sender, receiver, _] = &nodes;
        sender.keys.set(sent);
        *sender.keys.is_memory_only.lock() = true;
        sender.call(receiver);
        assert!(*receiver.keys.is_memory_only.lock(), "the keys have come with their terms");
    }
}

#[test]
fn a_programs_key_reaches_a_joining_node_with_its_terms() {
    let [sender, joiner, _] = cluster(&MasterKey::generate());
    *sender.keys.is_memory_only.lock() = true;
    let handed = sender.keys.keys_for("shop", Grant::Master).expect("the key is open");
    let request = serde_json::json!({
        "ticket": "", "to": joiner.me(), "nonce": joiner.me(), "services": ["shop"],
        "asker": joiner.vault.grant_details(), "obeys_memory_only": true,
    });
    let request = serde_json::from_value(request).expect("the fields are a request's");
    let terms = sender.vault.grant_terms(&handed, joiner.me(), &request).expect("the node obeys");
    assert!(terms.is_memory_only && terms.sealed_file.is_none());
}
