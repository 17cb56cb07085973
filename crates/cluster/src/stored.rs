//! Tests that this version still reads the state files and a ticket that released versions have
//! written. The fixtures are in `tests/no_network/released/stored`, in a directory for each commit.
//! `protocol::frames` has the messages between nodes.

use std::path::{Path, PathBuf};

use rustbalance_types::whole_file;
use rustbalance_vault::grant::{MasterSigned, NodeGrant};
use serde_json::Value;

use crate::command::{Command, Name32};
use crate::files::StoredMembership;
use crate::keys::vault::record::VaultRecord;
use crate::ledger::{Ledger, Rounds};
use crate::ticket::{Ticket, TicketError};

/// The identities of the two machines in the fixtures' cluster, `node-a` and `node-b`.
const MACHINES: [&str; 2] = [
    "d49126ba0ec9cef2bc718ba3a8a848cefa35ba83250a871fb061dda1d3a33d58",
    "68beabc6af5b88ff89f1e5f635a4339d33fb1763a1b8d1a1da139fa34b424146",
];

/// The path of a fixture, relative to the files that `node-b` has stored.
fn fixture(name: &str) -> PathBuf {
    let stored = rustbalance_types::testing::repository().join("tests/no_network/released/stored");
    stored.join("17311ff/node").join(name)
}

/// The content of a file.
fn text(path: &Path) -> String {
    std::fs::read_to_string(path).expect("the file exists")
}

/// [`MACHINES`], parsed.
fn machines() -> [Name32; 2] {
    MACHINES.map(|name| Name32::try_from(name.to_owned()).expect("an identity is hex"))
}

#[test]
fn the_members_that_a_release_has_stored_are_read_and_written_alike() {
    let loaded = StoredMembership::load(&fixture("state")).expect("the fixture parses");
    let stored = loaded.expect("the fixture exists");
    assert_eq!(u128::from_be_bytes(stored.cluster), 0x030e_67e6_37ab_b56a_be48_ced1_c4c6_945b);
    assert_eq!((stored.changed, &stored.voters[..]), (10, &machines()[..]));
    let names: Vec<_> = stored.names.iter().map(|node| (node.machine, &*node.name)).collect();
    assert_eq!(names, [(machines()[0], "node-a"), (machines()[1], "node-b")]);
    assert_eq!(stored.endpoints[0].addresses, ["127.0.0.1:47821"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    stored.store(directory.path()).expect("the directory is writable");
    assert_eq!(text(&directory.path().join("cluster.json")), text(&fixture("state/cluster.json")));
}

#[test]
fn the_rounds_that_a_release_has_stored_are_read_and_written_alike() {
    let rounds = Rounds::load(&fixture("state"));
    // For a round of uploads that the ledger lacks, a member proposes a command to record it.
    let reported = rounds.all().map(|round| match round.command_if_missing(&Ledger::default()) {
        Some(Command::RecordPublished { counter, documents, .. }) => (counter, documents),
        other => panic!("{other:?}"),
    });
    let expected = [
        (15_308_782, vec![273_074_560_457_587_825_300_820_875_510_185_480_477]),
        (6_817_104, vec![129_081_809_026_199_112_330_055_219_711_118_683_014]),
    ];
    assert_eq!(reported.collect::<Vec<_>>(), expected);
    let directory = tempfile::tempdir().expect("a temporary directory");
    rounds.write(directory.path());
    let written = text(&directory.path().join("published.json"));
    assert_eq!(written, text(&fixture("state/published.json")));
}

#[test]
fn the_grants_evictions_and_locks_that_a_release_has_stored_hold() {
    for (name, grants, evicted) in [
        ("9a7d4dd/evicted", 1, 1),
        ("9a7d4dd/unlocked", 3, 0),
        ("0.4.0/joiner/state", 2, 0),
        ("a7d1c0d3/node/state", 1, 0),
        ("0.6.0/node/state", 1, 1),
        ("0.6.0/locked", 1, 1),
    ] {
        let directory = fixture("../..").join(name);
        let record = VaultRecord::load(&directory).expect("the release's file is read");
        let rewritten = serde_json::to_value(record).expect("a record is JSON");
        let original: Value = text(&directory.join("grants.json")).parse().expect("a file is JSON");
        for (field, value) in original.as_object().expect("a record is an object") {
            assert_eq!(&rewritten[field], value, "{name}: {field}");
        }
        assert_eq!(rewritten["evicted"].as_object().map(|machines| machines.len()), Some(evicted));
        let signed =
            serde_json::from_value::<Vec<MasterSigned<NodeGrant>>>(rewritten["grants"].clone());
        let signed = signed.expect("they were written as grants");
        assert_eq!(signed.iter().filter(|grant| grant.is_authentic()).count(), grants, "{name}");
    }
}

#[test]
fn a_ticket_before_0_6_0_is_refused_by_name() {
    for name in ["ticket", "../../a7d1c0d3/node/ticket"] {
        assert_eq!(Ticket::read(&text(&fixture(name))), Err(TicketError::OldRelease));
    }
}

#[test]
fn an_eviction_that_a_release_has_stored_stands_until_its_ticket_lifts_it() {
    let node = fixture("../../0.6.0/node");
    let loaded = StoredMembership::load(&node.join("state")).expect("the fixture parses");
    let mut evictions = loaded.expect("the fixture exists").evictions;
    let ticket = Ticket::read(&text(&node.join("ticket"))).expect("the signature is valid");
    let holder = ticket.holder.expect("the ticket names its machine");
    assert!(evictions.is_evicted(holder));
    evictions.lift(holder, ticket.lifts);
    assert!(!evictions.is_evicted(holder));
}

#[test]
fn files_that_get_a_later_version_while_a_node_runs_are_not_written() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let paths = ["cluster.json", "published.json"].map(|name| directory.path().join(name));
    let later = "{\"version\":2}";
    for path in &paths {
        whole_file::replace(path, later.as_bytes()).expect("the directory is writable");
    }
    let loaded = StoredMembership::load(&fixture("state")).expect("the fixture parses");
    let stored = loaded.expect("the fixture exists");
    for result in [stored.store(directory.path()), StoredMembership::forget(directory.path())] {
        let error = result.expect_err("the file has version 2").to_string();
        assert!(error.contains("cluster.json: it has version 2"), "{error}");
    }
    Rounds::default().write(directory.path());
    assert_eq!(paths.map(|path| text(&path)), [later; 2]);
}
