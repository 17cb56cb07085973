//! Reduces a passphrase to its visible text, with which the module `sealed` encrypts key files.
//!
//! A passphrase from a file, a password manager or the clipboard may contain invisible characters.
//! Without them it equals what the operator can type. These rules must never change, or existing
//! files could no longer be decrypted.
//!
//! As in RFC 8265 (section 4.2), every kind of space becomes U+0020, and the text is converted to
//! Unicode's normalization form C. Invisible characters, which the RFC refuses, are removed, and so
//! is space at both ends.

use unicode_normalization::UnicodeNormalization as _;
use zeroize::Zeroizing;

/// Conversion to normalization form C multiplies a text's bytes by at most this factor (UAX #15,
/// section 9).
const GROWTH_MAX: usize = 3;

/// Returns the visible text of `given`, which may be empty; `None` if it has several lines.
pub(super) fn visible(given: &str) -> Option<Zeroizing<String>> {
    let line = given.trim_matches(|ch: char| ch.is_whitespace() || is_invisible(ch));
    if line.contains(is_line_break) {
        return None;
    }
    let spaced = line.chars().map(|ch| if ch.is_whitespace() { ' ' } else { ch });
    // The buffer is never reallocated, which would leave a copy of the passphrase in memory.
    let mut text = Zeroizing::new(String::with_capacity(line.len() * GROWTH_MAX));
    spaced.filter(|ch| !is_invisible(*ch)).nfc().for_each(|ch| text.push(ch));
    Some(text)
}

/// Whether a character ends a line (UAX #14: the classes BK, CR, LF and NL).
fn is_line_break(ch: char) -> bool {
    matches!(ch, '\n'..='\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

/// Whether a character is a control character or a `Default_Ignorable_Code_Point` of Unicode, such
/// as a byte order mark, a soft hyphen or a space of no width.
fn is_invisible(ch: char) -> bool {
    ch.is_control()
        || matches!(
            u32::from(ch),
            0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f
                | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f | 0x3164 | 0xfe00..=0xfe0f
                | 0xfeff | 0xffa0 | 0xfff0..=0xfff8 | 0x1bca0..=0x1bca3 | 0x1d173..=0x1d17a
                | 0xe0000..=0xe0fff
        )
}
