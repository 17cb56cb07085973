//! Characters that an operator cannot see in a file, or that a terminal would act on.

use std::borrow::Cow;

/// The text with its control characters escaped, for a terminal or a line of a file.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control) {
        return text.into();
    }
    let escaped = |one: char| match one.is_control() {
        true => one.escape_default().to_string(),
        false => one.to_string(),
    };
    text.chars().map(escaped).collect()
}

/// The first character of a text that looks like syntax, or like nothing, as web pages and word
/// processors write them: a reason that names it, and the fix.
pub(crate) fn lookalike(text: &str) -> Option<(String, &'static str)> {
    const SPACE: &str = "type a plain space in its place";
    text.chars().enumerate().find_map(|(at, one)| {
        let (name, fix) = match one {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", SPACE),
            '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => {
                ("an invisible character", "remove it")
            }
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "type \" in its place"),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "type - in its place"),
            _ if one.is_whitespace() && !one.is_ascii() => ("an unusual space", SPACE),
            _ => return None,
        };
        Some((format!("column {} has {name} (U+{:04X})", at + 1, u32::from(one)), fix))
    })
}
