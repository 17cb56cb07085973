//! Scripts that people run: strict bash, a header with the purpose and the user, and a `--help`.

use crate::Findings;
use crate::tree::Tree;

/// Lines in which the header must have begun.
const HEADER_LINES: usize = 3;

/// Helper files that scripts read in and that are not run by themselves.
const READ_IN: &[&str] = &["scripts/lib.sh", "scripts/demo-cluster.sh"];

/// Chooses tests by their names.
const FILTERS: &str = ".config/nextest.toml";

/// Scripts that do not keep the rules.
pub(crate) fn check(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    let folders = ["scripts/", ".ci/"];
    for file in tree.files().filter(|file| folders.iter().any(|dir| file.path.starts_with(dir))) {
        let (path, text) = (&file.path, &file.text);
        let runs = !READ_IN.contains(&path.as_str());
        let mut missing = |holds: bool, what: &str| {
            if !holds {
                findings.push(format!("{path}: {what}"));
            }
        };
        let mut header = text.lines().skip(1).take(HEADER_LINES);
        missing(header.any(|line| line.starts_with("# ")), "say what it does and for whom");
        if runs {
            missing(text.starts_with("#!/usr/bin/env bash\n"), "begin with #!/usr/bin/env bash");
            missing(text.contains("\nset -euo pipefail\n"), "write `set -euo pipefail`");
            missing(file.executable, "make it executable: chmod +x");
        }
        if runs && path.starts_with("scripts/") {
            missing(text.contains("--help"), "answer --help");
        }
    }
    findings
}

/// Words in the filters of tests that no test has any more: such a filter does nothing, in silence.
pub(crate) fn check_filters(tree: &Tree) -> Findings {
    let text = tree.get(FILTERS).map_or("", |file| &file.text);
    let filters = text.split("test(").skip(1).map(|rest| match rest.strip_prefix('/') {
        Some(pattern) => pattern.split('/').next().unwrap_or_default(),
        None => rest.split(')').next().unwrap_or_default(),
    });
    let words = filters.flat_map(|filter| filter.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let is_gone = |word: &&str| !tree.rust().any(|file| file.code.contains(word));
    words.filter(is_gone).map(|word| format!("{FILTERS}: no test's name has `{word}`")).collect()
}

#[cfg(test)]
mod tests {
    use super::{FILTERS, check, check_filters};
    use crate::tree::Tree;

    #[test]
    fn a_careless_script_is_found() {
        let bad = Tree::of(&[("scripts/x", "#!/bin/sh\necho hello\n")]);
        assert_eq!(check(&bad).len(), 4, "{:?}", check(&bad));
        let good = "#!/usr/bin/env bash\n# Says hello, for a test. `--help` too.\n\
                    set -euo pipefail\necho hello\n";
        assert!(check(&Tree::of(&[("scripts/x", good)])).is_empty());
    }

    #[test]
    fn a_filter_for_a_test_that_is_gone_is_found() {
        let filter = "filter = 'test(/^(here|moved)::/) | test(=here::renamed)'";
        let findings = check_filters(&Tree::of(&[(FILTERS, filter), ("tests/a.rs", "mod here;")]));
        assert_eq!(findings.len(), 2, "{findings:?}");
    }
}
