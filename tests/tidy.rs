//! The rules of style that neither the compiler nor clippy checks.
//!
//! Each checker reads a tree of files and returns its findings as sentences; every sentence says
//! what to write instead. Each rule has two tests: one holds the repository to the rule, the other
//! shows the checker a small bad example, so that no checker can fall silent. Only the standard
//! library is used, and nothing is built or run.
//!
//! `CONTRIBUTING.md` explains the rules.

#[path = "tidy/changes.rs"]
mod changes;
#[path = "tidy/circles.rs"]
mod circles;
#[path = "tidy/documents.rs"]
mod documents;
#[path = "tidy/errors.rs"]
mod errors;
#[path = "tidy/imports.rs"]
mod imports;
#[path = "tidy/locks.rs"]
mod locks;
#[path = "tidy/logs.rs"]
mod logs;
#[path = "tidy/mask.rs"]
mod mask;
#[path = "tidy/names.rs"]
mod names;
#[path = "tidy/packages.rs"]
mod packages;
#[path = "tidy/paths.rs"]
mod paths;
#[path = "tidy/scripts.rs"]
mod scripts;
#[path = "tidy/shape.rs"]
mod shape;
#[path = "tidy/status.rs"]
mod status;
#[path = "tidy/tree.rs"]
mod tree;
#[path = "tidy/words.rs"]
mod words;

use tree::Tree;

/// What a checker found: one sentence each, beginning with the place.
type Findings = Vec<String>;

/// Fail with every finding at once: a list is mended in one go.
fn expect_none(rule: &str, findings: Findings) {
    assert!(findings.is_empty(), "{rule}: {}\n  {}", findings.len(), findings.join("\n  "));
}

#[test]
fn no_circle_of_imports_joins_folders_or_more_than_three_files() {
    expect_none("circles", circles::check(Tree::of_this_repository()));
}

#[test]
fn a_name_of_a_type_has_one_meaning() {
    expect_none("names", names::check(Tree::of_this_repository()));
}

#[test]
fn errors_below_components_are_types() {
    expect_none("errors", errors::check(Tree::of_this_repository()));
}

#[test]
fn files_have_a_doc_and_are_of_a_size_to_read() {
    expect_none("shape", shape::check(Tree::of_this_repository()));
}

#[test]
fn a_program_can_name_each_type_of_the_status() {
    expect_none("status", status::check(Tree::of_this_repository()));
}

#[test]
fn banned_words_have_a_replacement() {
    expect_none("words", words::check(Tree::of_this_repository()));
}

#[test]
fn log_lines_at_info_and_above_name_nobody() {
    expect_none("logs", logs::check(Tree::of_this_repository()));
}

#[test]
fn the_replicated_state_is_read_without_holding_its_lock() {
    expect_none("locks", locks::check(Tree::of_this_repository()));
}

#[test]
fn documents_have_one_title_and_links_that_resolve() {
    expect_none("documents", documents::check(Tree::of_this_repository()));
}

#[test]
fn the_files_that_contributors_are_sent_to_exist() {
    expect_none("changes", changes::check(Tree::of_this_repository()));
}

#[test]
fn scripts_stop_at_the_first_error_and_can_be_run() {
    expect_none("scripts", scripts::check(Tree::of_this_repository()));
}

#[test]
fn the_filters_of_tests_name_tests() {
    expect_none("filters", scripts::check_filters(Tree::of_this_repository()));
}

#[test]
fn each_crate_can_be_packaged_and_the_pages_show_one_dependency_line() {
    let root = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
    expect_none("packages", packages::check(Tree::of_this_repository(), root.as_ref()));
}

/// A walk that finds nothing would let every rule pass.
#[test]
fn the_walk_finds_the_repository() {
    let tree = Tree::of_this_repository();
    let sources = ["src/lib.rs", "crates/onion/src/limits.rs", "tests/tidy.rs"];
    for path in sources.into_iter().chain(["README.md", "Cargo.toml", ".config/nextest.toml"]) {
        assert!(tree.get(path).is_some(), "{path} was not found");
    }
    assert!(tree.rust().count() > 10, "only {} Rust files were found", tree.rust().count());
    let built = tree.files().find(|file| file.path.starts_with("target/"));
    assert!(built.is_none(), "build output was read: {built:?}");
}
