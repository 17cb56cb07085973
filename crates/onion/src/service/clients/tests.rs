//! The clients of an address: on several nodes, in several generations, and in two processes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::clock;
use rustbalance_vault::client_keys::{ClientKey, generate};

use super::{CLIENTS_MAX, ClientsError};
use crate::limits::CLIENT_GRACE_SECONDS;
use crate::{Instances, Service, ServiceSettings};

/// A service whose state and clients are in this directory.
fn service(at: &Path) -> Arc<Service> {
    let clients_directory = Some(at.join("clients"));
    let settings = ServiceSettings { clients_directory, ..ServiceSettings::for_tests("main") };
    let service = Instances::new(1, 1).create_service(settings, Vec::new(), Arc::default(), None);
    service.clients.read(at).expect("all files are right");
    service
}

/// The names of its clients.
fn names(service: &Service) -> Vec<String> {
    let all = service.clients.list().expect("it is private");
    all.into_iter().map(|(name, _)| name).collect()
}

#[test]
fn a_removal_reaches_a_node_with_an_old_copy_of_the_files_and_outlives_a_restart() {
    let places = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let file = |node: usize, name: &str| places[node].path().join(format!("clients/{name}.auth"));
    let first = service(places[0].path());
    for name in ["alice", "bob"] {
        let key = generate().0;
        first.clients.add(name, key).expect("it is new");
        first.clients.add(name, key).expect("a command may be repeated");
    }
    assert!(matches!(first.clients.add("bob", generate().0), Err(ClientsError::Exists)));
    std::fs::create_dir(places[1].path().join("clients")).expect("there is room");
    std::fs::copy(file(0, "bob"), file(1, "bob")).expect("it was written");
    let retirements = first.table.retirements();
    first.clients.remove("bob", false).expect("it is there");
    assert!(retirements.has_changed().expect("it lives") && !file(0, "bob").exists());

    let second = service(places[1].path());
    let entries = |of: &Service| of.clients.entries().expect("it is private");
    first.clients.merge(&entries(&second)).expect("there is room");
    second.clients.merge(&entries(&first)).expect("there is room");
    assert!(names(&first) == ["alice"] && names(&service(places[1].path())) == ["alice"]);
    std::fs::remove_file(file(1, "alice")).expect("it has come");
    second.clients.read(places[1].path()).expect("as a reload does");
    first.clients.merge(&entries(&second)).expect("there is room");
    assert!(names(&first).is_empty());
}

#[test]
fn a_removal_holds_against_all_that_a_node_did_before_it_heard_of_it() {
    let changes: [fn(&Service, &Path, ClientKey); 3] = [
        |service, _, key| service.clients.add("bob", key).expect("the name is free"),
        |service, _, key| service.clients.add("robert", key).expect("the name is free"),
        // The file is read only at the restart.
        |_, at, key| std::fs::write(at.join("bob.auth"), key.to_string()).expect("there is room"),
    ];
    for change in changes {
        let places = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
        let directory = places[1].path().join("clients");
        std::fs::create_dir(&directory).expect("there is room");
        let [first, second] = places.each_ref().map(|place| service(place.path()));
        let key = generate().0;
        first.clients.add("bob", key).expect("the name is free");
        first.clients.remove("bob", true).expect("bob is authorized");
        change(&second, &directory, key);
        let mut ahead = second.clients.entries().expect("it is private");
        ahead.values_mut().for_each(|entry| entry.at_ms += 30 * 24 * 3600 * 1000);
        let send = |from: &Service, to: &Service| {
            to.clients.merge(&from.clients.entries().expect("it is private")).expect("room");
        };
        send(&first, &second);
        first.clients.merge(&ahead).expect("there is room");
        assert!(names(&first).is_empty() && names(&second).is_empty());
        let second = service(places[1].path());
        send(&second, &first);
        send(&first, &second);
        assert!(names(&first).is_empty() && names(&second).is_empty());

        second.clients.add("bob", key).expect("the name is free");
        send(&second, &first);
        assert_eq!(names(&first), ["bob"], "this addition has heard of the removal");
    }
}

