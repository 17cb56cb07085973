//! The imports between the files of one crate, for `circles`.
//!
//! A file imports the file that defines a name, however it spells the path to it: by `crate::`,
//! `super::` or `self::`, through a child module, through an imported module, or through any chain
//! of re-exports. A re-export that its file does not use is no import, and neither is `mod`. Tests
//! do not count. A call of a method names no file, so it is not seen.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::mask::{find_words, is_word};
use crate::paths::{self, Named, block_end, word_at};
use crate::tree::{File, Tree};

/// A module's path, with its crate first: `["tor", "stack"]`.
pub(crate) type Module = Vec<String>;

/// For each module the modules that it imports, with the first place where it does.
pub(crate) type Imports = BTreeMap<Module, BTreeMap<Module, String>>;

/// The attributes of code that only tests and fuzz targets compile.
const TEST_ATTRIBUTES: &[&str] = &["#[cfg(test)]", "#[cfg(all(test,", "#[cfg(any(test, fuzzing))]"];

/// The words that a definition's name follows.
const DEFINITIONS: &[&str] = &["const", "enum", "fn", "static", "struct", "trait", "type"];

/// Re-exports that are followed at most. This ends a `use` that resolves to itself.
const HOPS_MAX: usize = 8;

/// The names of one file.
#[derive(Default)]
struct Scope {
    /// The paths that `use` has bound, by their names here.
    bound: BTreeMap<String, Vec<String>>,
    /// The crate's modules from which `use` takes every name.
    globs: Vec<Vec<String>>,
    /// The names of the file's own items, without those inside other items.
    defined: BTreeSet<String>,
}

/// The files of one crate, without tests.
struct Scopes(BTreeMap<Module, Scope>);

/// Returns the imports of the crate `crates/{name}`.
pub(crate) fn of_crate(tree: &Tree, name: &str) -> Imports {
    let files = product_files(tree, name);
    let mut scopes = Scopes(BTreeMap::new());
    let mut uses = Vec::new();
    for file in &files {
        let module = module_of(file);
        let named = read(file, scopes.0.entry(module.clone()).or_default());
        uses.push((file, module, named));
    }
    let mut imports = Imports::new();
    for (file, module, named) in uses {
        let imported = imports.entry(module.clone()).or_default();
        for Named { path, at } in named {
            let target = scopes.resolve(&module, &path, HOPS_MAX);
            if let Some(target) = target.filter(|target| *target != module) {
                imported.entry(target).or_insert_with(|| file.place(at));
            }
        }
    }
    imports
}

impl Scopes {
    /// Returns the module that defines the item which `path` names in the module `from`. `None` if
    /// the path names a module, an item of another crate, or no item at all.
    fn resolve(&self, from: &[String], path: &[String], hops: usize) -> Option<Module> {
        let hops = hops.checked_sub(1)?;
        let (first, rest) = path.split_first()?;
        let child = [from, std::slice::from_ref(first)].concat();
        let within = |module: &[String]| self.resolve_within(module, rest, hops);
        match first.as_str() {
            "crate" => within(&from[..1]),
            "self" => within(from),
            "super" => within(from.split_last()?.1),
            _ if !rest.is_empty() && self.0.contains_key(&child) => within(&child),
            _ => self.resolve_imported(from, path, hops),
        }
    }

    /// As `resolve`, for the rest of a path that has reached `module`. A name that is not imported
    /// there is its own, even if a macro defines it.
    fn resolve_within(&self, module: &[String], path: &[String], hops: usize) -> Option<Module> {
        let first = path.first()?;
        let child = [module, std::slice::from_ref(first)].concat();
        if first == "super" {
            self.resolve_within(module.split_last()?.1, &path[1..], hops)
        } else if self.0.contains_key(&child) {
            self.resolve_within(&child, &path[1..], hops)
        } else if self.0.get(module)?.bound.contains_key(first) {
            self.resolve_imported(module, path, hops)
        } else {
            self.resolve_imported(module, path, hops).or_else(|| Some(module.to_vec()))
        }
    }

