//! Errors below `node` are types that name the situation, not mere texts: the caller can tell
//! what happened, and the text stands in one place.

use crate::Findings;
use crate::mask::find_words;
use crate::tree::{File, Tree};
use crate::words::is_test;

/// Beginnings of the paths where a text is enough: errors end here, as sentences for the operator.
const MAY_BE_TEXTS: &[&str] = &["src/", "crates/cli/", "crates/node/"];

/// Error types that are mere texts, without blanks.
const TEXTS: &[&str] = &["String", "Vec<String>", "&str", "&'staticstr"];

/// Results whose error is a text.
pub(crate) fn check(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    let fenced = |file: &&File| !MAY_BE_TEXTS.iter().any(|path| file.path.starts_with(path));
    for file in tree.source().filter(fenced) {
        for at in find_words(&file.code, "Result<") {
            let error = error_type(&file.code[at + "Result<".len()..]);
            let of_test = file.path.contains("/tests/") || is_test(file, at);
            if error.is_some_and(|error| TEXTS.contains(&error.as_str())) && !of_test {
                findings.push(format!(
                    "{}: an error that is a text: write a thiserror enum that names the action \
                     and the path",
                    file.place(at)
                ));
            }
        }
    }
    findings
}

/// The second of the types in `code`, which begins behind the `<` of a `Result`, without blanks;
/// `None` where there is one.
fn error_type(code: &str) -> Option<String> {
    let (mut depth, mut second) = (0_usize, None::<String>);
    let mut before = ' ';
    for c in code.chars() {
        match c {
            '<' | '(' | '[' => depth += 1,
            '>' if before == '-' => {}
            '>' | ')' | ']' if depth == 0 => return second,
            '>' | ')' | ']' => depth -= 1,
            ',' if depth == 0 && second.is_none() => {
                second = Some(String::new());
                continue;
            }
            // A comma behind the last type, where the list goes over several lines.
            ',' if depth == 0 => continue,
            _ => {}
        }
        if let Some(second) = second.as_mut().filter(|_| !c.is_whitespace()) {
            second.push(c);
        }
        before = c;
    }
    second
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    fn findings(path: &str, text: &str) -> usize {
        check(&Tree::of(&[(path, text)])).len()
    }

    #[test]
    fn an_error_that_is_a_text_is_found() {
        for text in [
            "fn f() -> Result<(), String> {}",
            "fn f() -> Result<(A<B>, [u8; 2]), Vec<String>> {}",
            "fn f() -> std::result::Result<\n    impl Fn(A, B) -> C,\n    String,\n> {}",
            "trait T { fn f(&self) -> Result<Option<Result<A, E>>, String>; }",
            "fn f() -> Result<(), &'static str> {}",
            "type R = Option<Result<A, String>>;",
        ] {
            assert_eq!(findings("crates/proxy/src/a.rs", text), 1, "{text}");
        }
    }

    #[test]
    fn a_type_of_its_own_and_what_is_above_are_no_finding() {
        for text in [
            "fn f() -> Result<String, E> {}",
            "fn f() -> io::Result<Vec<String>> {}",
            "fn f() -> Result<Vec<String>, Vec<E>> {}",
            "// Result<(), String>\nlet a = \"Result<(), String>\";",
            "mod tests { fn f() -> Result<(), String> {} }",
        ] {
            assert_eq!(findings("crates/proxy/src/a.rs", text), 0, "{text}");
        }
        let text = "fn f() -> Result<(), String> {}";
        assert_eq!(findings("crates/node/src/start.rs", text), 0);
        assert_eq!(findings("src/vault/tests/guards.rs", text), 0);
    }
}
