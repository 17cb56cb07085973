//! Keys that come from another node, and the files in which they are kept.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_cluster::keys::Handed;
use rustbalance_config::ServiceConfig;
use rustbalance_onion::ServiceSettings;
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_types::clock;
use rustbalance_vault::unlock::Unlocker;
use rustbalance_vault::{Credentials, KeysKind, MasterKey, Window};
use zeroize::Zeroizing;

use super::error::NotTaken;
use super::{GrantTerms, KeyTransfer, ReceivingService, Vault};
use crate::change_lock::{ChangeError, ChangeLock};
use crate::daemons::{DaemonOptions, Daemons};
use crate::services::registry::testing::registry;
use crate::traffic::listeners::Listeners;

/// The keys of a process whose service `shop` is to come.
fn keys(directory: &Path) -> KeyTransfer {
    let registry = Arc::new(registry(directory));
    let change_lock = Arc::new(ChangeLock::new(|_| Ok(())));
    let daemons = Arc::new(Daemons::new(DaemonOptions::default(), &registry));
    let listeners = Listeners::new(1, PassedSockets::default(), &registry, &daemons);
    let shop = ReceivingService {
        config: ServiceConfig::new(ServiceSettings::new("shop"), Vec::new()),
        key_file: directory.join("shop.key"),
        credentials_file: directory.join("shop.periods"),
        warn_before: Duration::ZERO,
    };
    let vault = Arc::new(Vault::new(Unlocker::closed(), Vec::new(), 0, &registry, &change_lock));
    KeyTransfer::new(&registry, &change_lock, &Arc::new(listeners), &vault, vec![shop])
}

/// Take keys that are not sealed at their source.
fn take(keys: &KeyTransfer, handed: &Handed) -> Result<Option<String>, NotTaken> {
    keys.install(handed, &GrantTerms::default(), &|| true)
}

/// The master key, as it comes.
fn master(key: &MasterKey) -> Handed {
    let contents = key.to_tor_file_bytes();
    Handed { service: "shop".to_owned(), kind: KeysKind::Master, contents }
}

/// Credentials for so many time periods, as they come.
fn credentials(key: &MasterKey, periods: u32) -> Handed {
    let window = Window::new(clock::wall(), periods, 1440, 720).expect("it is in range");
    let credentials = Credentials::derive(key, window).expect("they can be derived");
    let contents = Zeroizing::new(credentials.as_bytes().to_vec());
    Handed { service: "shop".to_owned(), kind: KeysKind::Credentials, contents }
}

#[test]
fn a_service_is_served_once_its_keys_have_come_and_keeps_its_address() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path();
    let keys = keys(at);
    let (own, other) = (MasterKey::generate(), MasterKey::generate());
    assert_eq!(keys.services_without_keys(), ["shop"]);
    take(&keys, &credentials(&own, 3)).expect("they are right");
    assert!(
        !keys.services_without_keys().contains(&"shop".to_owned())
            && keys.names_for_ticket() == ["shop"]
    );
    let served = || keys.registry.served();
    assert_eq!(served()[0].onion, own.onion_address().to_string());

    let file = at.join("shop.periods");
    let before = std::fs::read(&file).expect("it is kept");
    for wrong in [master(&other), credentials(&other, 9)] {
        assert!(matches!(take(&keys, &wrong), Err(NotTaken::OtherAddress)));
    }
    assert!(matches!(take(&keys, &credentials(&own, 2)), Err(NotTaken::NoLaterExpiry)));
    assert!(std::fs::read(&file).expect("it is there") == before && !at.join("shop.key").exists());
    take(&keys, &credentials(&own, 5)).expect("they end later");
    assert!(std::fs::read(&file).expect("it is there") != before);

    take(&keys, &master(&own)).expect("it has the same address");
    assert!(at.join("shop.key").exists() && served().len() == 1);
    assert!(keys.names_for_ticket().is_empty(), "nothing is better than the master key");
}

#[test]
fn credentials_from_a_sealed_key_replace_plain_ones_and_stay_in_memory() {
    use rustbalance_cluster::keys::vault::LocalKeys as _;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (keys, own) = (keys(directory.path()), MasterKey::generate());
    let file = || std::fs::read(directory.path().join("shop.periods")).expect("it is there");
    take(&keys, &credentials(&own, 3)).expect("they are right");
    assert!(Credentials::is_one(&file()) && keys.local_services()[0].needs_keys);
    let terms = GrantTerms { is_from_sealed: true, ..GrantTerms::default() };
    keys.install(&credentials(&own, 5), &terms, &|| true).expect("they end later");
    take(&keys, &credentials(&own, 30)).expect("a node with a plain key renews them");
    let renewed = keys.local_services().remove(0);
    assert!(file().len() < 100 && renewed.is_sealed && !renewed.needs_keys);
    assert_eq!(keys.vault.lock(true, Vec::new()).expect("they count as sealed"), ["shop"]);
    let late = keys.install(&credentials(&own, 30), &terms, &|| false);
    assert!(matches!(late, Err(NotTaken::Vault(_))), "{late:?}");
}

#[test]
fn a_locked_master_key_borrows_credentials_writes_none_and_drops_them_at_a_lock() {
    use rustbalance_cluster::keys::vault::LocalKeys as _;
    use rustbalance_vault::{Locked, ServiceKeys};
    let directory = tempfile::tempdir().expect("a temporary directory");
    let keys = keys(directory.path());
    let own = MasterKey::generate();
    take(&keys, &master(&own)).expect("it is right");
    keys.registry.served()[0].set_keys(Arc::new(ServiceKeys::Locked(Locked {
        address: own.onion_address(),
        kind: KeysKind::Master,
        since: clock::wall(),
        all: true,
        stored: None,
    })));
    let local = || keys.local_services().remove(0);
    assert!(local().takes_credentials);
    take(&keys, &credentials(&own, 30)).expect("they are right");
    assert!(local().keys.has_borrowed_credentials(clock::wall()));
    assert!(local().needs_keys && !local().takes_credentials, "it asks for the master key alone");
    assert!(!directory.path().join("shop.periods").exists());
    keys.vault.drop_keys_for_good();
    assert_eq!(local().keys.until(), None, "the old process of an upgrade keeps none");
    take(&keys, &credentials(&own, 30)).expect("they are right");
    assert!(local().keys.until().is_some());
    let said = keys.vault.lock(false, Vec::new()).expect_err("the file is plain").to_string();
    assert!(said.ends_with("shop: locked"), "{said}");
    assert_eq!(local().keys.until(), None);
}

#[test]
fn while_a_new_process_takes_over_nothing_is_kept() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut keys = keys(directory.path());
    keys.change_lock = Arc::new(ChangeLock::new(|_| Err(ChangeError::HandingOver)));
    let taken = take(&keys, &master(&MasterKey::generate()));
    assert!(matches!(taken, Err(NotTaken::Change(_))), "{taken:?}");
    assert!(!directory.path().join("shop.key").exists());
}