#[test]
fn a_removal_holds_against_a_copy_a_lost_mount_and_a_book_that_was_not_written() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let (service, at) = (service(place.path()), |name: &str| place.path().join(name));
    let key = generate().0;
    for (name, key) in [("alice", generate().0), ("bob", key), ("bob-old", key)] {
        service.clients.add(name, key).expect("it is new");
    }
    let files = ["clients-main.json", "clients/bob.auth", "clients/bob-old.auth"];
    let before = files.map(|name| std::fs::read(at(name)).expect("it was written"));
    service.clients.remove("bob", false).expect("it is there");
    for (name, bytes) in files.iter().zip(before) {
        std::fs::write(at(name), bytes).expect("as if no disk had taken the change");
    }
    service.clients.read(place.path()).expect("all files are right");
    assert_eq!(names(&service), ["alice"]);
    std::fs::remove_dir_all(at("clients")).expect("it is ours");
    assert!(matches!(service.clients.read(place.path()), Err(ClientsError::Missing(_))));
    assert_eq!(names(&service), ["alice"]);
}

#[test]
fn a_node_without_the_table_publishes_for_the_clients_of_the_others() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let (private, key) = (service(place.path()), generate().0);
    private.clients.add("alice", key).expect("it is new");
    let settings = ServiceSettings::for_tests("main");
    let public = Instances::new(1, 1).create_service(settings, Vec::new(), Arc::default(), None);
    assert_eq!(public.clients.descriptor_readers(), None);
    let (theirs, retirements) =
        (private.clients.entries().expect("some"), public.table.retirements());
    assert!(public.clients.merge(&theirs).is_err() && public.clients.merge(&theirs).is_ok());
    assert_eq!(public.clients.descriptor_readers(), Some(vec![key]));
    assert!(retirements.has_changed().expect("it lives"), "everybody knows its points");
}

#[test]
fn one_client_more_than_a_descriptor_holds_is_refused_with_the_number() {
    let place = tempfile::tempdir().expect("a temporary directory");
    std::fs::create_dir(place.path().join("clients")).expect("there is room");
    let write = |number: usize| {
        let path = place.path().join(format!("clients/{number}.auth"));
        std::fs::write(path, generate().0.to_string()).expect("there is room");
    };
    (0..CLIENTS_MAX).for_each(write);
    let service = service(place.path());
    let refused = service.clients.add("more", generate().0).expect_err("it is full");
    assert!(refused.to_string().contains(&CLIENTS_MAX.to_string()));
    write(CLIENTS_MAX);
    assert!(service.clients.read(place.path()).is_err() && names(&service).len() == CLIENTS_MAX);
}

/// A generation of the service "main" or of another `name`, which has not read its clients.
fn generation(name: &str, clients_directory: Option<std::path::PathBuf>) -> Arc<Service> {
    let settings = ServiceSettings { clients_directory, ..ServiceSettings::for_tests(name) };
    Instances::new(1, 1).create_service(settings, Vec::new(), Arc::default(), None)
}

/// Whether a generation closes its circuits once the grace of a revocation is over.
fn disconnects(generation: &Service) -> bool {
    generation
        .clients
        .disconnect_if_due(clock::now() + Duration::from_secs(2 * CLIENT_GRACE_SECONDS))
}

#[test]
fn a_removal_reaches_an_older_generation_of_another_name_and_directory() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let (older, key) = (service(place.path()), generate().0);
    older.clients.add("bob", key).expect("the name is free");
    let moved = place.path().join("moved");
    std::fs::create_dir(&moved).expect("there is room");
    std::fs::write(moved.join("bob.auth"), key.to_string()).expect("there is room");
    let newer = generation("renamed", Some(moved));
    let (retirements, arrived) = (older.table.retirements(), clock::now());
    newer.configure_clients(&older, place.path(), "main").expect("all files are right");
    assert!(!retirements.has_changed().expect("the generation lives"), "no client is gone");

    newer.clients.remove("bob", true).expect("bob is authorized");
    older.clients.read(place.path()).expect("all files are right");
    assert!(names(&older).is_empty() && retirements.has_changed().expect("the generation lives"));
    assert!(!older.dispatcher.is_disconnected(arrived));
    assert!(disconnects(&older) && disconnects(&newer) && !disconnects(&older));
    assert!(older.dispatcher.is_disconnected(arrived), "a late rendezvous is cut too");
}

