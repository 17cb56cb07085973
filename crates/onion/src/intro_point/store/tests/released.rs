//! The points that release ac3aea46 has stored, from `tests/no_network/released/stored/`.
//!
//! A record opens only in the inode that it was written to, and only for a day. So the test
//! decrypts each record with the release's inodes, moves its end, and encrypts it for the copy.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustbalance_types::clock;
use rustbalance_vault::MasterKey;
use rustbalance_vault::point_record::{ENCRYPTED_BYTES, decrypt, encrypt};

use super::{TestMachine, machine};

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
    let stored = rustbalance_types::testing::repository().join("tests/no_network/released/stored");
    let read = |name: &str| std::fs::read(stored.join(name)).expect("the fixture is committed");
    let key = MasterKey::from_tor_file_bytes(&read("17311ff/keys/master.key")).expect("a key");
    let (machine, root) = machine();
    let machine = TestMachine { keys: Arc::new(key.into()), ..machine };

    let inodes = String::from_utf8(read("ac3aea46/single/inodes")).expect("a text");
    let mut inodes = inodes.lines().map(|line| {
        let (name, inode) = line.split_once(' ').expect("a name and its inode");
        (name, inode.replace('.', "") + " ")
    });
    let (directory, directory_inode) = inodes.next().expect("the directory comes first");
    let copy = root.path().join(directory);
    std::fs::create_dir_all(&copy).expect("the state directory is writable");
    let synced = read(&format!("ac3aea46/single/{directory}synced"));
    std::fs::write(copy.join("synced"), synced).expect("there is room");
    for (name, file_inode) in inodes {
        let bytes = read(&format!("ac3aea46/single/{name}"));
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
    }

    let process = machine.start();
    let points = process.claim_all();
    let mut slots: Vec<Option<u8>> = points.iter().map(|point| point.place().slot).collect();
    slots.sort_unstable();
    assert_eq!(slots, [None, Some(1), Some(2)], "after an outage, the first point lingers");
    let served: usize = points.iter().map(|point| point.keys.replay_cache.count()).sum();
    assert_eq!(served, 2, "the release had served two clients");
}
