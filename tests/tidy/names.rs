//! A type's name has one meaning in the whole program, so that a search for it finds one thing.

use std::collections::BTreeMap;

use crate::Findings;
use crate::tree::{File, Tree};

/// One concept with a type in each of two areas: as it is configured, as it runs, as it is
/// reported, or for each of two inputs.
const ONE_CONCEPT: &[&str] = &["Grant", "Tone"];

/// Parts of the paths of files that only tests have, or that stand in for a feature that is off.
const NOT_COUNTED: &[&str] = &["/tests", "/simulation.rs", "/worlds.rs", "/no_"];

/// Names that several types have.
pub(crate) fn check(tree: &Tree) -> Findings {
    let mut declared = BTreeMap::<&str, Vec<&str>>::new();
    let counts = |file: &&File| !NOT_COUNTED.iter().any(|part| file.path.contains(part));
    for file in tree.source().filter(counts) {
        for name in file.code.lines().filter_map(declared_type) {
            declared.entry(name).or_default().push(&file.path);
        }
    }
    declared.retain(|name, files| files.len() > 1 + usize::from(ONE_CONCEPT.contains(name)));
    let finding = |(name, files): (&str, Vec<&str>)| {
        format!(
            "{}: several types are called `{name}`: say in each name what it is of",
            files.join(", ")
        )
    };
    declared.into_iter().map(finding).collect()
}

/// The type that a line declares at the top level of its file.
fn declared_type(line: &str) -> Option<&str> {
    let line = if line.starts_with("pub") { line.split_once(' ')?.1 } else { line };
    let (keyword, rest) = line.split_once(' ')?;
    let name = rest.split(|c: char| !c.is_alphanumeric()).next()?;
    ["struct", "enum", "trait", "type"].contains(&keyword).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn a_second_type_of_a_name_is_found() {
        let beside =
            |path, text| check(&Tree::of(&[("src/a.rs", "struct Kind;"), (path, text)])).len();
        assert_eq!(beside("src/b.rs", "pub(super) enum Kind<T> {}"), 1);
        assert_eq!(beside("src/b.rs", "pub enum KindOfB {}"), 0);
        assert_eq!(beside("src/b.rs", "impl A for B {\n    type Kind = u8;\n}"), 0);
        assert_eq!(beside("src/b/tests.rs", "struct Kind;"), 0);
    }
}
