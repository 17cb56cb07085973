//! Keeps text from elsewhere to one line of a message, and from controlling a terminal.

use unicode_normalization::char::is_combining_mark;

/// Whether `character` is visible or a plain space. Control characters are not, and neither are
/// Unicode's direction overrides, line separators and characters without width.
pub fn is_printable(character: char) -> bool {
    // `escape_debug` leaves a printable character unchanged, except for quotes and accents.
    matches!(character, ' '..='~')
        || character.escape_debug().len() == 1
        || is_combining_mark(character)
}

/// Returns `text` with an escape in place of each character that is not [printable](is_printable).
pub fn escape_control(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if is_printable(character) {
            line.push(character);
        } else {
            line.extend(character.escape_default());
        }
    }
    line
}

/// As [`escape_control`], but keeps line feeds and tabs.
pub fn escape_lines(text: &str) -> String {
    let escape = |line: &str| line.split('\t').map(escape_control).collect::<Vec<_>>().join("\t");
    text.split('\n').map(escape).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::escape_control;

    #[test]
    fn only_visible_characters_stay() {
        assert_eq!(escape_control("a\n\u{1b}\u{202e}\u{2028}"), r"a\n\u{1b}\u{202e}\u{2028}");
        assert_eq!(escape_control("'é' e\u{301} \"名\" \\"), "'é' e\u{301} \"名\" \\");
    }
}
