//! Banned words, each with its replacement.

use crate::Findings;
use crate::mask::find_words;
use crate::paths::inline_modules;
use crate::tree::{File, SOURCES, Tree};

/// A word, where it is banned, and what to write instead.
struct Ban {
    /// As code writes it.
    word: &'static str,
    /// Beginnings of the paths in which it is banned.
    banned_in: &'static [&'static str],
    /// Beginnings of the paths in which it is not.
    allowed_in: &'static [&'static str],
    /// What to write instead.
    instead: &'static str,
}

/// Everywhere that Rust stands.
const EVERYWHERE: &[&str] = &["src/", "crates/", "tests/", "bench/", "examples/"];

/// The program itself.
const PROGRAM: &[&str] = SOURCES;

/// Files that may print: the command line, the binary, and the helpers of tests.
const MAY_PRINT: &[&str] = &["crates/cli/", "src/main.rs", "crates/types/src/testing.rs"];

/// Files that may sleep in a test: the helpers that wait on a condition, and the released
/// examples, which are only compiled.
const MAY_POLL: &[&str] = &["tests/kit/", "tests/library/released/examples/"];

const BANS: &[Ban] = &[
    ban("#[ignore", EVERYWHERE, &[], "call a slow test's file tests/long/NAME.rs: it runs then"),
    ban("process::exit", PROGRAM, MAY_PRINT, "return an error: a library never ends the process"),
];

/// Sleeping is banned where tests stand, in files of their own or beside the code.
const BANNED_IN_TESTS: &[Ban] = &[
    ban("thread::sleep", EVERYWHERE, MAY_POLL, "wait on the condition itself"),
    ban("time::sleep(", EVERYWHERE, MAY_POLL, "wait on the condition itself"),
];

/// The publisher's `apply` and all that it calls get the time and the random numbers as arguments,
/// so a test drives days of publishing by events. Its loop reads the clocks (`event_loop.rs`).
const PUBLISHER: &[&str] = &[
    "crates/onion/src/publish/",
    "crates/onion/src/descriptor",
    "crates/onion/src/service/permit.rs",
    "crates/onion/src/service/check_requests.rs",
];

/// The publisher's loop, and the transfers that it starts.
const MAY_READ_CLOCKS: &[&str] =
    &["crates/onion/src/publish/hsdir.rs", "crates/onion/src/publish/publisher/event_loop.rs"];

/// Files that may open a file with options of their own: to read, or with `create_new`.
const MAY_OPEN: &[&str] = &[
    "crates/types/src/bounded_file.rs",
    "crates/types/src/no_follow.rs",
    "crates/vault/src/file.rs",
    "crates/cli/src/generate.rs",
];

/// What to use in place of a call that writes through a link.
const NO_FOLLOW: &str = "it follows links: use `types::no_follow` or `types::whole_file`";

/// What is banned in code that is no test: a test prints its seed, and starts a clock.
const BANNED_OUTSIDE_OF_TESTS: &[Ban] = &[
    ban("println!", PROGRAM, MAY_PRINT, "return the value to `cli`, or use `tracing`"),
    ban("print!", PROGRAM, MAY_PRINT, "return the value to `cli`, or use `tracing`"),
    ban("eprintln!", PROGRAM, MAY_PRINT, "use `tracing::warn!`"),
    ban("eprint!", PROGRAM, MAY_PRINT, "use `tracing::warn!`"),
    ban("fs::write", PROGRAM, &[], NO_FOLLOW),
    ban("fs::copy", PROGRAM, &[], NO_FOLLOW),
    ban("File::create", PROGRAM, &[], NO_FOLLOW),
    ban("File::options", PROGRAM, &[], NO_FOLLOW),
    ban("OpenOptions::new", PROGRAM, MAY_OPEN, NO_FOLLOW),
    ban("clock::now", PUBLISHER, MAY_READ_CLOCKS, "take `now: Now` as an argument"),
    ban("clock::wall", PUBLISHER, MAY_READ_CLOCKS, "take `now: Now` as an argument"),
    ban("clock::since", PUBLISHER, MAY_READ_CLOCKS, "take `now: Now` as an argument"),
    ban("clock::unix_time", PUBLISHER, MAY_READ_CLOCKS, "take `now: Now` as an argument"),
    ban("clock::unix_ms", PUBLISHER, MAY_READ_CLOCKS, "take `now: Now` as an argument"),
    ban(".allow()", PUBLISHER, MAY_READ_CLOCKS, "use `allow_at` with the time that you were told"),
    ban("rand::rng", PUBLISHER, MAY_READ_CLOCKS, "take `rng: &mut dyn CryptoRng`"),
];

/// In which part of a file a word is banned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// Everywhere.
    All,
    /// In its tests.
    Tests,
    /// Outside of its tests.
    Code,
}

