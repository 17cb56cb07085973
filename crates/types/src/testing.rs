//! Helpers for the tests of every crate, with the feature `testing`.
//!
//! Only the standard library may be used here. The lab (the tests' private Tor network) includes
//! this file directly, and builds without this crate's dependencies.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::panic::{RefUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

/// The longest pause of [`wait_until`]. The first ones are short, for conditions that hold soon.
const POLL_MAX: Duration = Duration::from_millis(50);

/// The root of the repository, for tests that read its files.
pub fn repository() -> &'static Path {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("the package is two folders below the root")
}

/// Poll `condition` until it returns `Some`, and return the value. `what` names the condition in
/// the error.
///
/// # Errors
/// `TimedOut` after `seconds`.
#[expect(clippy::allow_attributes, reason = "the lab does not ban this clock")]
#[allow(clippy::disallowed_methods, reason = "the lab has no module `clock`")]
pub fn wait_until<T>(
    what: &str,
    seconds: u64,
    mut condition: impl FnMut() -> Option<T>,
) -> io::Result<T> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let mut pause = Duration::from_millis(1);
    loop {
        if let Some(value) = condition() {
            return Ok(value);
        }
        if Instant::now() >= deadline {
            let text = format!("{what}: not within {seconds} s");
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        std::thread::sleep(pause);
        pause = POLL_MAX.min(pause * 5 / 4);
    }
}

/// Report that the calling test cannot run on this machine, and why. `scripts/test` then counts it
/// as skipped. The caller should return without testing anything.
pub fn skipped(why: impl Display) {
    print_skipped("SKIPPED", &why);
}

/// As [`skipped`], for a test that skips only some of its checks. It counts as passed.
pub fn skipped_in_part(why: impl Display) {
    print_skipped("SKIPPED IN PART", &why);
}

/// Write directly to stderr, because the test harness hides what a passing test prints.
fn print_skipped(what: &str, why: &dyn Display) {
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
    let mut files = 0;
    let mut accepted = 0;
    for file in folder.read_dir().unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
        let path = file.expect("the folder can be listed").path();
        let data = std::fs::read(&path).expect("a file of the repository can be read");
        let is_accepted = catch_unwind(|| entry(&data))
            .unwrap_or_else(|_| panic!("the input that fails is {}", path.display()));
        files += 1;
        accepted += usize::from(is_accepted);
    }
    println!("{target}: {accepted} of {files} inputs are accepted");
    assert!(accepted > 0, "no input in {} is accepted", folder.display());
}
