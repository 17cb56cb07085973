//! The table of `CONTRIBUTING.md` that says which files a change touches: they exist, and they
//! are few.

use crate::Findings;
use crate::tree::Tree;

/// Where the table stands, and under which heading.
const DOCUMENT: &str = "CONTRIBUTING.md";
const HEADING: &str = "## Where a change goes";

/// Files that a change may touch. A change that needs more is a reason to move a boundary.
const FILES_MAX: usize = 3;

/// What has a row.
const CHANGES: &[&str] = &[
    "the number of instances",
    "a metric",
    "the circuit engine",
    "another way of balancing",
    "an encrypted key",
    "the publish permit",
    "proof of work",
    "a status field",
    "a configuration key",
    "a ring operation",
    "a subcommand",
];

/// Rows that are missing, files that do not exist, and changes that touch too many.
pub fn check(tree: &Tree) -> Findings {
    let Some(document) = tree.get(DOCUMENT) else {
        return vec![format!("{DOCUMENT} does not exist")];
    };
    let section = document.text.split_once(HEADING).map_or("", |(_, rest)| rest);
    let section = section.split("\n## ").next().unwrap_or_default();
    let rows = || {
        section.lines().filter_map(|line| {
            let mut cells = line.strip_prefix("| ")?.split(" | ");
            Some((cells.next()?, cells.next()?))
        })
    };
    let mut findings = Vec::new();
    for change in CHANGES {
        let Some((_, files)) = rows().find(|(name, _)| name.contains(change)) else {
            findings.push(format!("{DOCUMENT}: under `{HEADING}`, add a row for {change}"));
            continue;
        };
        let files: Vec<&str> = files.split('`').skip(1).step_by(2).collect();
        if files.is_empty() || files.len() > FILES_MAX {
            findings.push(format!(
                "{DOCUMENT}: {change} touches {} files: name 1 to {FILES_MAX}, or draw a seam",
                files.len()
            ));
        }
        findings.extend(files.iter().filter(|file| !tree.has(file)).map(|file| {
            format!("{DOCUMENT}: {change}: `{file}` does not exist: name the file it is in now")
        }));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::{CHANGES, check};
    use crate::tree::Tree;

    /// A table in which every change touches these files.
    fn findings(files: &str) -> usize {
        let row = |change: &&str| format!("| {change} | {files} | why |\n");
        let rows: String = CHANGES.iter().map(row).collect();
        let head = "# A\n## Where a change goes\n| to change | touch |\n|---|---|\n";
        let document = format!("{head}{rows}");
        check(&Tree::of(&[("CONTRIBUTING.md", &document), ("src/a.rs", "")])).len()
    }

    #[test]
    fn a_file_that_is_gone_a_missing_row_and_a_long_row_are_found() {
        assert_eq!(findings("`src/a.rs`"), 0);
        assert_eq!(findings("`src/b.rs`"), CHANGES.len());
        assert_eq!(findings("many"), CHANGES.len());
        assert_eq!(findings("`src/a.rs`, `src/a.rs`, `src/a.rs`, `src/a.rs`"), CHANGES.len());
        let none = Tree::of(&[("CONTRIBUTING.md", "# A\n")]);
        assert_eq!(check(&none).len(), CHANGES.len());
    }
}
