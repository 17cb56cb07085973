//! The files that `CONTRIBUTING.md` and `docs/architecture.md` send a contributor to exist.

use crate::Findings;
use crate::tree::Tree;

const DOCUMENTS: [&str; 2] = ["CONTRIBUTING.md", "docs/architecture.md"];

/// Paths below `crates/` that a document names, and that do not exist.
pub(crate) fn check(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    for name in DOCUMENTS {
        let Some(document) = tree.get(name) else {
            findings.push(format!("{name} does not exist"));
            continue;
        };
        let paths = document.text.split('`').filter(|text| text.starts_with("crates/"));
        for path in paths.filter(|path| !tree.has(path)) {
            findings.push(format!("{name}: `{path}` does not exist: name the code's new place"));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::{DOCUMENTS, check};
    use crate::tree::Tree;

    #[test]
    fn a_file_that_is_gone_is_found() {
        let [first, second] = DOCUMENTS;
        let files = [(first, "`crates/a.rs`"), (second, "`crates/b.rs`"), ("crates/a.rs", "")];
        let found = check(&Tree::of(&files));
        assert!(matches!(&found[..], [finding] if finding.contains("b.rs")), "{found:?}");
    }
}