#[test]
fn every_loss_of_access_closes_the_circuits_on_all_nodes() {
    let changes: [fn(&Service, &Path); 4] = [
        |service, _| service.clients.remove("bob", true).expect("bob is authorized"),
        |_, file| std::fs::remove_file(file).expect("it was written"),
        |_, file| std::fs::write(file, generate().0.to_string()).expect("there is room"),
        // The other node sees only the second change.
        |service, _| {
            service.clients.remove("bob", true).expect("bob is authorized");
            service.clients.add("bob", generate().0).expect("the name is free");
        },
    ];
    for change in changes {
        let places = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
        let [first, second] = places.each_ref().map(|place| service(place.path()));
        let send = || second.clients.merge(&first.clients.entries().expect("it is private"));
        first.clients.add("bob", generate().0).and_then(|()| send()).expect("there is room");
        assert!(!disconnects(&first) && !disconnects(&second));
        change(&first, &places[0].path().join("clients/bob.auth"));
        first.clients.read(places[0].path()).and_then(|()| send()).expect("all files are right");
        assert!(disconnects(&first) && disconnects(&second));
    }
}

#[test]
fn a_second_removal_closes_the_circuits_that_the_first_has_spared() {
    let places = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let [first, second] = places.each_ref().map(|place| service(place.path()));
    let send = || second.clients.merge(&first.clients.entries().expect("it is private"));
    first.clients.add("bob", generate().0).and_then(|()| send()).expect("there is room");
    first.clients.remove("bob", false).and_then(|()| send()).expect("bob is authorized");
    assert!(!disconnects(&first) && !disconnects(&second));
    first.clients.remove("bob", true).and_then(|()| send()).expect("bob's circuits are open");
    assert!(disconnects(&first) && disconnects(&second));
    assert!(matches!(first.clients.remove("bob", true), Err(ClientsError::Unknown)));
}

#[test]
fn a_client_that_a_renamed_service_lacks_is_shut_out_in_both_processes() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let older = service(place.path());
    older.clients.add("bob", generate().0).expect("the name is free");
    let old_process = service(place.path());
    std::fs::create_dir(place.path().join("empty")).expect("there is room");
    let newer = generation("renamed", Some(place.path().join("empty")));
    newer.configure_clients(&older, place.path(), "main").expect("all files are right");
    old_process.clients.import(&newer.clients.export().expect("the service is private"));
    assert!(disconnects(&older) && disconnects(&old_process) && !disconnects(&newer));
}

#[test]
fn a_public_generation_turns_private_with_its_successor_even_if_no_file_can_be_read() {
    let place = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(place.path().join("clients-main.json"), "{").expect("there is room");
    let public = generation("main", None);
    let private = generation("main", Some(place.path().join("clients")));
    let retirements = public.table.retirements();
    private.configure_clients(&public, place.path(), "main").expect_err("the list is damaged");
    assert_eq!(public.clients.descriptor_readers(), Some(Vec::new()));
    assert!(
        public.clients.take_change() && retirements.has_changed().expect("the generation lives")
    );
    assert!(disconnects(&public) && !disconnects(&private));
}

#[test]
fn an_old_process_stays_private_after_a_failed_upgrade_until_its_next_reload() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let old = generation("main", None);
    old.configure_clients(&old, place.path(), "main").expect("a public service has no files");
    let new = service(place.path());
    new.clients.add("alice", generate().0).expect("the name is free");
    old.clients.import(&new.clients.export().expect("the service is private"));
    assert!(names(&old) == ["alice"] && disconnects(&old));
    new.clients.add("carol", generate().0).expect("the name is free");
    old.clients.read(place.path()).expect("all files are right");
    assert_eq!(names(&old), ["alice", "carol"]);
    old.configure_clients(&old, place.path(), "main").expect("a public service has no files");
    assert_eq!(old.clients.descriptor_readers(), None);
}
