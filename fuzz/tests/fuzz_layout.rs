//! Finds a fuzz target that is declared or described incompletely, or that has no corpus.
//! `scripts/fuzz` selects this test to get the features of a test build.

use std::path::Path;

#[test]
fn every_target_requires_the_feature_and_has_a_description_and_a_corpus() {
    let (manifest, readme) = (include_str!("../Cargo.toml"), include_str!("../README.md"));
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz_targets");
    let mut targets = 0;
    for entry in folder.read_dir().expect("the folder is in the repository") {
        let path = entry.expect("the folder can be listed").path();
        let name = path.file_stem().expect("a file has a name").to_string_lossy();
        let declared = format!("fuzz_targets/{name}.rs\"\nrequired-features = [\"targets\"]\n");
        assert!(manifest.contains(&declared), "fuzz/Cargo.toml lacks {declared}");
        assert!(readme.contains(&format!("| `{name}` |")), "fuzz/README.md has no row for {name}");
        assert!(folder.with_file_name("corpus").join(&*name).is_dir(), "{name} has no corpus");
        targets += 1;
    }
    assert_eq!(manifest.matches("[[bin]]").count(), targets);
}
