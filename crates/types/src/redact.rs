//! Keeps onion addresses, client circuits and relay identities out of log lines at `info` level and
//! above.
//!
//! Our own lines name such a value only at debug level. [`scrub`] searches a finished text for such
//! values. It is applied to foreign text, such as an error or a line of tor's log. As a safety net,
//! [`RedactingWriter`] applies it to whole lines of a log.

use std::borrow::Cow;
use std::{fmt, io};

use crate::stream::CIRCUIT_PREFIX;

/// The text that is printed in place of a value.
pub const REDACTED: &str = "[redacted]";

/// Passes log lines on with `[redacted]` in place of each onion address, relay identity and
/// circuit address. The binary writes its lines at `info` and above through it.
///
/// Each call of `write` or `write!` must have whole lines, as those of `tracing_subscriber::fmt`
/// do. Give that subscriber `.with_writer(|| RedactingWriter::new(std::io::stderr()))`.
#[derive(Debug)]
pub struct RedactingWriter<W>(W);

impl<W: io::Write> RedactingWriter<W> {
    /// Wraps the log's destination.
    pub fn new(destination: W) -> RedactingWriter<W> {
        RedactingWriter(destination)
    }
}

impl<W: io::Write> io::Write for RedactingWriter<W> {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.0.write_all(scrub(&String::from_utf8_lossy(lines)).as_bytes())?;
        Ok(lines.len())
    }

    fn write_fmt(&mut self, lines: fmt::Arguments<'_>) -> io::Result<()> {
        // The default method writes in pieces, which could split a value.
        self.write_all(lines.to_string().as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Length of an onion address without `.onion` (rend-spec-v3, "Encoding onion addresses").
const ONION_CHARS: usize = 56;
/// Hexadecimal digits of a relay's RSA identity.
const RSA_IDENTITY_CHARS: usize = 40;
/// Characters of a relay's Ed25519 identity, in base64.
const ED_IDENTITY_CHARS: usize = 43;

/// Returns `text` with `[redacted]` in place of each onion address, each relay identity, and each
/// IPv6 address that stands for a client's circuit. A nickname or an `at ADDRESS` that follows a
/// relay's identity is redacted with it.
pub fn scrub(text: &str) -> Cow<'_, str> {
    let mut out = String::new();
    let mut rest = text;
    let mut is_scrubbed = false;
    while let Some(first) = rest.chars().next() {
        if let Some(length) = sensitive_length(rest) {
            is_scrubbed = true;
            out.push_str(REDACTED);
            rest = &rest[length..];
            continue;
        }
        let length = escape_length(rest).unwrap_or(word_length(rest).max(first.len_utf8()));
        out.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    if is_scrubbed { Cow::Owned(out) } else { Cow::Borrowed(text) }
}

/// Returns the length of the run of letters and digits at the beginning of `rest`.
fn word_length(rest: &str) -> usize {
    rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(rest.len())
}

/// If `rest` begins with a terminal's colour or an escape of JSON, returns its length. Both end in
/// a letter, which does not belong to the value that follows.
fn escape_length(rest: &str) -> Option<usize> {
    if let Some(colour) = rest.strip_prefix("\x1b[") {
        let after = colour.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
        return Some(rest.len() - after.strip_prefix('m')?.len());
    }
    let escaped = rest.strip_prefix('\\')?;
    (escaped.starts_with(['n', 'r', 't']) && sensitive_length(escaped).is_none()).then_some(2)
}

/// If `rest` begins with a value to redact, returns the length of that value in bytes.
fn sensitive_length(rest: &str) -> Option<usize> {
    let word_bytes = word_length(rest);
    let prefix_length = |text: &str, allowed: fn(char) -> bool| {
        text.find(|c: char| !allowed(c)).unwrap_or(text.len())
    };
    let is_base32 = |c: char| c.is_ascii_alphabetic() || ('2'..='7').contains(&c);
    if word_bytes == ONION_CHARS && rest[..word_bytes].chars().all(is_base32) {
        return Some(word_bytes);
    }
    if starts_with_circuit_address(rest) {
        return Some(prefix_length(rest, |c| c.is_ascii_hexdigit() || c == ':'));
    }
    if let Some(identity) = rest.strip_prefix("ed25519:") {
        let length = prefix_length(identity, |c| c.is_ascii_alphanumeric() || c == '+' || c == '/');
        return (length == ED_IDENTITY_CHARS).then_some(rest.len() - identity.len() + length);
    }
    let digits = rest.strip_prefix('$').unwrap_or(rest);
    let skipped = rest.len() - digits.len();
    if prefix_length(digits, |c| c.is_ascii_alphanumeric()) != RSA_IDENTITY_CHARS
        || prefix_length(digits, |c| c.is_ascii_hexdigit()) != RSA_IDENTITY_CHARS
    {
        return None;
    }
    let mut length = skipped + RSA_IDENTITY_CHARS;
    // tor's `$IDENTITY~nickname [ed25519] at address`.
    if rest[length..].starts_with(['~', '=']) {
        length += 1 + prefix_length(&rest[length + 1..], |c| c.is_ascii_alphanumeric());
    }
    if let Some(inner) = rest[length..].strip_prefix(" [")
        && inner.find(']') == Some(ED_IDENTITY_CHARS)
    {
        length += " []".len() + ED_IDENTITY_CHARS;
    }
    if let Some(address) = rest[length..].strip_prefix(" at ") {
        length += " at ".len() + prefix_length(address, |c| !c.is_whitespace());
    }
    Some(length)
}

/// Whether `rest` begins with an address that stands for a client's circuit in a PROXY header.
fn starts_with_circuit_address(rest: &str) -> bool {
    // Four digits and a colon for each group.
    let start = rest.get(..5 * CIRCUIT_PREFIX.len()).and_then(|start| start.strip_suffix(':'));
    let is_prefix = |text: &str| {
        let groups = text.split(':').map(|group| u16::from_str_radix(group, 16).ok());
        groups.eq(CIRCUIT_PREFIX.map(Some))
    };
    start.is_some_and(is_prefix)
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::scrub;
    use crate::stream::CircuitId;

    #[test]
    fn what_identifies_somebody_goes_and_everything_else_stays() {
        let onion = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd";
        let hex = "23061d3f4c1a7b8f23061D3F4C1A7B8F23061d3f";
        let ed = "iwpE9XjMO1n2S8Uz9sQm2nsbGgSN0SCQWzRQ8fWl3W8";
        let circuit = CircuitId { instance: 0, serial: 0 };
        for (text, scrubbed) in [
            (format!("http://www.{onion}.onion:80/x"), "http://www.[redacted].onion:80/x"),
            (format!("({})", onion.to_uppercase()), "([redacted])"),
            (format!("Guard ${hex}~moria1 [{ed}] at 192.0.2.1 fails"), "Guard [redacted] fails"),
            (format!("ed25519:{ed}, {hex}."), "[redacted], [redacted]."),
            ("from fc00:DEAD:beef:4dad:0:1:0:29a it".to_owned(), "from [redacted] it"),
            ("C tor's fc00:dead:beef:4dad::29a".to_owned(), "C tor's [redacted]"),
            (format!("onion\x1b[2m=\x1b[0m{onion}"), "onion\x1b[2m=\x1b[0m[redacted]"),
            (format!(r"a\n{onion} \n{}", &onion[1..]), r"a\n[redacted] \[redacted]"),
            (format!("({})", circuit.address()), "([redacted])"),
        ] {
            assert_eq!(scrub(&text), scrubbed);
        }
        for text in [
            "127.0.0.1:8080 and [::1]:80, unix:/run/app.sock, app.internal: é",
            "/etc/rustbalance/site/keys/of/the/other/machine/main.key",
            &onion[1..],
            &hex[1..],
            "ed25519:short",
            "fc00:dead:beef:4dae:0:1:0:29a is another's, fc00:dead:beef:4dad is none",
            "",
        ] {
            assert!(matches!(scrub(text), Cow::Borrowed(same) if same == text), "{text}");
        }
    }
}
