//! Where the originals lie: out of the reach of the service's user.

use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::PathBuf;

use rustbalance_vault::file::is_protected;

use super::{Tree, directories};
use crate::tune::originals::{Directories, Originals};

/// A setting that the tests follow.
const SOMAXCONN: &str = "proc/sys/net/core/somaxconn";

/// The service's state directory.
fn state_dir(tree: &Tree) -> PathBuf {
    let path = tree.root.path().join("var/lib/rustbalance");
    std::fs::create_dir_all(&path).expect("the tree is ours");
    path
}

/// Apply, and put the originals where an older version has them.
fn apply_as_an_older_version(tree: &Tree) -> PathBuf {
    tree.apply();
    let former = state_dir(tree).join("tuning.json");
    std::fs::rename(tree.originals(), &former).expect("it was applied");
    former
}

#[test]
fn links_in_the_state_directory_are_neither_followed_nor_in_the_way() {
    let tree = Tree::new();
    tree.write("etc/other", "kept");
    for name in ["tuning.new", "tuning.json.new", "tuning.json"] {
        symlink(tree.root.path().join("etc/other"), state_dir(&tree).join(name)).expect("a link");
    }
    tree.apply();
    assert_eq!([tree.read("etc/other"), tree.read(SOMAXCONN)], ["kept", "16384"]);
    tree.rollback(false);
    assert_eq!([tree.read("etc/other"), tree.read(SOMAXCONN)], ["kept", "4096"]);
}

#[test]
fn originals_in_the_state_directory_are_found_and_moved() {
    let tree = Tree::new();
    let former = apply_as_an_older_version(&tree);
    let seen = Originals::inspect(&tree.machine(), &directories(tree.root.path()))
        .expect("they can be read");
    assert!(!seen.all().is_empty() && former.exists(), "inspecting moves nothing");
    tree.apply();
    assert!(tree.originals().exists() && !former.exists());
    tree.rollback(false);
    assert_eq!(tree.read(SOMAXCONN), "4096");
}

#[test]
fn originals_of_another_user_count_at_the_first_use_only() {
    if !nix::unistd::geteuid().is_root() {
        return rustbalance_types::testing::skipped("only root gives a file to another user");
    }
    let tree = Tree::new();
    chown(apply_as_an_older_version(&tree), Some(65534), None).expect("we are root");
    assert!(tree.rollback(false).is_empty(), "root's directory is there");
    std::fs::remove_dir(tree.root.path().join("var/lib/rustbalance.tune")).expect("it is empty");
    tree.rollback(false);
    assert_eq!(tree.read(SOMAXCONN), "4096");
}

#[test]
fn a_directory_that_others_can_change_gets_no_originals() {
    let tree = Tree::new();
    let named = state_dir(&tree);
    apply_as_an_older_version(&tree);
    std::fs::set_permissions(&named, Permissions::from_mode(0o777)).expect("it is ours");
    let own = tree.root.path().join("var/lib/rustbalance.tune");
    // Another directory than the one whose lock a child of another test may hold.
    std::fs::remove_dir(&own).expect("it is empty");
    let take = || {
        let directories = Directories::find(tree.root.path(), Some(named.clone()), is_protected);
        Originals::lock_and_read(&tree.machine(), &directories).map(drop)
    };
    take().expect("there is a directory of ours");
    assert!(tree.originals().exists() && !named.join("tuning.json").exists());
    std::fs::set_permissions(&own, Permissions::from_mode(0o777)).expect("it is ours");
    let error = take().expect_err("others may write to it").to_string();
    assert!(error.contains("others may write"), "{error}");
}
