//! A master key from a program's memory: alone, and in a cluster of `examples/embed_cluster.rs`.

use std::path::PathBuf;

use kit::{NO_NETWORK, Place};
use rustbalance::status::{KeyOnDisk, KeysState};
use rustbalance::{Error, ErrorKind, Launch, MasterKey, Running};
use support::embedded::{EmbeddedNode, KeptKey};

use super::{configure, load, master, spawn};

const NO_FILES: [PathBuf; 0] = [];

fn spawn_with(place: &Place, service: &str, key: MasterKey) -> Result<Running, Error> {
    Launch::new_full(load(place)).key(service, key).spawn(drop)
}

fn keys_state(running: &Running) -> KeysState {
    running.full_status().services[0].vault.state
}

#[test]
fn the_key_outlives_a_reload_and_only_the_program_brings_it_back() {
    let place = Place::new();
    configure(&place, "hello = true", "");
    let key = KeptKey::generate();
    let onions = [master(&key).onion_address().to_string()];
    let running = spawn_with(&place, "main", master(&key)).expect("the service has no key file");
    let reload = || running.reconfigure(&load(&place), drop).expect("the file is right");
    configure(&place, "hello = true", "[service.pow]\nenabled = true");
    assert_eq!(reload().changed, ["main"]);
    assert_eq!(keys_state(&running), KeysState::Open);
    assert_eq!(running.full_status().services[0].key_on_disk, Some(KeyOnDisk::None));

    let mut renamed = load(&place);
    renamed.services[0].settings.name = "shop".to_owned();
    running.reconfigure(&renamed, drop).expect_err("the service would lose its address");

    running.lock_keys(true).expect("a key from memory can be locked");
    reload();
    running.unlock_keys(None).expect_err("no file has the key");
    running.provide_key("main", MasterKey::generate()).expect_err("the address differs");
    assert_eq!(keys_state(&running), KeysState::Locked);
    running.wipe_keys().expect("the placeholder can be removed");
    running.provide_key("main", master(&key)).expect("the address is the service's");
    reload();
    assert_eq!(keys_state(&running), KeysState::Open);
    drop(running);

    let running = spawn(&place).expect("a start without the key makes no new one");
    assert_eq!(running.onions(), onions);
    assert_eq!(keys_state(&running), KeysState::Locked);
    running.provide_key("main", master(&key)).expect("the address is the service's");
    assert_eq!(keys_state(&running), KeysState::Open);
    assert_eq!(key.copies_in(&place.path("")), NO_FILES);
}

#[test]
fn a_key_that_does_not_fit_is_refused_and_no_file_is_lost() {
    let place = Place::new();
    configure(&place, "hello = true", "");
    let key = KeptKey::generate();
    let refuses = |service, key, text| {
        let error = spawn_with(&place, service, key).expect_err(text);
        assert!(error.kind() == ErrorKind::Key && error.to_string().contains(text), "{error}");
    };
    refuses("mian", master(&key), "is not configured");
    assert!(!place.path("state").exists());

    drop(spawn_with(&place, "main", master(&key)).expect("the service has no key file"));
    refuses("main", MasterKey::generate(), "has had another onion address");

    let file = place.path("state/main.key");
    std::fs::remove_file(&file).expect("the placeholder is there");
    refuses("main", MasterKey::generate(), "has had another onion address");
    master(&key).create_new(&file).expect("there is room");
    refuses("main", master(&key), "has this key file");
    assert_eq!(key.copies_in(&place.path("")), [file]);
}

#[test]
fn a_cluster_keeps_the_key_in_memory_through_a_join_a_lock_and_restarts() {
    let key = KeptKey::generate();
    let start = |name, key| EmbeddedNode::start(&EmbeddedNode::example(), name, NO_NETWORK, key);
    let mut nodes = [start("a", Some(&key)), start("b", None), start("c", None)];
    let all_are = |nodes: &[EmbeddedNode], state| {
        for node in nodes {
            node.wait_for_state("main: the keys are", state);
            key.assert_absent(&node.place, &node.process);
        }
    };
    let unlock = format!("unlock\n{}", key.pem);
    let [a, b, c] = &nodes;
    a.command("found");
    a.admit(b);
    b.admit(c);
    all_are(&nodes, "open");

    nodes[1].command("lock");
    all_are(&nodes, "locked");
    nodes[2].command(&unlock);
    all_are(&nodes, "open");

    nodes[0].restart(None);
    all_are(&nodes, "open");

    nodes.iter().for_each(|node| node.process.kill());
    nodes.iter_mut().for_each(|node| node.restart(None));
    all_are(&nodes, "locked");
    nodes[1].restart(Some(&key));
    all_are(&nodes, "open");
}
