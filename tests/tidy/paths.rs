//! Reads paths and blocks in Rust code whose comments and literals are blanked out.

use crate::mask::is_word;

/// A path as it is written, and its place.
#[derive(Debug, PartialEq)]
pub(crate) struct Named {
    /// `["crate", "stack", "Stack"]`.
    pub path: Vec<String>,
    /// Byte in the file.
    pub at: usize,
}

/// The module that a file is, with its crate first: `["tor", "stack"]` for
/// `crates/tor/src/stack.rs`.
pub(crate) fn module_of(path: &str) -> Vec<String> {
    let inner = path.trim_start_matches("crates/").replace("/src/", "/");
    let inner = inner.trim_end_matches(".rs").trim_end_matches("/lib");
    inner.split('/').map(str::to_owned).collect()
}

/// Returns the names of the path that begins here, and the byte after the last one.
pub(crate) fn path_at(code: &str, mut at: usize) -> (Vec<String>, usize) {
    let mut path = Vec::new();
    let mut path_end = at;
    while let Some((word, end)) = word_at(code, at) {
        path.push(word.to_owned());
        path_end = end;
        if !code[end..].starts_with("::") {
            break;
        }
        at = end + "::".len();
    }
    (path, path_end)
}

/// Unfolds the groups of the `use` whose paths begin here. Returns each path with the name that it
/// binds, which is `*` for a glob.
pub(crate) fn unfold(code: &str, at: usize) -> Vec<(Named, String)> {
    let mut found = Vec::new();
    unfold_below(code, skip_space(code, at), &[], &mut found);
    found
}

fn unfold_below(code: &str, at: usize, base: &[String], found: &mut Vec<(Named, String)>) {
    let (own, end) = path_at(code, at);
    let mut path = [base, &own].concat();
    let after = if code[end..].starts_with("::") { end + "::".len() } else { end };
    if code[after..].starts_with('{') {
        for member in group_members(code, after) {
            unfold_below(code, member, &path, found);
        }
    } else if code[after..].starts_with('*') {
        found.push((Named { path, at }, "*".to_owned()));
    } else if !own.is_empty() {
        if own == ["self"] {
            path.pop();
        }
        let alias = code[end..].strip_prefix(" as ").and_then(|rest| word_at(rest, 0));
        let name = alias.map(|(name, _)| name.to_owned()).or_else(|| path.last().cloned());
        found.extend(name.map(|name| (Named { path, at }, name)));
    }
}

/// Where each member of the group begins that opens at `open`.
fn group_members(code: &str, open: usize) -> Vec<usize> {
    let close = block_end(code, open);
    let mut members = vec![skip_space(code, open + 1)];
    let mut depth = 0_usize;
    for (offset, byte) in code[open..close].bytes().enumerate() {
        match byte {
            b'{' => depth += 1,
            b'}' => depth -= 1,
            b',' if depth == 1 => members.push(skip_space(code, open + offset + 1)),
            _ => {}
        }
    }
    members
}

/// From the opening to the closing brace of each `mod name { ... }` in the file.
pub(crate) fn inline_modules(code: &str) -> Vec<(usize, usize)> {
    let mut modules = Vec::new();
    for at in crate::mask::find_words(code, "mod") {
        let Some((_, end)) = word_at(code, skip_space(code, at + 3)) else { continue };
        let open = skip_space(code, end);
        if code[open..].starts_with('{') {
            modules.push((open, block_end(code, open)));
        }
    }
    modules
}

/// The byte after the brace that closes the block which opens at `open`.
pub(crate) fn block_end(code: &str, open: usize) -> usize {
    let mut depth = 0_usize;
    for (offset, byte) in code[open..].bytes().enumerate() {
        match byte {
            b'{' => depth += 1,
            b'}' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return open + offset + 1;
        }
    }
    code.len()
}

/// The word that begins here, and where it ends.
pub(crate) fn word_at(code: &str, at: usize) -> Option<(&str, usize)> {
    let length = code[at..].bytes().take_while(|byte| is_word(*byte)).count();
    (length > 0).then(|| (&code[at..at + length], at + length))
}

/// The next byte that is no white space.
pub(crate) fn skip_space(code: &str, at: usize) -> usize {
    at + code[at..].bytes().take_while(u8::is_ascii_whitespace).count()
}

#[cfg(test)]
mod tests {
    use super::{module_of, unfold};

    #[test]
    fn groups_are_unfolded_with_the_names_that_they_bind() {
        let found = unfold("crate::{limits::*, stack::{Stack as Tor, self,}};", 0);
        let lines = found.iter().map(|(named, name)| format!("{} {name}", named.path.join("::")));
        let expected = ["crate::limits *", "crate::stack::Stack Tor", "crate::stack stack"];
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_file_is_a_module_of_its_crate() {
        assert_eq!(module_of("crates/tor/src/lib.rs"), ["tor"]);
        assert_eq!(module_of("crates/tor/src/stack/managers.rs"), ["tor", "stack", "managers"]);
    }
}
