//! Parses the text of one torrc into options and values (tor(1), THE CONFIGURATION FILE FORMAT).
//!
//! This is the first step of the torrc import; it does not know which options exist. It reads each
//! line once. Error messages never quote the file, because it may not be a torrc at all.

use rustbalance_config::address::quoted::{QuotesError, unquote};

/// An option's name and value, as written in the file.
pub(super) struct TorrcEntry {
    /// The number of the line in which the option starts, counted from 1.
    pub(crate) line: usize,
    /// The name, including a leading `+`, `/` or `%`.
    pub(crate) name: String,
    /// The value, without quotes, comments and line ends.
    pub(crate) value: String,
}

/// A syntax error in a line.
#[derive(Debug, thiserror::Error)]
pub(super) enum TorrcSyntaxError {
    /// The line contains a NUL byte. tor would stop reading there.
    #[error("this line has a zero byte, as UTF-16 and binary files do; save the torrc as UTF-8")]
    NulByte,
    /// A carriage return within a line.
    #[error("this line has a carriage return before its end; end every line with LF or CR LF")]
    CarriageReturn,
    #[error("this line does not begin with an option name; write a name, a space and a value")]
    InvalidName,
    #[error("{0}; correct the value")]
    Quotes(QuotesError),
    #[error("text follows the quotes of the value; remove it")]
    TextAfterQuotes,
}

/// The characters that tor treats as white space.
pub(super) const SPACE: [char; 6] = [' ', '\t', '\n', '\r', '\x0b', '\x0c'];

/// Parses the options of a file. An error comes with the number of the first invalid line.
pub(super) fn entries(text: &str) -> Result<Vec<TorrcEntry>, (usize, TorrcSyntaxError)> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if let Some(nul_offset) = text.find('\0') {
        return Err((text[..nul_offset].matches('\n').count() + 1, TorrcSyntaxError::NulByte));
    }
    // If lines ended with CR only, the first comment would hide all options after it.
    if let Some(index) = text.lines().position(|line| line.trim_matches(SPACE).contains('\r')) {
        return Err((index + 1, TorrcSyntaxError::CarriageReturn));
    }
    // tor removes every CR before parsing, so a backslash before CR LF continues the line.
    let text = text.replace('\r', "");
    let mut lines = text.split_inclusive('\n').zip(1..);
    let mut entries = Vec::new();
    while let Some((text, line)) = lines.next() {
        let text = text.trim_start_matches(SPACE);
        if !text.is_empty() && !text.starts_with('#') {
            let mut following = lines.by_ref().map(|(text, _)| text);
            let (name, value) = parse_entry(text, &mut following).map_err(|error| (line, error))?;
            entries.push(TorrcEntry { line, name: name.to_owned(), value });
        }
    }
    Ok(entries)
}

/// Parses the option that starts in the line `text`. Takes continuation lines from `following`.
fn parse_entry<'text>(
    text: &'text str,
    following: &mut impl Iterator<Item = &'text str>,
) -> Result<(&'text str, String), TorrcSyntaxError> {
    let end = text.find(|c| SPACE.contains(&c) || c == '#' || c == '\\');
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    let unprefixed = name.strip_prefix(['+', '/']).unwrap_or(name);
    let is_name = unprefixed.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && unprefixed.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_name && name != "%include" {
        return Err(TorrcSyntaxError::InvalidName);
    }
    let rest = rest.trim_start_matches([' ', '\t']);
    let value =
        if rest.starts_with('"') { parse_quoted(rest)? } else { parse_unquoted(rest, following) };
    Ok((name, value))
}

/// Parses a quoted value, which cannot span lines.
fn parse_quoted(text: &str) -> Result<String, TorrcSyntaxError> {
    let mut is_escaped = false;
    let closing = text.bytes().skip(1).position(|byte| {
        let closes = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        closes
    });
    let closing = closing.ok_or(TorrcSyntaxError::Quotes(QuotesError::Open))?;
    // `closing` counts from the byte after the opening quote, and `value` includes both quotes.
    let (value, after) = text.split_at(closing + 2);
    let after = after.trim_start_matches(SPACE);
    if !after.is_empty() && !after.starts_with('#') {
        return Err(TorrcSyntaxError::TextAfterQuotes);
    }
    let bytes = unquote(value).map_err(TorrcSyntaxError::Quotes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Parses an unquoted value that starts with the text `first`. If a line ends with a backslash, the
/// value continues in the next line of `following`. It also continues after a continuation line
/// that has a `#` comment.
fn parse_unquoted<'text>(
    first: &'text str,
    following: &mut impl Iterator<Item = &'text str>,
) -> String {
    let mut value = String::new();
    for (index, text) in std::iter::once(first).chain(following).enumerate() {
        let (part, continues) = match (text.split_once('#'), text.strip_suffix("\\\n")) {
            (Some((part, _)), _) => (part, index > 0),
            (None, Some(part)) => (part, true),
            (None, None) => (text, false),
        };
        value.push_str(part);
        if !continues {
            break;
        }
    }
    value.trim_matches(SPACE).to_owned()
}
