//! Tests that the state files of earlier releases stay compatible: the revision counters, and the
//! lists of published descriptors. The files are in `tests/no_network/released/stored/`. There,
//! `told.json` has the values that the release itself reported.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rustbalance_types::whole_file;
use serde_json::Value;
use tor_hscrypto::pk::HsBlindId;
use tor_hscrypto::time::TimePeriod;

use super::history::{DescriptorHistory, Digest};
use super::revision::Revisions;
use crate::FileMask;
use crate::descriptor::period::PeriodKeys;
use crate::stored::{self, MASKED};

/// The commit of each release, and how many descriptors its service `main` had published.
const RELEASES: [(&str, usize); 3] = [("23b8155", 2), ("17311ff", 4), ("1d08e5ac", 2)];

/// Returns the path of a file that `release` wrote.
fn fixture(release: &str, name: &str) -> PathBuf {
    stored::fixture(release).join("single").join(name)
}

/// Returns the content of a file.
fn read_text(path: &Path) -> String {
    std::fs::read_to_string(path).expect("the file exists")
}

/// Returns the strings in a JSON text that are `length` bytes long.
fn strings_of_length(text: &str, length: usize) -> impl Iterator<Item = &str> {
    text.split('"').skip(1).step_by(2).filter(move |string| string.len() == length)
}

#[test]
fn counters_go_on_above_those_that_a_release_has_published() {
    for (release, _) in RELEASES {
        let reported: BTreeMap<String, Value> =
            serde_json::from_str(&read_text(&fixture(release, "told.json"))).expect("valid JSON");
        let path = fixture(release, "state/revisions-main.json");
        let mut revisions = Revisions::load(&path, FileMask::default()).expect(release);
        let last_counter = |hex_key: &str| {
            let byte = |at: usize| u8::from_str_radix(&hex_key[2 * at..][..2], 16).expect("hex");
            let key: [u8; 32] = std::array::from_fn(byte);
            revisions.next(HsBlindId::from(key), 1, 0) - 1
        };
        let mut counters: Vec<u64> =
            strings_of_length(&read_text(&path), 64).map(last_counter).collect();
        counters.sort_unstable();
        assert_eq!(Value::from(counters), reported["main"]["revisions"], "{release}");
    }
}

/// Proves that an earlier release can read the file after a failed upgrade.
#[test]
fn counters_are_written_as_the_releases_wrote_them() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("revisions-main.json");
    for (release, _) in RELEASES {
        let released_text = read_text(&fixture(release, "state/revisions-main.json"));
        whole_file::replace(&path, released_text.as_bytes()).expect("the directory is writable");
        let revisions = Revisions::load(&path, FileMask::default()).expect(release);
        std::fs::remove_file(&path).expect("the file was just written");
        revisions.store().expect("the directory is writable");
        assert_eq!(read_text(&path), released_text, "{release}");
    }
}

#[test]
fn descriptors_that_a_release_has_published_are_known_as_ours() {
    for (release, count) in RELEASES {
        let path = fixture(release, "state/published-main.json");
        let published = DescriptorHistory::load(&path);
        let is_known = |hex: &&str| {
            published.contains(&Digest::try_from((*hex).to_owned()).expect("a valid digest"))
        };
        let known = strings_of_length(&read_text(&path), 32).filter(is_known).count();
        assert_eq!(known, count, "{release}");
    }
}

/// A C tor client has fetched `descriptor` in this time period of a private network.
#[test]
fn the_masked_files_of_a_release_have_the_counter_and_the_digest_of_its_descriptor() {
    let descriptor = read_text(&stored::fixture("1d08e5ac/added/descriptor"));
    let period = TimePeriod::from_parts(8, 3_747_434, 0);
    let period = PeriodKeys::derive(&stored::service_keys(), period).expect("a master key");
    let directory = stored::fixture(MASKED);

    let path = directory.join("revisions-mirror.json");
    let mut revisions =
        Revisions::load(&path, stored::mask()).expect("the release's counters open");
    let last = revisions.next(period.public.blinded.id(), 1, 0) - 1;
    assert!(descriptor.contains(&format!("\nrevision-counter {last}\n")), "{last}");

    let published = DescriptorHistory::load(&directory.join("published-mirror.json"));
    assert!(!published.contains(&Digest::of(&descriptor)), "without the mask");
    assert!(published.masked(stored::mask()).contains(&Digest::of(&descriptor)));
}

/// Proves that after a failed upgrade the old process does not overwrite its successor's files.
#[test]
fn files_that_get_a_later_version_while_a_process_runs_are_not_written() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let paths = ["revisions.json", "published.json"].map(|name| directory.path().join(name));
    let mut revisions =
        Revisions::load(&paths[0], FileMask::default()).expect("no file is an empty file");
    let mut published = DescriptorHistory::load(&paths[1]);
    let later_version = "{\"version\":2}\n";
    for path in &paths {
        whole_file::replace(path, later_version.as_bytes()).expect("the directory is writable");
    }
    for result in [revisions.reload(), revisions.store()] {
        let error = result.expect_err("it has version 2").to_string();
        assert!(error.contains("revisions.json: it has version 2"), "{error}");
    }
    published.reload();
    published.record([Digest([7; 16])].into_iter(), 1);
    assert!(published.contains(&Digest([7; 16])));
    assert_eq!(paths.map(|path| read_text(&path)), [later_version; 2]);
}
