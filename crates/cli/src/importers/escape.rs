//! Escapes untrusted text, such as a value from another program's configuration, before an import
//! prints it in a TOML comment, a shell command or a message. Line breaks, control characters and
//! Unicode direction overrides are escaped, so the text cannot add lines or control the terminal.

use std::path::Path;

use crate::limits::TORRC_SHOWN_CHARS_MAX;

/// Whether `character` can be printed without escaping.
fn is_printable(character: char) -> bool {
    // `escape_debug` leaves a printable character unchanged. But it escapes a combining mark at the
    // start of a string, so an `a` is put in front.
    matches!(character, ' '..='~') || format!("a{character}").escape_debug().count() == 2
}

/// Whether all of `text` can be printed without escaping. U+FFFD counts as unprintable, because it
/// stands for bytes of the input that were not UTF-8.
pub(super) fn is_printable_text(text: &str) -> bool {
    text.chars().all(|c| is_printable(c) && c != char::REPLACEMENT_CHARACTER)
}

/// Returns `text` as one line for a comment or a message. Unprintable characters are escaped, and
/// a long text is cut off with `...`.
pub(crate) fn printable(text: &str) -> String {
    let mut out = String::new();
    let mut characters = text.chars();
    for character in characters.by_ref().take(TORRC_SHOWN_CHARS_MAX) {
        if is_printable(character) {
            out.push(character);
        } else {
            out.extend(character.escape_default());
        }
    }
    if characters.next().is_some() {
        out.push_str("...");
    }
    out
}

/// Returns `path` as one line for a comment or a message: escaped, and cut off if it is long.
pub(crate) fn printable_path(path: &Path) -> String {
    printable(&path.to_string_lossy())
}

/// Quotes `text` if necessary, so that a shell reads it as one word. It does not escape unprintable
/// characters, so the caller must have refused or escaped them.
pub(crate) fn shell_word(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+".contains(c)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
