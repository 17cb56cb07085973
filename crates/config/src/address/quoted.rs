//! Parses a text in double quotes as C tor does in a torrc (`unescape_string`), with most of C's
//! escape sequences. Used for `unix:"..."` addresses, and for importing a torrc.

/// Why a quoted text is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuotesError {
    /// The text does not begin with a quote.
    #[error("the quotes are missing")]
    Missing,
    /// The text begins with a single quote.
    #[error("single quotes are not accepted")]
    Single,
    /// The text, or its line, ends before the closing quote.
    #[error("the closing quote is missing")]
    Open,
    /// More text follows the closing quote.
    #[error("text follows the closing quote")]
    Trailing,
    /// A backslash is not followed by a valid escape sequence.
    #[error(
        "the quotes hold an escape that is none of \\\\ \\\" \\' \\n \\r \\t, \\xHH and octal \
         digits"
    )]
    Escape,
}

/// Returns the bytes between the quotes, with escape sequences decoded. `text` must begin and end
/// with a double quote.
pub fn unquote(text: &str) -> Result<Vec<u8>, QuotesError> {
    let mut rest = text.strip_prefix('"').ok_or(QuotesError::Missing)?.as_bytes();
    let mut out = Vec::new();
    loop {
        let (byte, after) = rest.split_first().ok_or(QuotesError::Open)?;
        rest = after;
        match byte {
            b'"' if rest.is_empty() => return Ok(out),
            b'"' => return Err(QuotesError::Trailing),
            b'\n' => return Err(QuotesError::Open),
            b'\\' => {
                let (byte, after) = decode_escape(rest).ok_or(QuotesError::Escape)?;
                out.push(byte);
                rest = after;
            }
            byte => out.push(*byte),
        }
    }
}

/// Decode one escape sequence. `text` begins after the backslash. Returns the decoded byte and the
/// rest of `text`.
fn decode_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    let parse_digits = |text: &[u8], radix| {
        let text = std::str::from_utf8(text).ok()?;
        u8::from_str_radix(text, radix).ok()
    };
    let (first, after) = text.split_first()?;
    match first {
        b'x' | b'X' => {
            let (hex, after) = after.split_at_checked(2)?;
            let is_hex = hex.iter().all(u8::is_ascii_hexdigit);
            Some((parse_digits(hex, 16).filter(|_| is_hex)?, after))
        }
        b'0'..=b'7' => {
            let length = text.iter().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
            let (octal, after) = text.split_at(length);
            Some((parse_digits(octal, 8)?, after))
        }
        b'n' => Some((b'\n', after)),
        b'r' => Some((b'\r', after)),
        b't' => Some((b'\t', after)),
        b'"' | b'\\' | b'\'' => Some((*first, after)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::unquote;

    #[test]
    fn escapes_are_those_of_a_torrc() {
        for (text, bytes) in [
            (r#""""#, b"".as_slice()),
            (r#""/run/a b""#, b"/run/a b"),
            (r#""\x2Frun\057a\n\r\t\"\'\\""#, b"/run/a\n\r\t\"'\\"),
            (r#""\7\0078\377\XfF""#, b"\x07\x078\xff\xff"),
            ("\"\u{e9}\"", "\u{e9}".as_bytes()),
        ] {
            assert_eq!(unquote(text).as_deref(), Ok(bytes), "{text}");
        }
        for text in [
            "/run/a",
            r#"""#,
            r#""/run/a"#,
            r#""/run/a" "#,
            r#""/run"/a"#,
            r#""a\""#,
            r#""\q""#,
            r#""\400""#,
            r#""\x1""#,
            r#""\x+1""#,
            "\"a\nb\"",
        ] {
            assert!(unquote(text).is_err(), "{text}");
        }
    }
}
