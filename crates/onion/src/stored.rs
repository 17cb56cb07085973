//! Finds the files that releases have written, for the tests that open them.
//! `tests/no_network/released/stored/README.md` says how the files were made.

use std::path::PathBuf;

use rustbalance_vault::{MasterKey, ServiceKeys};
use serde_json::Value;

use crate::FileMask;

/// The directory of the service that release 1d08e5ac has added. Its files have [`mask`].
pub(crate) const MASKED: &str = "1d08e5ac/added/state/added/51a7c66e26276932";

/// Returns the path of a file or directory.
pub(crate) fn fixture(name: &str) -> PathBuf {
    rustbalance_types::testing::repository().join("tests/no_network/released/stored").join(name)
}

/// Returns the content of a file.
pub(crate) fn read(name: &str) -> Vec<u8> {
    std::fs::read(fixture(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Returns the keys with which the releases have stored points and nonces.
pub(crate) fn service_keys() -> ServiceKeys {
    MasterKey::from_tor_file_bytes(&read("17311ff/keys/master.key")).expect("a key").into()
}

/// Returns the mask that the release has handed to its successor.
pub(crate) fn mask() -> FileMask {
    let mut services: Value = serde_json::from_slice(&read("1d08e5ac/added/inherited.json"))
        .expect("the fixture is JSON");
    serde_json::from_value(services[0]["definition"]["mask"].take()).expect("a mask")
}
