//! Keys of several services: what is sealed is locked and opened, and nothing else; credentials
//! that are kept beside it.

use std::path::Path;
use std::sync::Arc;

use rustbalance_types::clock;
use rustbalance_vault::config::Unlock;
use rustbalance_vault::sealed::{SealTo, seal_at_cost};
use rustbalance_vault::unlock::Found;
use rustbalance_vault::{MasterKey, Window, file};

use super::{
    KeySource, Passphrase, ServiceKeys, ServiceRegistry, ServiceShared, Unlocker, Vault,
    VaultError, stored_credentials,
};
use crate::change_lock::{ChangeError, ChangeLock};
use crate::run_command::ChangeKind;
use crate::services::registry::testing::{registry, service, service_with_keys};

fn passphrase() -> Passphrase {
    Passphrase::from_bytes(b"right horse").expect("it is a passphrase")
}

/// A service, `open`, with a common key, and another, `shut`, with a sealed one, which is open.
fn process(directory: &Path) -> (Arc<ServiceRegistry>, Vault) {
    let registry = Arc::new(registry(directory));
    let path = directory.join("sealed.key");
    let key = MasterKey::generate().to_tor_file_bytes();
    // 2^4: little work, so that a test takes no second for each passphrase.
    let sealed = seal_at_cost(&key, &SealTo::Passphrase(passphrase()), 4).expect("it is sealed");
    file::create_new(&path, &sealed).expect("the directory is ours");
    let unlocker = Unlocker::new(Unlock::Wait).with_passphrase(passphrase());
    let source = KeySource::Master(path);
    let Found::Keys(keys) = unlocker.load(&source).expect("it opens") else { panic!("sealed") };
    registry
        .add(vec![service(&registry, "open", "open"), service_with_keys(&registry, keys, "shut")]);
    let sources = vec![
        ("open".to_owned(), KeySource::Master(directory.join("open"))),
        ("shut".to_owned(), source),
    ];
    let change_lock = Arc::new(ChangeLock::new(|_| Ok(())));
    let vault = Vault::new(unlocker, sources, 3, &registry, &change_lock);
    (registry, vault)
}

/// The service whose key is sealed.
fn shut(registry: &ServiceRegistry) -> Arc<ServiceShared> {
    registry.all().into_iter().find(|one| one.name() == "shut").expect("it is there")
}

/// Asserts that a command has named the plain key, and has reported `done`.
#[track_caller]
fn assert_partial<T: std::fmt::Debug>(result: Result<T, VaultError>, done: &str) {
    let Err(VaultError::Incomplete { lines, .. }) = &result else { panic!("{result:?}") };
    assert!(lines[0].starts_with("service \"open\"") && lines[1..] == [done], "{lines:?}");
}

#[test]
fn of_two_services_the_sealed_one_is_locked_alone() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (registry, vault) = process(directory.path());
    let locked = |registry: &ServiceRegistry| -> Vec<String> {
        let services = registry.all().into_iter();
        let locked = services.filter(|one| matches!(**one.keys.borrow(), ServiceKeys::Locked(_)));
        locked.map(|one| one.name().to_owned()).collect()
    };
    assert!(locked(&registry).is_empty());
    assert_partial(vault.lock(false, Vec::new()), "shut: locked");
    assert_eq!(locked(&registry), ["shut"]);
    vault.unlock(None).expect_err("it needs a passphrase");
    assert_eq!(vault.unlock(Some(&passphrase())).expect("it is right"), ["shut"]);
    assert!(locked(&registry).is_empty());
    let sealed = directory.path().join("sealed.key");
    assert_partial(vault.wipe(Vec::new()), &format!("removed {}", sealed.display()));
    assert!(directory.path().join("open").exists(), "it is not sealed");
}

/// Proves that stored credentials are those of the keys that are open, are there while these are
/// locked, and are gone after `lock --all`.
#[test]
fn credentials_are_kept_until_everything_is_locked() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (registry, vault) = process(directory.path());
    let service = shut(&registry);
    let keys = Arc::clone(&service.keys.borrow());
    let address = keys.onion_address();
    let window = Window::new(clock::wall(), 3, 1440, 720).expect("it is in range");
    let is_stored = || stored_credentials::load(directory.path(), "shut", address).is_some();
    vault.store_credentials(&service, &keys, Some(window));
    assert!(is_stored());
    vault.store_credentials(&service, &keys, None);
    assert!(!is_stored(), "the configuration wants none any more");
    vault.store_credentials(&service, &keys, Some(window));

    assert_partial(vault.lock(false, Vec::new()), "shut: locked");
    let now = Arc::clone(&service.keys.borrow());
    let ServiceKeys::Locked(locked) = &*now else { panic!("it is open") };
    assert_eq!(locked.stored.as_ref().map(|stored| stored.window()), Some(window));
    assert_partial(vault.lock(true, Vec::new()), "shut: locked");
    assert!(!is_stored());
    vault.store_credentials(&service, &keys, Some(window));
    assert!(!is_stored(), "the keys were locked meanwhile");
}

