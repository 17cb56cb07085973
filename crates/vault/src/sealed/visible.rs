//! What a person sees of a passphrase. Files are sealed to this text, so it must never change: a
//! passphrase from a file of another system, a password manager or the clipboard is the one that
//! the operator can type.
//!
//! As RFC 8265 (section 4.2) has it, every kind of space is U+0020 and the text is in Unicode's
//! normalization form C. What the RFC refuses is left out, and so is space at both ends.

use unicode_normalization::UnicodeNormalization as _;
use zeroize::Zeroizing;

/// Normalization form C has at most so many times the bytes of a text (UAX #15, section 9).
const GROWTH_MAX: usize = 3;

/// The visible text, which may be empty; `None` if it has several lines.
pub(super) fn visible(given: &str) -> Option<Zeroizing<String>> {
    let line = given.trim_matches(|one: char| one.is_whitespace() || is_invisible(one));
    if line.contains(is_line_break) {
        return None;
    }
    let spaced = line.chars().map(|one| if one.is_whitespace() { ' ' } else { one });
    // The buffer never grows, so no copy of it stays in memory.
    let mut text = Zeroizing::new(String::with_capacity(line.len() * GROWTH_MAX));
    spaced.filter(|one| !is_invisible(*one)).nfc().for_each(|one| text.push(one));
    Some(text)
}

/// Whether a character ends a line (UAX #14: the classes BK, CR, LF and NL).
fn is_line_break(one: char) -> bool {
    matches!(one, '\n'..='\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

/// Whether a character is a control character or a `Default_Ignorable_Code_Point` of Unicode, such
/// as a byte order mark, a soft hyphen or a space of no width.
fn is_invisible(one: char) -> bool {
    one.is_control()
        || matches!(
            u32::from(one),
            0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f
                | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f | 0x3164 | 0xfe00..=0xfe0f
                | 0xfeff | 0xffa0 | 0xfff0..=0xfff8 | 0x1bca0..=0x1bca3 | 0x1d173..=0x1d17a
                | 0xe0000..=0xe0fff
        )
}
