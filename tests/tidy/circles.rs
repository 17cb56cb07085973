//! The files of a crate import each other without large circles, so each can be read and changed
//! with only those below it in mind. `imports` says what counts as an import.
//!
//! A circle is a set of modules each of which imports all others, directly or not. Two rules hold:
//!
//! * No circle has more than [`FILES_MAX`] files. `foo.rs` and the files of `foo/` count singly.
//! * No folder is in a circle with the files and folders beside it. Here `foo.rs` and `foo/` are
//!   one, and import all that any of their files imports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::Findings;
use crate::imports::{self, Imports, Module};
use crate::tree::Tree;

/// Files of one circle: as many as a reader has open at once.
const FILES_MAX: usize = 3;

/// Modules that may have circles within them. An exception that excuses nothing is a finding.
const EXCEPTIONS: &[&str] = &[];

/// Modules that import each other against a rule.
struct Circle {
    members: BTreeSet<Module>,
    finding: String,
}

/// The circles of all crates that break a rule.
pub(crate) fn check(tree: &Tree) -> Findings {
    check_except(tree, EXCEPTIONS)
}

fn check_except(tree: &Tree, exceptions: &[&str]) -> Findings {
    let crates: BTreeSet<&str> = tree
        .rust()
        .filter_map(|file| file.path.strip_prefix("crates/")?.split('/').next())
        .collect();
    let mut circles: Vec<Circle> =
        crates.iter().flat_map(|name| forbidden_circles(&imports::of_crate(tree, name))).collect();
    let mut findings = Findings::new();
    for exception in exceptions {
        let module: Module = exception.split("::").map(str::to_owned).collect();
        let before = circles.len();
        circles.retain(|circle| !circle.members.iter().all(|member| member.starts_with(&module)));
        if circles.len() == before {
            findings.push(format!("`{exception}` has no circle any more: remove its exception"));
        }
    }
    findings.extend(circles.into_iter().map(|circle| circle.finding));
    findings
}

fn forbidden_circles(files: &Imports) -> Vec<Circle> {
    let is_folder = |module: &Module| {
        files.keys().any(|file| file.len() > module.len() && file.starts_with(module))
    };
    let siblings = between_siblings(files);
    let large = circles(files).into_iter().filter(|members| members.len() > FILES_MAX);
    let of_folders = circles(&siblings).into_iter().filter(|members| members.iter().any(is_folder));
    let large = large.map(|members| describe("of too many files", files, members));
    large.chain(of_folders.map(|members| describe("with a folder", &siblings, members))).collect()
}

/// Lifts each import to the two modules, side by side in one folder, that it runs between.
fn between_siblings(files: &Imports) -> Imports {
    let mut siblings = Imports::new();
    for (from, imported) in files {
        for (to, place) in imported {
            if let Some(fork) = from.iter().zip(to).position(|(left, right)| left != right) {
                let imported = siblings.entry(from[..=fork].to_vec()).or_default();
                imported.entry(to[..=fork].to_vec()).or_insert_with(|| place.clone());
            }
        }
    }
    siblings
}

/// The strongly connected components that have more than one module.
fn circles(imports: &Imports) -> BTreeSet<BTreeSet<Module>> {
    let reached: BTreeMap<_, _> = imports.keys().map(|from| (from, reach(imports, from))).collect();
    let circle_of = |module: &Module| -> BTreeSet<Module> {
        let leads_back = |other: &&&Module| {
            reached.get(**other).is_some_and(|from_other| from_other.contains_key(module))
        };
        reached[module].keys().filter(leads_back).map(|other| (*other).clone()).collect()
    };
    imports.keys().map(circle_of).filter(|members| !members.is_empty()).collect()
}

/// Every module that `start` imports, directly or not, with the one before it on a shortest way.
fn reach<'i>(imports: &'i Imports, start: &'i Module) -> BTreeMap<&'i Module, &'i Module> {
    let mut reached = BTreeMap::new();
    let mut waiting = VecDeque::from([start]);
    while let Some(from) = waiting.pop_front() {
        for to in imports.get(from).into_iter().flat_map(BTreeMap::keys) {
            reached.entry(to).or_insert_with(|| {
                waiting.push_back(to);
                from
            });
        }
    }
    reached
}

/// Names a circle's members, and the imports of the shortest way from its first one back to it.
fn describe(kind: &str, imports: &Imports, members: BTreeSet<Module>) -> Circle {
    let name = |module: &Module| format!("`{}`", module.join("::"));
    let first = members.first().expect("a circle has members");
    let before = reach(imports, first);
    let mut steps = VecDeque::new();
    let mut to = first;
    while steps.is_empty() || to != first {
        let from = before[to];
        steps.push_front(format!("{} imports {} ({})", name(from), name(to), imports[from][to]));
        to = from;
    }
    let finding = format!(
        "crates/{}: a circle {kind}, {}: {}; move what both need into a module below them",
        first[0],
        members.iter().map(name).collect::<Vec<_>>().join(", "),
        Vec::from(steps).join(", "),
    );
    Circle { members, finding }
}