    /// As `resolve`, for a path whose first name a `use` of `module` has brought in.
    fn resolve_imported(&self, module: &[String], path: &[String], hops: usize) -> Option<Module> {
        let scope = self.0.get(module)?;
        let (first, rest) = path.split_first()?;
        if let Some(bound) = scope.bound.get(first) {
            return self.resolve(module, &[bound, rest].concat(), hops);
        }
        if scope.defined.contains(first) {
            return None;
        }
        let through = |glob: &Vec<String>| self.resolve(module, &[glob, path].concat(), hops);
        let defines = |found: &Module| path.iter().any(|name| self.0[found].defined.contains(name));
        scope.globs.iter().filter_map(through).find(defines)
    }
}

/// A file's module. `no_x.rs` is compiled in the place of `x.rs`, so both are one module.
fn module_of(file: &File) -> Module {
    let mut module = paths::module_of(&file.path);
    if let Some(last) = module.last_mut().filter(|last| last.starts_with("no_")) {
        last.replace_range(.."no_".len(), "");
    }
    module
}

/// The files of a crate that are not declared for tests alone.
fn product_files<'t>(tree: &'t Tree, name: &str) -> Vec<&'t File> {
    let folder = format!("crates/{name}/src/");
    let mut files: Vec<&File> = tree.rust().filter(|file| file.path.starts_with(&folder)).collect();
    let mut test_modules = Vec::new();
    for file in &files {
        for item in test_items(&file.code) {
            let Some(declaration) = file.code[item].strip_suffix(';') else { continue };
            if let Some((_, child)) = declaration.rsplit_once("mod ") {
                test_modules.push([module_of(file), vec![child.to_owned()]].concat());
            }
        }
    }
    files.retain(|file| !test_modules.iter().any(|test| module_of(file).starts_with(test)));
    files
}

/// The items that stand behind one of the `TEST_ATTRIBUTES`.
fn test_items(code: &str) -> Vec<Range<usize>> {
    let starts = TEST_ATTRIBUTES.iter().flat_map(|attribute| code.match_indices(attribute));
    let item = |(start, _)| {
        let end = start + code[start..].find([';', '{', '}'])?;
        Some(start..if code[end..].starts_with('{') { block_end(code, end) } else { end + 1 })
    };
    starts.filter_map(item).collect()
}

/// Adds a file's names to its `scope`, and returns the paths that it uses.
fn read(file: &File, scope: &mut Scope) -> Vec<Named> {
    let code = file.code.as_str();
    let mut skipped = test_items(code);
    let is_in = |ranges: &[Range<usize>], at: usize| ranges.iter().any(|range| range.contains(&at));
    let mut used = Vec::new();
    for at in find_words(code, "use") {
        if is_in(&skipped, at) || code[at..].starts_with("use<") {
            continue;
        }
        let is_re_export = line_before(code, at).contains("pub");
        for (named, name) in paths::unfold(code, at + "use".len()) {
            if name == "*" {
                let is_own = ["crate", "self", "super"].contains(&named.path[0].as_str());
                scope.globs.extend(is_own.then_some(named.path));
                continue;
            }
            scope.bound.insert(name, named.path.clone());
            used.extend((!is_re_export).then_some(named));
        }
        skipped.push(at..code[at..].find(';').map_or(code.len(), |length| at + length));
    }
    let mut previous = "";
    let mut at = 0;
    while at < code.len() {
        if !is_word(code.as_bytes()[at]) {
            at += 1;
            continue;
        }
        let (path, end) = paths::path_at(code, at);
        let is_member = code[..at].ends_with('.') && !code[..at].ends_with("..");
        if is_in(&skipped, at) || is_member || code[..at].ends_with("::") {
            previous = "";
        } else {
            if DEFINITIONS.contains(&previous) && !line_before(code, at).starts_with(' ') {
                scope.defined.insert(path[0].clone());
            }
            if previous != "fn" && !is_variable(&path, &code[end..]) {
                used.push(Named { path, at });
            }
            previous = word_at(code, at).map_or("", |(word, _)| word);
        }
        at = end;
    }
    used
}

/// Whether a path, with the code that follows it, is a lone name in lower case that is not called.
/// A variable may have the name of a function that its file re-exports.
fn is_variable(path: &[String], following: &str) -> bool {
    let is_called = following.starts_with(['(', '!']) || following.starts_with("::");
    matches!(path, [name] if !name.starts_with(char::is_uppercase)) && !is_called
}

/// The part of its line that stands before a byte.
fn line_before(code: &str, at: usize) -> &str {
    code[..at].rsplit('\n').next().unwrap_or_default()
}
