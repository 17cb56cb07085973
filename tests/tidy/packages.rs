//! Each crate can be packaged by itself, and every page shows the dependency line that
//! `scripts/check-packages` builds.

use std::path::Path;

use crate::Findings;
use crate::tree::Tree;

/// The page from which `scripts/check-packages` takes its dependencies.
const GUIDE: &str = "docs/embedding.md";

/// Manifests that are not ready for a registry, and pages without the guide's dependency line.
pub(crate) fn check(tree: &Tree, root: &Path) -> Findings {
    let mut findings = Vec::new();
    for manifest in tree.files().filter(|file| file.path.ends_with("Cargo.toml")) {
        let path = &manifest.path;
        let mut require = |holds: bool, what: &str| {
            if !holds {
                findings.push(format!("{path}: {what}"));
            }
        };
        if path != "Cargo.toml" && !path.starts_with("crates/") {
            require(manifest.text.contains("\npublish = false\n"), "write `publish = false`");
            continue;
        }
        let has_metadata = manifest.text.contains("\n[package.metadata.docs.rs]\n");
        require(has_metadata, "name docs.rs's target, as the other crates do");
        for licence in ["LICENSE-MIT", "LICENSE-APACHE"] {
            let is_there = root.join(path).with_file_name(licence).is_file();
            require(is_there, &format!("put a symbolic link to {licence} beside it"));
        }
    }
    for page in ["README.md", "src/lib.rs"] {
        if dependency(tree, GUIDE).is_none_or(|line| dependency(tree, page) != Some(line)) {
            findings.push(format!("{page}: show the line `rustbalance = ...` of {GUIDE}"));
        }
    }
    findings
}

/// The line with which a page tells a program to depend on the library.
fn dependency<'t>(tree: &'t Tree, page: &str) -> Option<&'t str> {
    let mut lines = tree.get(page)?.text.lines().map(|line| line.trim_start_matches("//! "));
    lines.find(|line| line.starts_with("rustbalance = "))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::check;
    use crate::tree::Tree;

    #[test]
    fn a_bare_manifest_and_another_dependency_line_are_found() {
        let tree = Tree::of(&[
            ("crates/new/Cargo.toml", "[package]\n"),
            ("bench/new/Cargo.toml", "[package]\n"),
            ("fuzz/Cargo.toml", "[package]\npublish = false\n"),
            ("docs/embedding.md", "rustbalance = \"2\"\n"),
            ("src/lib.rs", "//! rustbalance = \"2\"\n"),
            ("README.md", "rustbalance = \"1\"\n"),
        ]);
        let findings = check(&tree, Path::new("nowhere"));
        let places: Vec<_> = findings.iter().filter_map(|text| text.split('/').next()).collect();
        assert_eq!(places[..4], ["bench", "crates", "crates", "crates"], "{findings:?}");
        assert!(findings.len() == 5 && findings[4].starts_with("README.md"), "{findings:?}");
    }
}
