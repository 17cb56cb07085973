//! The points that releases have stored, from `tests/no_network/released/stored/`.
//!
//! A record opens only in the inode that it was written to, and only for a day. So the test
//! decrypts each record with the release's inodes, moves its end, and encrypts it for the copy.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustbalance_types::clock;
use rustbalance_vault::point_record::{ENCRYPTED_BYTES, decrypt, encrypt};
use tokio::sync::watch;

use super::{TestMachine, TestProcess, machine};
use crate::stored::{self, MASKED, read};
use crate::{FileMask, Instances, ServiceSettings};

/// Where a record has the end of its point.
const ENDS_AT: usize = 32 + 32 + 20 + 2 + 1;

/// An inode as the release names it in a record's context: number, and birth in nanoseconds.
fn inode(path: &Path) -> String {
    let inode = path.metadata().expect("the file is there");
    let born = inode.created().ok().and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok());
    format!("{} {} ", inode.ino(), born.unwrap_or_default().as_nanos())
}

#[test]
fn the_points_of_a_release_are_inherited_with_their_replay_logs() {
    let (machine, _root, _) = copy_points("ac3aea46/single", "ac3aea46/single/inodes");
    let synced = read("ac3aea46/single/points/e3848184a80e517a/synced");
    std::fs::write(machine.directory().join("synced"), synced).expect("there is room");
    assert_inherited(&machine, FileMask::default());
}

#[test]
fn the_points_of_an_added_service_of_a_release_are_found_by_its_mask() {
    let (machine, _root, copies) = copy_points(MASKED, "1d08e5ac/added/inodes");
    // Only an upgrade inherits an added service, so the old process still holds its files.
    copies.iter().for_each(|file| file.lock_shared().expect("no other process has it"));
    assert_inherited(&machine, stored::mask());
}

/// Returns a machine with a copy of the points below `stored`, which the file `inodes` lists.
/// Also returns the copies, opened.
fn copy_points(stored: &str, inodes: &str) -> (TestMachine, tempfile::TempDir, Vec<File>) {
    let (machine, root) = machine();
    let machine = TestMachine { keys: Arc::new(stored::service_keys()), ..machine };

    let inodes = String::from_utf8(read(inodes)).expect("a text");
    let mut inodes = inodes.lines().map(|line| {
        let (name, inode) = line.split_once(' ').expect("a name and its inode");
        (name, inode.replace('.', "") + " ")
    });
    let (directory, directory_inode) = inodes.next().expect("the directory comes first");
    let copy = root.path().join(directory);
    std::fs::create_dir_all(&copy).expect("the state directory is writable");
    let mut copies = Vec::new();
    for (name, file_inode) in inodes {
        let bytes = read(&format!("{stored}/{name}"));
        let (record, log) = bytes.split_first_chunk::<ENCRYPTED_BYTES>().expect("a whole record");
        let context = format!("{directory_inode}{file_inode}anonymous-");
        let mut plain = decrypt(&machine.keys, context.as_bytes(), record).expect("it opens");
        let ends = clock::unix_time().as_secs() + 3600;
        plain.expose_mut()[ENDS_AT..][..8].copy_from_slice(&ends.to_be_bytes());
        let path = root.path().join(name);
        std::fs::write(&path, []).expect("there is room");
        let context = format!("{}{}anonymous-", inode(&copy), inode(&path));
        let record = encrypt(&machine.keys, context.as_bytes(), &plain).expect("the key is open");
        std::fs::write(&path, [&record, log].concat()).expect("there is room");
        copies.push(File::open(&path).expect("the copy was just written"));
    }
    (machine, root, copies)
}

/// Asserts that a new process has the release's three points, and knows of its two clients.
fn assert_inherited(machine: &TestMachine, mask: FileMask) {
    let settings = ServiceSettings::for_tests("main");
    let service = Instances::new(1, 1).create_service(settings, Vec::new(), Arc::default(), None);
    service.clients.read(&machine.state_dir).expect("the clients can be read");
    service.inherit_points(None, &machine.state_dir, mask, &machine.keys);
    let keys = watch::Sender::new(Arc::clone(&machine.keys));
    let process = TestProcess { service, keys, writer: None }.begin(false);
    let points = process.claim_all();
    let mut slots: Vec<Option<u8>> = points.iter().map(|point| point.place().slot).collect();
    slots.sort_unstable();
    assert_eq!(slots, [None, Some(1), Some(2)], "after an outage, the first point lingers");
    let served: usize = points.iter().map(|point| point.keys.replay_cache.count()).sum();
    assert_eq!(served, 2, "the release had served two clients");
}
