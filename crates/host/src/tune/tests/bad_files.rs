//! A pipe or a huge file where `tune` expects a small regular one is refused at once, by name.

use std::fs::File;
use std::path::Path;

use nix::sys::stat::Mode;

use super::{Tree, directories};
use crate::limits::{ORIGINALS_BYTES_MAX, PROFILE_BYTES_MAX, SETTING_BYTES_MAX};
use crate::tune::originals::Originals;
use crate::tune::profile::Profile;

/// Put a pipe at `path`, then a file one byte over the limit; returns the errors of `read`.
fn refusals(path: &Path, bytes_max: u64, read: impl Fn() -> String) -> [String; 2] {
    std::fs::create_dir_all(path.parent().expect("it is below the root")).expect("it is ours");
    nix::unistd::mkfifo(path, Mode::S_IRWXU).expect("the name is free");
    let pipe = read();
    assert!(pipe.contains("not a regular file"), "{pipe}");
    std::fs::remove_file(path).expect("it is ours");
    File::create(path).and_then(|file| file.set_len(bytes_max + 1)).expect("it is ours");
    let large = read();
    assert!(large.contains(&format!("more than {bytes_max} bytes")), "{large}");
    [pipe, large]
}

#[test]
fn a_file_of_a_profile_is_regular_and_bounded() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let load = || Profile::load(directory.path()).expect_err("it is refused").to_string();
    for error in refusals(&directory.path().join("mine.toml"), PROFILE_BYTES_MAX, load) {
        assert!(error.contains("mine.toml"), "{error}");
    }
}

#[test]
fn the_file_of_originals_is_regular_and_bounded() {
    let tree = Tree::new();
    let inspect = || {
        let found = Originals::inspect(&tree.machine(), &directories(tree.root.path()));
        found.expect_err("it is refused").to_string()
    };
    for error in refusals(&tree.originals(), ORIGINALS_BYTES_MAX, inspect) {
        assert!(error.contains("tuning.json") && error.ends_with("move the file away"), "{error}");
    }
}

#[test]
fn a_setting_below_another_root_is_regular_and_bounded() {
    let tree = Tree::new();
    let read = || tree.machine().read("/proc/other").expect_err("it is refused").to_string();
    refusals(&tree.root.path().join("proc/other"), SETTING_BYTES_MAX, read);
}
