//! Modules of a crate import each other without a circle, so each can be read and changed with only
//! those below it in mind.
//!
//! A module is a file directly in the crate's `src`, together with the folder of its name. What the
//! crate's `lib.rs` exports counts as the crate itself, which imports all that it exports. Tests
//! do not count.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::Findings;
use crate::paths;
use crate::tree::Tree;
use crate::words::is_test;

/// Crates without circles.
const CRATES: &[&str] = &["control", "ctor", "host", "node", "policy", "torcontrol", "types"];

/// For each module those that it imports, with a place where it does.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

/// A circle in each crate that has one: the shortest.
pub fn check(tree: &Tree) -> Findings {
    let found = CRATES.iter().filter_map(|name| {
        let imports = imports(tree, name);
        let circle = imports.keys().filter_map(|module| circle(&imports, module));
        let shortest = circle.min_by_key(Vec::len)?;
        let steps: Vec<String> = shortest
            .windows(2)
            .map(|step| {
                format!("`{}` imports `{}` ({})", step[0], step[1], imports[&step[0]][&step[1]])
            })
            .collect();
        Some(format!(
            "crates/{name}: a circle of modules: {}; move what both need into a module below them",
            steps.join(", ")
        ))
    });
    found.collect()
}

/// Which module of the crate a file belongs to; the crate's `lib.rs` to the crate itself.
fn module_of(path: &str, name: &str) -> Option<String> {
    let whole = paths::module_of(path);
    let (first, inner) = whole.split_first()?;
    let module = inner.first().unwrap_or(first);
    // `no_x.rs` is compiled in the place of `x.rs`.
    (first == name).then(|| module.strip_prefix("no_").unwrap_or(module).to_owned())
}

/// What the modules of a crate import of each other.
fn imports(tree: &Tree, name: &str) -> Imports {
    let module = |path: &str| module_of(path, name);
    let modules: BTreeSet<String> = tree.source().filter_map(|file| module(&file.path)).collect();
    let mut imports = Imports::new();
    for file in tree.source() {
        let Some(from) = module(&file.path) else { continue };
        let of_module = imports.entry(from.clone()).or_default();
        for named in paths::named(file) {
            let [first, second, ..] = &named.path[..] else { continue };
            if first != name || is_test(file, named.at) || file.path.contains("/tests/") {
                continue;
            }
            let to = if modules.contains(second) { second } else { first };
            if *to != from {
                of_module.entry(to.clone()).or_insert_with(|| file.place(named.at));
            }
        }
    }
    imports
}

/// The shortest way from a module back to itself.
fn circle(imports: &Imports, module: &str) -> Option<Vec<String>> {
    let mut ways = VecDeque::from([vec![module.to_owned()]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        let next =
            way.last().and_then(|last| imports.get(last)).into_iter().flat_map(BTreeMap::keys);
        for next in next {
            let longer: Vec<String> = way.iter().chain([next]).cloned().collect();
            if next == module {
                return Some(longer);
            }
            if seen.insert(next) {
                ways.push_back(longer);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    fn findings(files: &[(&str, &str)]) -> Vec<String> {
        check(&Tree::of(files))
    }

    #[test]
    fn a_circle_is_found_and_names_each_import() {
        let found = findings(&[
            ("crates/node/src/a.rs", "use super::b::B;"),
            ("crates/node/src/b.rs", "mod inner;\nuse crate::c::C;"),
            ("crates/node/src/b/inner.rs", "use super::Other;"),
            ("crates/node/src/c.rs", "fn f() { super::a::g() }"),
        ]);
        assert_eq!(found.len(), 1, "{found:?}");
        for place in ["crates/node/src/a.rs:1", "crates/node/src/b.rs:2", "crates/node/src/c.rs:1"]
        {
            assert!(found[0].contains(place), "{found:?}");
        }
    }

    #[test]
    fn what_the_crate_exports_counts_as_the_crate() {
        let exports = ("crates/node/src/lib.rs", "mod a;\nmod b;\npub use self::a::A;");
        let found = findings(&[
            exports,
            ("crates/node/src/a.rs", ""),
            ("crates/node/src/b.rs", "use super::A;"),
        ]);
        assert_eq!(found, Vec::<String>::new());
        let found = findings(&[exports, ("crates/node/src/a.rs", "use super::A;")]);
        assert_eq!(found.len(), 1, "{found:?}");
    }

    #[test]
    fn a_module_and_its_own_folder_are_one_and_stand_ins_count() {
        let own = ("crates/node/src/a.rs", "mod inner;\nuse self::inner::X;");
        let inner = ("crates/node/src/a/inner.rs", "use super::Y;\nfn f() {}");
        assert_eq!(findings(&[own, inner]), Vec::<String>::new());
        let found = findings(&[
            ("crates/node/src/desk.rs", ""),
            ("crates/node/src/no_desk.rs", "use super::b::B;"),
            ("crates/node/src/b.rs", "use super::desk::Desk;"),
        ]);
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
