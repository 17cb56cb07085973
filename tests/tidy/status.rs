//! Each type that can be reached from `FullStatus` has a path in `rustbalance::status`.

use std::collections::BTreeSet;

use crate::Findings;
use crate::tree::Tree;

/// The types of the status that `src/lib.rs` omits from its module `status`.
pub(crate) fn check(tree: &Tree) -> Findings {
    let folders = ["crates/status/", "crates/types/"];
    let files = tree.source().filter(|file| folders.iter().any(|it| file.path.starts_with(it)));
    let source: String = files.map(|file| file.code.as_str()).collect();
    let library = &tree.get("src/lib.rs").expect("the library has a root").code;
    let module = body(library, "mod status").expect("it has the module");
    let exported: BTreeSet<&str> = words(module).collect();

    let mut reached = BTreeSet::new();
    let mut waiting = vec!["FullStatus"];
    while let Some(name) = waiting.pop() {
        let fields = body(&source, &format!("struct {name}"));
        let is_ours = fields.is_some() || body(&source, &format!("enum {name}")).is_some();
        if is_ours && reached.insert(name) {
            waiting.extend(fields.into_iter().flat_map(words));
        }
    }
    assert!(!reached.is_empty(), "`FullStatus` has moved");
    let missing = reached.difference(&exported);
    missing.map(|name| format!("src/lib.rs: add `{name}` to the module `status`")).collect()
}

/// The text between the braces of a public item at the top level.
fn body<'code>(code: &'code str, item: &str) -> Option<&'code str> {
    let (_, rest) = code.split_once(&format!("pub {item} {{"))?;
    Some(rest.split_once("\n}")?.0)
}

/// The words that begin with a capital letter.
fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric()).filter(|word| word.starts_with(char::is_uppercase))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn a_type_without_a_path_is_found() {
        let types = "pub struct FullStatus {\n pub a: Vec<A>,\n}\n\
                     pub struct A {\n pub b: B,\n}\npub enum B {\n}\npub enum Unused {\n}\n";
        let library = "pub mod status {\n pub use s::{A, FullStatus};\n}\n";
        let tree = Tree::of(&[("crates/status/src/a.rs", types), ("src/lib.rs", library)]);
        assert_eq!(check(&tree), ["src/lib.rs: add `B` to the module `status`"]);
    }
}