/// Proves that nothing is left of services that are not configured any more, and of a write that
/// was cut off.
#[test]
fn credentials_of_services_that_are_gone_are_removed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let names = ["credentials-old", "credentials-shut.new", "credentials-shut", "published-old"];
    for name in names {
        std::fs::write(directory.path().join(name), "secret").expect("the directory is ours");
    }
    let left = || names.map(|name| directory.path().join(name).exists());
    let (_, vault) = process(directory.path());
    assert_eq!(left(), [false, false, true, true], "the configuration knows one of them");
    assert_partial(vault.lock(true, Vec::new()), "shut: locked");
    assert_eq!(left(), [false, false, false, true]);
}

#[test]
fn a_new_process_locks_and_wipes_nothing_until_the_old_one_has_ended() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (_registry, mut vault) = process(directory.path());
    vault.change_lock = Arc::new(ChangeLock::new(|change| match change {
        ChangeKind::KeyLock => Err(ChangeError::HandingOver),
        _ => Ok(()),
    }));
    assert!(matches!(vault.lock(false, Vec::new()), Err(VaultError::HandingOver)));
    assert!(matches!(vault.wipe(Vec::new()), Err(VaultError::HandingOver)));
    assert!(directory.path().join("sealed.key").exists());
    vault.change_lock = Arc::new(ChangeLock::new(|_| Ok(())));
    assert_partial(vault.lock(false, Vec::new()), "shut: locked");
}

#[test]
fn an_old_process_drops_its_sealed_keys() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (registry, vault) = process(directory.path());
    let keys = Arc::downgrade(&shut(&registry).keys.borrow());
    vault.drop_keys_for_good();
    assert!(keys.upgrade().is_none() && shut(&registry).keys.borrow().leaves_live());
}

#[test]
fn a_wipe_reaches_a_service_that_does_not_run_and_keeps_plain_and_stray_files() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (_registry, vault) = process(directory.path());
    let path = |name: &str| directory.path().join(name);
    std::fs::copy(path("sealed.key"), path("stray.key")).expect("the directory is ours");
    std::fs::rename(path("sealed.key"), path("idle.key")).expect("the directory is ours");
    vault.sources.lock().push(("idle".to_owned(), KeySource::Master(path("idle.key"))));
    for name in ["sealed.key", "former.key", "node.key"] {
        MasterKey::generate().create_new(&path(name)).expect("the file is new");
    }
    let text = vault.wipe(Vec::new()).expect_err("keys are left").to_string();
    for name in ["sealed.key", "former.key", "stray.key"] {
        assert!(path(name).exists() && text.contains(name), "{name}: {text}");
    }
    assert!(!path("idle.key").exists() && !text.contains("node.key"), "{text}");
}

#[test]
fn an_unlock_names_the_service_with_another_passphrase_and_opens_the_rest() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (registry, vault) = process(directory.path());
    let other = Passphrase::from_bytes(b"other horse").expect("the text is not empty");
    let key = MasterKey::generate().to_tor_file_bytes();
    let sealed = seal_at_cost(&key, &SealTo::Passphrase(other.clone()), 4).expect("a key seals");
    let source = KeySource::Master(directory.path().join("second.key"));
    file::create_new(source.path(), &sealed).expect("the directory is ours");
    let found = vault.unlocker.unlock(&source, Some(other.clone()));
    let Ok(Found::Keys(keys)) = found else { panic!("{found:?}") };
    registry.add(vec![service_with_keys(&registry, keys, "second")]);
    vault.sources.lock().push(("second".to_owned(), source));
    vault.lock(false, Vec::new()).expect_err("one key is plain");

    let text = vault.unlock(Some(&passphrase())).expect_err("one stays locked").to_string();
    assert!(text.contains("service \"second\"") && text.contains("shut: open"), "{text}");
    assert_eq!(vault.unlock(Some(&other)).expect("the passphrase is right"), ["second"]);
}
