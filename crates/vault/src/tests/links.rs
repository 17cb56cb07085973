//! No file is written or wiped through a link.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use rustbalance_types::state_dir::StateDir;
use rustbalance_types::whole_file;

use super::private_directory;
use crate::file;

/// A file that has to stay as it is.
fn kept(path: PathBuf) -> PathBuf {
    file::create_new(&path, b"kept").expect("the directory is ours");
    path
}

fn contents(path: &Path) -> Vec<u8> {
    std::fs::read(path).expect("it is there")
}

#[test]
fn a_file_is_replaced_and_the_targets_of_links_at_its_names_are_not() {
    let directory = private_directory();
    let at = |name: &str| directory.path().join(name);
    let other = kept(at("other"));
    for link in [symlink::<&Path, PathBuf>, std::fs::hard_link::<&Path, PathBuf>] {
        for name in ["record", "record.new"] {
            link(&other, at(name)).expect("a new link");
        }
        whole_file::replace(&at("record"), b"new").expect("there is room");
        assert_eq!((contents(&other), contents(&at("record"))), ("kept".into(), "new".into()));
        std::fs::remove_file(at("record")).expect("it is there");
    }
}

#[test]
fn the_next_key_beside_a_sealed_one_survives_the_writing_of_an_address() {
    let directory = private_directory();
    let next = kept(directory.path().join("sealed.key.new"));
    let address = file::sealed_address_file(&directory.path().join("sealed.key"));
    whole_file::replace(&address, b"address").expect("there is room");
    assert_eq!(contents(&next), b"kept");
}

#[test]
fn no_lock_is_made_through_a_link() {
    let directory = private_directory();
    let other = directory.path().join("other");
    symlink(&other, directory.path().join("lock")).expect("a new link");
    let error = StateDir::take(directory.path()).expect_err("the lock is a link").to_string();
    assert!(error.contains("symbolic links") && !other.exists(), "{error}");
}

#[test]
fn only_a_sealed_file_is_wiped_behind_a_link() {
    let directory = private_directory();
    let at = |name: &str| directory.path().join(name);
    let (other, link) = (kept(at("other")), at("link"));
    symlink(&other, &link).expect("a new link");
    file::wipe_sealed(&link).expect_err("the target is not sealed");
    file::wipe(&link).expect("the link is ours");
    assert!(!link.is_symlink());
    assert_eq!(contents(&other), b"kept");

    file::create_new(&at("sealed"), b"age-encryption.org/v1\n").expect("the directory is ours");
    symlink(at("sealed"), &link).expect("a new link");
    file::wipe_sealed(&link).expect("both are ours");
    assert!(!link.is_symlink() && !at("sealed").exists());
}
