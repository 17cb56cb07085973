//! Habits that make a reader stop, in the product's code. Tests and their helpers are exempt.

use crate::Findings;
use crate::mask::find_words;
use crate::paths::{skip_space, word_at};
use crate::tree::{File, Tree};
use crate::words::is_test;

/// Returns the offsets at which a file has a habit.
type Search = fn(&File) -> Vec<usize>;

/// Each habit, and what to write instead.
const HABITS: &[(Search, &str)] = &[
    (packed_lets, "`let (a, b) = (x, y);`: write a statement for each name"),
    (whoevers, "\"whoever\": name the caller, the user or the attacker"),
];

/// Places in the product's code that have one of the habits.
pub fn check(tree: &Tree) -> Findings {
    let test_modules: Vec<String> = tree.source().flat_map(test_modules_of).collect();
    let is_for_tests = |file: &File| {
        let mut rests = test_modules.iter().filter_map(|module| file.path.strip_prefix(&**module));
        rests.any(|rest| rest == ".rs" || rest.starts_with('/'))
    };
    let mut findings = Vec::new();
    for file in tree.source().filter(|file| !is_for_tests(file)) {
        for (search, advice) in HABITS {
            let places = search(file).into_iter().filter(|at| !is_test(file, *at));
            findings.extend(places.map(|at| format!("{}: {advice}", file.place(at))));
        }
    }
    findings
}

/// Returns the paths, without `.rs`, of the modules that a file declares under `#[cfg(test)]` or
/// `#[cfg(any(test, ...))]`.
fn test_modules_of(file: &File) -> Vec<String> {
    let folder = file.path.trim_end_matches(".rs").trim_end_matches("/lib");
    let declared = |at: usize| {
        let (attribute, rest) = file.code[at..].split_once(']')?;
        let (item, _) = rest.split_once(';')?;
        let name = word_at(item, skip_space(item, find_words(item, "mod").next()? + 3))?.0;
        let is_for_tests = find_words(attribute, "test").next().is_some();
        (is_for_tests && !item.contains('{')).then(|| format!("{folder}/{name}"))
    };
    find_words(&file.code, "#[cfg(").filter_map(declared).collect()
}

/// Finds each `let (...) = (...);`. With `else` or after `if`, the tuples test several values.
fn packed_lets(file: &File) -> Vec<usize> {
    let is_packed = |at: &usize| {
        let value = after_parentheses(&file.code[at + "let".len()..]);
        let rest = value.and_then(|value| after_parentheses(value.strip_prefix('=')?));
        rest.is_some_and(|rest| rest.starts_with(';'))
    };
    find_words(&file.code, "let").filter(is_packed).collect()
}

/// Returns the code behind the parentheses with which `code` begins, if it begins with some.
fn after_parentheses(code: &str) -> Option<&str> {
    let inner = code.trim_start().strip_prefix('(')?;
    let mut depth = 0_usize;
    for (at, byte) in inner.bytes().enumerate() {
        match byte {
            b'(' => depth += 1,
            b')' if depth == 0 => return Some(inner[at + 1..].trim_start()),
            b')' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Finds the word in lines that are comments.
fn whoevers(file: &File) -> Vec<usize> {
    let is_in_comment = |at: &usize| {
        let line = file.text[..*at].rsplit('\n').next().unwrap_or_default();
        line.trim_start().starts_with("//")
    };
    find_words(&file.text.to_ascii_lowercase(), "whoever").filter(is_in_comment).collect()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn each_habit_is_found_once_and_its_neighbours_are_not() {
        for (text, expected) in [
            ("let (a, mut b) =\n (f(1), (2, 3));", 1),
            ("let (a, b) = f(1, 2); let (c, d) = (e).split();", 0),
            ("let (Some(a), Some(b)) = (x, y) else { return }; if let (1, 2) = (x, y) {}", 0),
            ("/// Whoever calls it waits.", 1),
            ("fn whoever() {}", 0),
        ] {
            assert_eq!(check(&Tree::of(&[("src/a.rs", text)])).len(), expected, "{text}");
        }
    }

    #[test]
    fn tests_and_their_helpers_are_exempt() {
        let habit = "let (a, b) = (1, 2);";
        let root = "#[cfg(any(test, fuzzing))]\npub mod world;\n#[cfg(unix)]\nmod worlds;";
        let inline = format!("mod tests {{ {habit} }}");
        let findings = check(&Tree::of(&[
            ("src/lib.rs", root),
            ("src/inline.rs", &inline),
            ("src/world.rs", habit),
            ("src/world/node.rs", habit),
            ("src/worlds.rs", habit),
        ]));
        assert!(matches!(&findings[..], [one] if one.starts_with("src/worlds.rs")), "{findings:?}");
    }
}