#[cfg(test)]
mod tests {
    use super::check_except;
    use crate::tree::Tree;

    /// The findings of a crate with these modules.
    fn findings(modules: &[(&str, &str)], exceptions: &[&str]) -> Vec<String> {
        let path = |(module, _): &(&str, &str)| format!("crates/node/src/{module}.rs");
        let paths: Vec<String> = modules.iter().map(path).collect();
        let texts = modules.iter().map(|(_, text)| *text);
        let files: Vec<_> = paths.iter().map(String::as_str).zip(texts).collect();
        check_except(&Tree::of(&files), exceptions)
    }

    /// `a` imports `b`, `b` imports `c`, `c` imports `d`, and `d` has this text.
    fn chain(last: &str) -> [(&str, &str); 6] {
        [
            ("lib", "pub use self::a::A as Exported;\npub use self::prelude::*;"),
            ("prelude", "pub use crate::a::run;"),
            ("a", "use super::b::B;\npub struct A;\npub fn run() {}"),
            ("b", "use crate::{c::C, limits};"),
            ("c", "fn f() { super::d::g() }"),
            ("d", last),
        ]
    }

    #[test]
    fn four_files_in_a_circle_are_found_with_each_import_and_three_are_not() {
        let found = findings(&chain("\nuse crate::a::A;"), &[]);
        assert_eq!(found.len(), 1, "{found:?}");
        for place in ["src/a.rs:1", "src/b.rs:1", "src/c.rs:1", "src/d.rs:2"] {
            assert!(found[0].contains(place), "{found:?}");
        }
        assert_eq!(findings(&chain("use crate::b::B;"), &[]), [""; 0]);
    }

    #[test]
    fn no_spelling_hides_an_import() {
        for text in [
            "use super::a::A as _;",
            "use crate::Exported;",
            "fn f() { crate::run() }",
            "fn f(_: super::a::A) {}",
            "use crate::a;\nfn f() { a::run() }",
            "use crate::a::{self as first};\nfn f() { first::run::<u8>() }",
            "use crate::a::*;\nfn f() { run() }",
            "pub use crate::a::A;\nfn f(_: A) {}",
            "macro_rules! m { () => { $crate::a::run() } }",
        ] {
            assert_eq!(findings(&chain(text), &[]).len(), 1, "{text}");
        }
    }

    #[test]
    fn tests_comments_and_unused_re_exports_are_no_imports() {
        for text in [
            "#[cfg(test)]\nmod tests { use crate::a::A; }",
            "#[cfg(test)]\nuse crate::a::{A, run};",
            "/// See [`crate::a::A`].\nfn f() {}",
            "pub use crate::a::run;\nfn f(other: Other) { other.run() }",
            "pub use crate::a::run;\nimpl D { fn run(run: u8) -> u8 { run } }",
        ] {
            assert_eq!(findings(&chain(text), &[]), [""; 0], "{text}");
        }
        let mut modules = chain("#[cfg(test)]\nmod world;").to_vec();
        modules.push(("d/world", "use crate::a::A;"));
        assert_eq!(findings(&modules, &[]), [""; 0]);
    }

    #[test]
    fn folders_in_a_circle_are_found_although_no_file_is_in_one() {
        let modules = [
            ("a", "mod high;\nmod low;"),
            ("a/high", "use crate::b::B;"),
            ("a/low", ""),
            ("b", "use crate::a::low::Low;"),
        ];
        let found = findings(&modules, &[]);
        assert!(matches!(&found[..], [finding] if finding.contains("with a folder")), "{found:?}");
    }

    #[test]
    fn a_parent_and_its_children_count_singly_and_a_stand_in_counts() {
        let child = "use super::Parent;";
        let parent = ("a", "fn f() { x::f(); y::f(); self::z::f() }");
        let found = findings(&[parent, ("a/x", child), ("a/y", child), ("a/no_z", child)], &[]);
        assert!(matches!(&found[..], [finding] if finding.contains("too many")), "{found:?}");
    }

    #[test]
    fn an_exception_excuses_only_its_own_module_and_must_be_needed() {
        assert_eq!(findings(&chain("use crate::a::A;"), &["node"]), [""; 0]);
        assert_eq!(findings(&chain("use crate::a::A;"), &["node::a"]).len(), 2);
        assert_eq!(findings(&chain(""), &["node"]).len(), 1);
    }
}
