//! Finds characters that an operator cannot recognize in a file, so that the message about a syntax
//! error can name them.

/// Find the first character that is invisible, or that only looks like an ASCII space, quote or
/// dash. Text copied from a web page or a word processor often has such characters. Returns a
/// message that names the character and its column, and advice on how to fix it.
pub fn lookalike(text: &str) -> Option<(String, &'static str)> {
    const SPACE_FIX: &str = "type a plain space in its place";
    text.chars().enumerate().find_map(|(index, character)| {
        let (name, fix) = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", SPACE_FIX),
            '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => {
                ("an invisible character", "remove it")
            }
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "type \" in its place"),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "type - in its place"),
            _ if character.is_whitespace() && !character.is_ascii() => {
                ("an unusual space", SPACE_FIX)
            }
            _ => return None,
        };
        Some((format!("column {} has {name} (U+{:04X})", index + 1, u32::from(character)), fix))
    })
}
