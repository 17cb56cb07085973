//! A borrow of a cluster's replicated state is a read lock until the end of its statement. Many
//! methods read that state, and a second read waits behind a writer that waits for the first.

use crate::Findings;
use crate::tree::Tree;

/// Places that borrow the state.
pub(crate) fn check(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    for file in tree.source() {
        for (at, call) in file.code.match_indices(".state()") {
            if file.code[at + call.len()..].trim_start().starts_with(".borrow()") {
                findings.push(format!("{}: this holds a lock: write `.current()`", file.place(at)));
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
    fn a_borrow_is_found_and_a_copy_is_not() {
        let findings = |text: &str| check(&Tree::of(&[("src/a.rs", text)])).len();
        assert_eq!(findings("let both = (member.state().borrow().clone(), member.heard());"), 1);
        assert_eq!(findings("member\n    .state()\n    .borrow()"), 1);
        assert_eq!(findings("let both = (member.current(), member.state().changed());"), 0);
    }
}
