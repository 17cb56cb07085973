//! Two services over one client directory, against a model of whom each one admits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_vault::client_keys::{ClientKey, generate, read_key};

use crate::ServiceSettings;
use crate::service::clients::ClientList;
use crate::service::clients::address::AddressClients;

const SERVICES: [&str; 2] = ["a", "b"];
const NAMES: [&str; 2] = ["alice", "bob"];

type Keys = BTreeMap<String, ClientKey>;

/// Starts a service whose list and client `directory` are in `state`.
fn start(state: &Path, service: &str, directory: &str) -> AddressClients {
    let clients_directory = Some(state.join(directory));
    let settings = ServiceSettings { clients_directory, ..ServiceSettings::for_tests(service) };
    let mut address = AddressClients::new(&settings);
    address.read(state).expect("all files are right");
    address
}

fn admitted(address: &AddressClients) -> Keys {
    address.list().expect("the service is private").into_iter().collect()
}

#[test]
fn a_command_changes_one_service_and_the_operators_file_changes_both() {
    for seed in 0..20 {
        let mut rng = StdRng::seed_from_u64(seed);
        let place = tempfile::tempdir().expect("a temporary directory");
        let state = place.path();
        std::fs::create_dir(state.join("clients")).expect("there is room");
        let mut services = SERVICES.map(|service| start(state, service, "clients"));
        let mut model = [Keys::new(), Keys::new()];
        // For each file, the services that it counts for.
        let mut readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for step in 0..40 {
            let index = rng.random_range(0..SERVICES.len());
            let name = NAMES[rng.random_range(0..NAMES.len())];
            let file = state.join(format!("clients/{name}.auth"));
            let key = generate().0;
            let action = rng.random_range(0..6_u8);
            match action {
                0 | 1 if model[index].remove(name).is_some() => {
                    services[index].remove(name, true).expect("the client is authorized");
                    readers.retain(|other, of| *other != name || *of != [index]);
                }
                0 | 1 => {
                    services[index].add(name, key).expect("the name is free");
                    model[index].insert(name.to_owned(), key);
                    readers.entry(name).or_insert_with(|| vec![index]);
                }
                2 => {
                    std::fs::write(&file, key.to_string()).expect("there is room");
                    for reader in readers.entry(name).or_insert_with(|| vec![0, 1]) {
                        model[*reader].insert(name.to_owned(), key);
                    }
                }
                3 if file.exists() => {
                    let gone = read_key(&file);
                    std::fs::remove_file(&file).expect("the file is there");
                    for reader in readers.remove(name).unwrap_or_default() {
                        model[reader].retain(|other, key| other != name || Some(*key) != gone);
                    }
                }
                4 => {
                    services[index] = start(state, SERVICES[index], "clients");
                    // A start writes the files whose names have become free.
                    for name in NAMES.into_iter().filter(|name| model[index].contains_key(*name)) {
                        readers.entry(name).or_insert_with(|| vec![index]);
                    }
                }
                _ => services[index].read(state).expect("all files are right"),
            }
            if matches!(action, 2 | 3) {
                for service in &mut services {
                    service.read(state).expect("all files are right");
                }
            }
            assert_eq!(services.each_ref().map(admitted), model, "seed {seed}, step {step}");
            assert_eq!(file.exists(), readers.contains_key(name), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn a_removed_client_returns_neither_with_its_file_nor_with_a_new_list() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let state = place.path();
    let key = generate().0;
    std::fs::create_dir(state.join("clients")).expect("there is room");
    std::fs::create_dir(state.join("empty")).expect("there is room");
    std::fs::write(state.join("clients/alice.auth"), key.to_string()).expect("there is room");
    start(state, "a", "clients").remove("alice", true).expect("the file admits her");
    for directory in ["clients", "empty", "clients"] {
        assert!(admitted(&start(state, "a", directory)).is_empty());
    }
    std::fs::remove_file(ClientList::path(state, "a")).expect("the list was stored");
    for _ in 0..2 {
        assert!(admitted(&start(state, "a", "clients")).is_empty());
    }
    start(state, "a", "clients").add("alice", key).expect("the name is free");
    assert_eq!(start(state, "a", "clients").keys(), [key]);
}

#[test]
fn a_list_that_was_stored_without_owners_admits_the_same_clients() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let state = place.path();
    let keys = SERVICES.map(|service| {
        let key = generate().0;
        start(state, service, "clients").add("alice", key).expect("the name is free");
        key
    });
    for (service, key) in SERVICES.into_iter().zip(keys) {
        let path = ClientList::path(state, service);
        let mut list = ClientList::load(&path).expect("the file parses").expect("a list is stored");
        list.has_owners = false;
        list.tokens = BTreeMap::new();
        list.skipped = BTreeSet::new();
        let text = serde_json::to_vec(&list).expect("a list is JSON");
        rustbalance_types::file_version::replace(&path, &text).expect("there is room");
        assert_eq!(start(state, service, "clients").keys(), [key]);
    }
    // Another service may have admitted her by that file meanwhile.
    start(state, "a", "clients").remove("alice", true).expect("she is authorized");
    assert!(state.join("clients/alice.auth").exists());
}
