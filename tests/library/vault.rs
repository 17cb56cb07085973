//! A program locks, unlocks and wipes the sealed keys of its running services.

use kit::{Config, Place};
use rustbalance::{Error, ErrorKind, MasterKey, Passphrase, Running};
use rustbalance_status::KeysState::{self, Locked, Open};
use rustbalance_vault::file;
use rustbalance_vault::sealed::{SealTo, seal_at_cost};

/// The logarithm of scrypt's work factor: low, so that an unlock takes no second.
const SCRYPT_LOG: u8 = 10;

fn passphrase(text: &str) -> Passphrase {
    Passphrase::from_bytes(text.as_bytes()).expect("the passphrase is not empty")
}

/// Writes a new key to `sealed.key`, and its address beside it, as `rustbalance key seal` does.
fn write_sealed_key(place: &Place, passphrase: Passphrase) {
    let key = MasterKey::generate();
    key.create_new(&place.path("unsealed.key")).expect("the file is new");
    let bytes = place.bytes("unsealed.key");
    let sealed = seal_at_cost(&bytes, &SealTo::Passphrase(passphrase), SCRYPT_LOG);
    let path = place.path("sealed.key");
    file::create_new(&path, &sealed.expect("a key can be sealed")).expect("the file is new");
    let address = format!("{}\n", key.onion_address());
    file::create_new(&file::sealed_address_file(&path), address.as_bytes())
        .expect("the file is new");
}

/// Starts a service for each name, with the key in `NAME.key`. Sealed keys start locked.
fn start(place: &Place, names: &[&str]) -> Running {
    let config = names.iter().fold(Config::bare().set("vault.unlock", "wait"), |config, name| {
        let port = "port = [{ virtual = 80, hello = true }]";
        config.with(format!("[[service]]\nname = '{name}'\nkey = '{name}.key'\n{port}"))
    });
    crate::launch(place, config).expect("no network is needed")
}

fn states(running: &Running) -> Vec<KeysState> {
    running.full_status().services.iter().map(|service| service.vault.state).collect()
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, text: &str) {
    let error = result.expect_err(text);
    assert!(error.kind() == ErrorKind::Key && error.to_string().contains(text), "{error}");
}

#[test]
fn a_sealed_key_is_unlocked_locked_and_wiped_and_a_plain_key_is_left_alone() {
    let place = Place::new();
    let right = passphrase("correct horse");
    write_sealed_key(&place, passphrase("correct horse"));
    MasterKey::generate().create_new(&place.path("plain.key")).expect("the file is new");
    let running = start(&place, &["sealed", "plain"]);
    assert_eq!(states(&running), [Locked, Open]);

    assert_refused(running.unlock_keys(None), "a passphrase is needed");
    let wrong = running.unlock_keys(Some(&passphrase("wrong horse")));
    assert_refused(wrong, "the passphrase is wrong");
    assert_eq!(states(&running), [Locked, Open]);

    for all in [false, true] {
        assert_eq!(running.unlock_keys(Some(&right)).expect("the key is locked"), ["sealed"]);
        assert_eq!(states(&running), [Open, Open]);
        assert_refused(running.lock_keys(all), "plain.key is NOT SEALED");
        assert_eq!(states(&running), [Locked, Open]);
        assert!(place.has("sealed.key"), "a lock deletes no key");
    }

    running.unlock_keys(Some(&right)).expect("the key is locked");
    assert_refused(running.unlock_keys(None), "nothing is locked");

    assert_refused(running.wipe_keys(), "plain.key is NOT SEALED");
    assert!(place.has("plain.key") && !place.has("sealed.key"));
    assert_eq!(states(&running), [Locked, Open]);
}

#[test]
fn without_a_sealed_key_nothing_is_locked_or_deleted() {
    let place = Place::new();
    MasterKey::generate().create_new(&place.path("plain.key")).expect("the file is new");
    let running = start(&place, &["plain"]);
    assert_refused(running.lock_keys(true), "no key is sealed");
    assert_refused(running.wipe_keys(), "no key is sealed");
    assert!(place.has("plain.key"));
    assert_eq!(states(&running), [Open]);
}