/// All bans.
fn bans() -> impl Iterator<Item = (&'static Ban, Part)> {
    let of = |bans: &'static [Ban], part| bans.iter().map(move |ban| (ban, part));
    let tests = of(BANNED_IN_TESTS, Part::Tests);
    of(BANS, Part::All).chain(tests).chain(of(BANNED_OUTSIDE_OF_TESTS, Part::Code))
}

const fn ban(
    word: &'static str,
    banned_in: &'static [&'static str],
    allowed_in: &'static [&'static str],
    instead: &'static str,
) -> Ban {
    Ban { word, banned_in, allowed_in, instead }
}

/// Banned words in code; comments and literals may name them.
pub(crate) fn check(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    for file in tree.rust() {
        for (ban, part) in bans() {
            let under = |paths: &[&str]| paths.iter().any(|path| file.path.starts_with(path));
            if !under(ban.banned_in) || under(ban.allowed_in) {
                continue;
            }
            for at in find_words(&file.code, ban.word) {
                let is_banned = match part {
                    Part::All => true,
                    Part::Tests => is_test(file, at),
                    // Files below a `tests.rs` help its tests.
                    Part::Code => !is_test(file, at) && !file.path.contains("/tests/"),
                };
                if is_banned {
                    findings.push(format!("{}: `{}`: {}", file.place(at), ban.word, ban.instead));
                }
            }
        }
    }
    findings
}

/// Whether this place is part of a test: under `tests/`, in a `tests.rs`, or in a `mod tests`.
pub(crate) fn is_test(file: &File, at: usize) -> bool {
    let of_tests = file.path.starts_with("tests/") || file.path.ends_with("/tests.rs");
    of_tests || inline_modules(&file.code).iter().any(|(from, to)| (*from..*to).contains(&at))
}

#[cfg(test)]
mod tests {
    use super::{BANNED_OUTSIDE_OF_TESTS, BANS, check};
    use crate::tree::Tree;

    fn findings(path: &str, text: &str) -> usize {
        check(&Tree::of(&[(path, text)])).len()
    }

    #[test]
    fn every_banned_word_is_found() {
        for ban in BANS.iter().chain(BANNED_OUTSIDE_OF_TESTS) {
            let path = format!("{}a.rs", ban.banned_in[0]);
            let text = format!("fn f() {{ x{} y }}", ban.word);
            let text = if ban.word.starts_with('.') { text } else { text.replacen('x', " ", 1) };
            assert_eq!(findings(&path, &text), 1, "{}", ban.word);
        }
    }

    #[test]
    fn a_test_that_sleeps_is_found() {
        let sleep = "std::thread::sleep(step);";
        assert_eq!(findings("tests/fetch.rs", sleep), 1);
        assert_eq!(findings("crates/node/src/tests.rs", sleep), 1);
        assert_eq!(
            findings("crates/node/src/lib.rs", &format!("mod tests {{ fn f() {{ {sleep} }} }}")),
            1
        );
        assert_eq!(findings("crates/node/src/lib.rs", &format!("fn f() {{ {sleep} }}")), 0);
    }

    #[test]
    fn a_publisher_that_reads_a_clock_by_itself_is_found() {
        for word in ["clock::now()", "clock::wall()", "clock::since(at)", "rand::rng()"] {
            let text = format!("fn f() {{ {word} }}");
            assert_eq!(findings("crates/onion/src/publish/publisher/round.rs", &text), 1, "{word}");
            assert_eq!(findings("crates/onion/src/publish/published.rs", &text), 1, "{word}");
            assert_eq!(
                findings("crates/onion/src/publish/publisher/event_loop.rs", &text),
                0,
                "{word}"
            );
            assert_eq!(findings("crates/onion/src/publish/publisher/tests.rs", &text), 0, "{word}");
            assert_eq!(
                findings("crates/onion/src/publish/publisher/tests/world.rs", &text),
                0,
                "{word}"
            );
            let inside = format!("mod tests {{ {text} }}");
            assert_eq!(
                findings("crates/onion/src/publish/publisher/round.rs", &inside),
                0,
                "{word}"
            );
        }
    }

    #[test]
    fn a_word_in_a_comment_a_literal_or_an_allowed_file_is_no_finding() {
        assert_eq!(findings("src/a.rs", "// println!\nlet a = \"println!(1)\";"), 0);
        assert_eq!(findings("crates/cli/src/run.rs", "println!(\"ready\");"), 0);
        assert_eq!(findings("tests/kit/wait.rs", "std::thread::sleep(step);"), 0);
        assert_eq!(findings("bench/lab/src/wait.rs", "std::thread::sleep(step);"), 0);
        assert_eq!(findings("src/a.rs", "my_println!();"), 0);
    }
}
