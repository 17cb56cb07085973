//! The corpora in `fuzz/corpus/`, for the unit tests that replay the fuzz targets' inputs.

use std::panic::{RefUnwindSafe, catch_unwind};
use std::path::Path;

/// Run `entry` on every file of a target's corpus. `entry` returns whether its parser accepts the
/// input.
///
/// # Panics
/// When `entry` panics, and when the corpus has no file that `entry` accepts.
pub fn replay_corpus(target: &str, entry: impl Fn(&[u8]) -> bool + RefUnwindSafe) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target);
    let (mut files, mut accepted) = (0, 0);
    for file in folder.read_dir().unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
        let path = file.expect("the folder can be listed").path();
        let data = std::fs::read(&path).expect("a file of the repository can be read");
        let is_accepted = catch_unwind(|| entry(&data))
            .unwrap_or_else(|_| panic!("the input that fails is {}", path.display()));
        (files, accepted) = (files + 1, accepted + usize::from(is_accepted));
    }
    println!("{target}: {accepted} of {files} inputs are accepted");
    assert!(accepted > 0, "no input in {} is accepted", folder.display());
}
