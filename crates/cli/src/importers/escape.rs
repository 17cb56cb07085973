//! Escapes untrusted text, such as a value from another program's configuration, before an import
//! prints it in a TOML comment, a shell command or a message. Line breaks, control characters and
//! Unicode direction overrides are escaped, so the text cannot add lines or control the terminal.

use std::path::Path;

use rustbalance_types::text::{escape_control, is_printable};

use crate::limits::TORRC_SHOWN_CHARS_MAX;

/// Whether all of `text` can be printed without escaping. U+FFFD counts as unprintable, because it
/// stands for bytes of the input that were not UTF-8.
pub(super) fn is_printable_text(text: &str) -> bool {
    text.chars().all(|c| is_printable(c) && c != char::REPLACEMENT_CHARACTER)
}

/// Returns `text` as one line for a comment or a message. Unprintable characters are escaped, and
/// a long text is cut off with `...`.
pub(crate) fn printable(text: &str) -> String {
    let mut characters = text.chars();
    let shown: String = characters.by_ref().take(TORRC_SHOWN_CHARS_MAX).collect();
    let mut out = escape_control(&shown);
    if characters.next().is_some() {
        out.push_str("...");
    }
    out
}

/// Returns `path` as one line for a comment or a message: escaped, and cut off if it is long.
pub(crate) fn printable_path(path: &Path) -> String {
    printable(&path.to_string_lossy())
}
