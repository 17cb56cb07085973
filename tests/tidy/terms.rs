//! A term is defined on the page of concepts, or at its type, and in no other module doc.

use crate::Findings;
use crate::tree::{File, Tree};

/// The terms that have one meaning in all crates, each with the file of its type if that file's
/// module doc defines it. Words such as "link", "lane" and "share" have other meanings too.
const TERMS: &[(&str, Option<&str>)] = &[
    ("backend", None),
    ("control core", None),
    ("data core", None),
    ("epoch", None),
    ("guard set", None),
    ("hsdir", None),
    ("hydra", None),
    ("instance", None),
    ("member", Some("crates/cluster/src/member.rs")),
    ("node", None),
    ("point", None),
    ("publisher", None),
    ("roulette", None),
    ("stack", Some("crates/tor/src/stack.rs")),
    ("standby", None),
    ("stem", None),
    ("swap", None),
    ("ticket", Some("crates/cluster/src/ticket.rs")),
    ("turbo", None),
    ("vault", None),
    ("virtual hop", Some("crates/circuit/src/crypto/virtual_hop.rs")),
];

/// Module docs of the program that define a term again.
pub fn check(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    for file in tree.source() {
        let doc = module_doc(file);
        for (term, home) in TERMS {
            if *home != Some(file.path.as_str()) && defines(&doc, term) {
                findings.push(format!(
                    "{}: defines \"{term}\" again: end the module doc with \
                     \"Terms: `docs/concepts.md`.\" instead",
                    file.path
                ));
            }
        }
    }
    findings
}

/// Returns the module doc as one line in lower case, with a space before each word.
fn module_doc(file: &File) -> String {
    let lines = file.text.lines().map_while(|line| line.strip_prefix("//!"));
    lines
        .flat_map(str::split_whitespace)
        .flat_map(|word| [" ", word])
        .collect::<String>()
        .to_lowercase()
}

/// Whether the doc has the term in italics, which is how a doc introduces a word, or says that it
/// is a set or a thread.
fn defines(doc: &str, term: &str) -> bool {
    let forms = [
        format!(" *{term}*"),
        format!(" *{term}s*"),
        format!("(*{term}*"),
        format!("(*{term}s*"),
        format!(" {term} is a set of"),
        format!(" {term} (a set of"),
        format!(" {term} | a set of"),
        format!(" {term} is a thread"),
        format!(" {term} (a thread"),
    ];
    forms.iter().any(|form| doc.contains(form.as_str()))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn a_second_definition_is_found_and_a_use_is_not() {
        for (path, text, expected) in [
            ("src/a.rs", "//! An *instance* carries clients.", 1),
            ("src/a.rs", "//! Starts the *data\n//! cores*.", 1),
            ("src/a.rs", "//! An instance is a set of points.", 1),
            ("src/a.rs", "//! A *stack* is one Tor client.", 1),
            ("crates/tor/src/stack.rs", "//! A *stack* is one Tor client.", 0),
            ("src/a.rs", "//! A *local* instance runs here. **Turbo** adds more.", 0),
            ("src/a.rs", "//! Types.\n\n/// An *instance* carries clients.\nstruct Instance;", 0),
        ] {
            assert_eq!(check(&Tree::of(&[(path, text)])).len(), expected, "{text}");
        }
    }
}
