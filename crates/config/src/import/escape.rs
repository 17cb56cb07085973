//! Another program's text in a TOML string, a comment, a shell command or a terminal, where it has
//! to stay text: no line end, control character or change of direction passes as it is.

use std::path::Path;

use crate::limits::TORRC_SHOWN_CHARS_MAX;

/// Whether a character is printed as itself.
fn is_printable(character: char) -> bool {
    // Only at the beginning of a text does `escape_debug` escape combining marks.
    matches!(character, ' '..='~') || format!("a{character}").escape_debug().count() == 2
}

/// Whether a text was UTF-8, and is printed as itself.
pub(super) fn is_plain(text: &str) -> bool {
    text.chars().all(|one| is_printable(one) && one != char::REPLACEMENT_CHARACTER)
}

/// A text for a comment or a message: one line, and not long.
pub(crate) fn shown(text: &str) -> String {
    let mut out = String::new();
    let mut characters = text.chars();
    for character in characters.by_ref().take(TORRC_SHOWN_CHARS_MAX) {
        match is_printable(character) {
            true => out.push(character),
            false => out.extend(character.escape_default()),
        }
    }
    if characters.next().is_some() {
        out.push_str("...");
    }
    out
}

/// [`shown`], of a path.
pub fn shown_path(path: &Path) -> String {
    shown(&path.to_string_lossy())
}

/// A word of a shell command, from a text that [`is_plain`].
pub fn shell_word(text: &str) -> String {
    match text.chars().all(|one| one.is_ascii_alphanumeric() || "/._-+".contains(one)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
