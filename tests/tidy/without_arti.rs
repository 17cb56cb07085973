//! Some crates build without arti: no crate that they need, directly or not, is one of arti's.
//! Dependencies of tests do not count.

use crate::Findings;
use crate::tree::Tree;

/// The crates that build without arti. `docs/decisions.md` says why `config` is not one of them.
const CRATES: &[&str] = &["admin", "host"];

/// Beginnings of the names of arti's crates.
const ARTI: &[&str] = &["arti", "tor-", "fs-mistrust", "safelog"];

/// Each way from one of [`CRATES`] to a crate of arti.
pub fn check(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for name in CRATES {
        follow(tree, name, name, &mut findings);
    }
    findings
}

/// Reads the manifest of the crate `name`, and those of our crates that it needs. `way` lists the
/// crates that have led to it.
fn follow(tree: &Tree, name: &str, way: &str, findings: &mut Findings) {
    let path = format!("crates/{name}/Cargo.toml");
    let Some(manifest) = tree.get(&path) else {
        findings.push(format!("{path} does not exist: name the crate as it is called now"));
        return;
    };
    for dependency in dependencies(&manifest.text) {
        if let Some(ours) = dependency.strip_prefix("rustbalance-") {
            follow(tree, ours, &format!("{way} -> {ours}"), findings);
        } else if ARTI.iter().any(|start| dependency.starts_with(start)) {
            findings.push(format!(
                "{path}: {way} -> {dependency} needs arti: move plain types down to `types`, or \
                 let the caller pass the work in"
            ));
        }
    }
}

/// The names of a manifest's dependencies: optional ones, those of one target and those of a build
/// script too, but not those of tests.
fn dependencies(manifest: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut is_in_list = false;
    for line in manifest.lines() {
        if let Some(heading) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            let counts = !heading.contains("dev-dependencies");
            is_in_list = counts && heading.ends_with("dependencies");
            // A dependency can also have a table of its own: `[dependencies.NAME]`.
            if counts && let Some((_, name)) = heading.split_once("dependencies.") {
                names.push(name);
            }
        } else if is_in_list {
            names.extend(line.split(['.', ' ', '=']).next());
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    /// The findings if `admin` needs `runtime`, which has this manifest.
    fn findings(runtime: &str) -> Vec<String> {
        check(&Tree::of(&[
            ("crates/admin/Cargo.toml", "[dependencies]\nrustbalance-runtime.workspace = true\n"),
            ("crates/host/Cargo.toml", "[dependencies]\nnix.workspace = true\n"),
            ("crates/runtime/Cargo.toml", runtime),
        ]))
    }

    #[test]
    fn arti_is_found_through_another_crate_but_not_among_the_dependencies_of_tests() {
        for manifest in [
            "[dependencies]\ntor-cell.workspace = true\n",
            "[target.'cfg(unix)'.dependencies]\ntor-cell = { version = \"1\", optional = true }\n",
            "[dependencies.tor-cell]\nversion = \"1\"\n",
        ] {
            let found = findings(manifest);
            assert_eq!(found.len(), 1, "{manifest}");
            assert!(found[0].contains("admin -> runtime -> tor-cell"), "{found:?}");
        }
        assert_eq!(findings("[dev-dependencies]\ntor-cell.workspace = true\n"), [""; 0]);
        assert_eq!(findings("[dependencies]\nrustbalance-gone.workspace = true\n").len(), 1);
    }
}
