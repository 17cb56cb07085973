//! Helpers for the tests of every crate, with the feature `testing`.
//!
//! Only the standard library may be used here: the lab compiles this file too, so that it builds
//! without this crate's dependencies.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::panic::{RefUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

/// How often [`wait_until`] checks its condition.
const POLL: Duration = Duration::from_millis(50);

/// The root of the repository, for tests that read its files.
pub fn repository() -> &'static Path {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("the package is two folders below the root")
}

/// Wait until `condition` gives something, and give it back.
///
/// # Errors
/// When it has not within `seconds`.
pub fn wait_until<T>(
    what: &str,
    seconds: u64,
    mut condition: impl FnMut() -> Option<T>,
) -> io::Result<T> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        if let Some(value) = condition() {
            return Ok(value);
        }
        if Instant::now() >= deadline {
            let text = format!("{what}: not within {seconds} s");
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        std::thread::sleep(POLL);
    }
}

/// Report that the calling test shows nothing here, and why: `scripts/test` counts it among the
/// skipped ones. The test returns then, or never began.
pub fn skipped(why: impl Display) {
    say_skipped("SKIPPED", &why);
}

/// See [`skipped`]; for a test of which a part is shown all the same, and which counts as passed.
pub fn skipped_in_part(why: impl Display) {
    say_skipped("SKIPPED IN PART", &why);
}

/// Past the harness, which shows no output of a test that passes.
fn say_skipped(what: &str, why: &dyn Display) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let _ = writeln!(io::stderr(), "{what}: {why} [{test}]");
}

/// Run `entry` on every file of a fuzz target's corpus. `entry` returns whether its parser accepts
/// the input.
///
/// # Panics
/// When `entry` panics, and when the corpus has no file that `entry` accepts.
pub fn replay_corpus(target: &str, entry: impl Fn(&[u8]) -> bool + RefUnwindSafe) {
    let folder = repository().join("fuzz/corpus").join(target);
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
