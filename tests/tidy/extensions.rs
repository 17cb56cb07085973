//! Below `node`, code gets a service's configuration as one `ResolvedService`. It never sees the
//! types that hold the keys for which a released struct has no field.

use crate::Findings;
use crate::mask::find_words;
use crate::tree::Tree;

/// The types through which such keys can be reached.
const TYPES: &[&str] = &["FullConfig", "ConfigExtension", "ServiceExtension", "CheckExtension"];

/// The crate that declares the keys, the one that resolves them, and those above it.
const MAY_NAME: &[&str] = &["crates/config/", "crates/node/", "crates/cli/", "src/"];

/// Places in other crates that name one of these types.
pub fn check(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    for file in tree.source() {
        if MAY_NAME.iter().any(|folder| file.path.starts_with(folder)) {
            continue;
        }
        for name in TYPES {
            for at in find_words(&file.code, name) {
                findings.push(format!(
                    "{}: `{name}` is for `node`: take a `ResolvedService`, or the value itself",
                    file.place(at)
                ));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn an_extension_is_found_below_node_only() {
        let findings = |path, text| check(&Tree::of(&[(path, text)])).len();
        let reader = "fn make(keys: &ServiceExtension) {}";
        assert_eq!(findings("crates/components/src/a.rs", reader), 1);
        assert_eq!(findings("crates/node/src/a.rs", reader), 0);
        assert_eq!(findings("crates/host/src/a.rs", "use rustbalance_config::FullConfig;"), 1);
        assert_eq!(findings("crates/admin/src/a.rs", "struct ServiceStatusExtension;"), 0);
    }
}
