//! The library makes nothing public by accident, and each type that a release will add can grow.

use std::collections::BTreeSet;

use rustbalance_lab::repository;

use super::items::names;
use super::surface::source;

/// A file of the repository, without its comments.
fn code(path: &str) -> String {
    let text = std::fs::read_to_string(repository().join(path)).expect("the file is committed");
    text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// The paths that the `pub use` statements of a file make, below `module`.
fn exports(code: &str, module: &str) -> Vec<String> {
    let mut modules: Vec<&str> = module.split_terminator("::").collect();
    let depth = modules.len();
    let mut paths = Vec::new();
    let mut lines = code.lines().map(str::trim);
    while let Some(line) = lines.next() {
        if let Some(name) = line.strip_prefix("pub mod ").and_then(|rest| rest.strip_suffix(" {")) {
            modules.push(name);
        } else if line == "}" && modules.len() > depth {
            modules.pop();
        } else if line.starts_with("pub use ") && !line.starts_with("pub use self::") {
            let mut statement = line.to_owned();
            while !statement.ends_with(';') {
                statement.push_str(lines.next().expect("a statement ends"));
            }
            let listed = statement.split([',', '}', ';']);
            let names = listed.filter_map(|item| item.rsplit([' ', ':', '{']).next());
            let names = names.filter(|name| !name.is_empty());
            paths.extend(names.map(|name| [&modules[..], &[name]].concat().join("::")));
        }
    }
    paths
}

/// The source of the crates whose types the library exports. Of two types with one name, the
/// exported one comes first.
fn source_of_exports() -> String {
    let crates = ["admin", "node", "types", "proxy", "policy", "config", "components", "vault"];
    crates.map(|name| source(&repository().join("crates").join(name))).concat()
}

#[test]
fn every_type_of_the_status_has_a_path_in_the_module_status() {
    let source = source_of_exports();
    let mut reached = BTreeSet::new();
    let mut waiting = vec!["FullStatus"];
    while let Some(name) = waiting.pop() {
        let body = |kind| Some(source.split_once(&format!("\npub {kind} {name} {{"))?.1);
        let Some(body) = body("struct").or_else(|| body("enum")) else { continue };
        if reached.insert(format!("status::{name}")) {
            let lines = body.lines().take_while(|line| *line != "}");
            let fields = lines.filter(|line| line.starts_with("    pub "));
            let words = fields.flat_map(|field| field.split(|c: char| !c.is_alphanumeric()));
            waiting.extend(words.filter(|word| word.starts_with(char::is_uppercase)));
            waiting.sort_unstable();
            waiting.dedup();
        }
    }
    let exported = exports(&code("src/lib.rs"), "").into_iter();
    assert_eq!(reached, exported.filter(|path| path.starts_with("status::")).collect());
}

#[test]
fn the_forwards_are_lists_of_released_items() {
    let released: BTreeSet<&str> = names("item!").collect();
    let is_module = |path: &str| {
        let below = format!("{path}::");
        let is_lower_case = path.rsplit(':').next().is_some_and(|name| name == name.to_lowercase());
        is_lower_case && released.iter().any(|name| name.starts_with(&below))
    };
    let compat = code("src/compat.rs");
    let modules = compat.lines().filter_map(|line| line.strip_prefix("pub mod "));
    let mut paths = exports(&compat, "");
    for module in modules.map(|module| module.trim_end_matches(';')) {
        paths.extend(exports(&code(&format!("src/compat/{module}.rs")), module));
    }
    assert!(paths.iter().any(|path| path == "admin::http::token::Token"), "nothing was read");
    paths.retain(|path| !released.contains(path.as_str()) || is_module(path));
    assert!(paths.is_empty(), "a glob, a whole module, or a name of no release: {paths:?}");
}

#[test]
fn a_new_type_of_the_root_can_grow() {
    let released: BTreeSet<&str> = names("item!").collect();
    let source = source_of_exports();
    let exported = exports(&code("src/lib.rs"), "");
    assert!(exported.iter().any(|name| name == "FullConfig"), "nothing was read");
    // A released type keeps its shape under a new path too.
    let is_released = |name: &str| {
        let modules = ["", "status::", "admin::", "admin::status::", "base::histogram::"];
        modules.iter().any(|module| released.contains(format!("{module}{name}").as_str()))
    };
    let names = exported.iter().filter_map(|path| path.rsplit("::").next());
    for name in names.filter(|name| !is_released(name)) {
        for kind in ["struct", "enum"] {
            let Some((before, after)) = source.split_once(&format!("\npub {kind} {name} {{"))
            else {
                continue;
            };
            let mut attributes = before.lines().rev().take_while(|line| !line.is_empty());
            let mut fields = after.lines().take_while(|line| *line != "}").map(str::trim);
            let is_private =
                |line: &str| line.starts_with(char::is_lowercase) && !line.starts_with("pub ");
            let can_grow = attributes.any(|line| line == "#[non_exhaustive]")
                || kind == "struct" && fields.any(is_private);
            assert!(can_grow, "make `{name}` #[non_exhaustive]");
        }
    }
}
