//! Extracts the private key from a PEM file for the module `format`, and ignores anything that
//! openssl or editors write around the key.
//!
//! The strict form of RFC 7468 is a single section, from its BEGIN line to its END line. Real files
//! have more: `openssl pkcs12` writes "Bag Attributes" before each section, editors add a byte
//! order mark, spaces and indentation, and certificates may be in the same file. [`private_key`]
//! extracts the lines of the only private key and writes them in the RFC's form, into memory that
//! is wiped. The `pkcs8` crate then decodes them strictly, and wipes its own buffers. (Crates that
//! parse loosely decode into buffers that they do not wipe.)

use zeroize::Zeroizing;

use crate::error::KeyFormatError;

/// The beginning of a section's first line.
const BEGIN: &[u8] = b"-----BEGIN ";

const END: &[u8] = b"-----END ";

const DASHES: &[u8] = b"-----";

/// The label of a private key in PKCS#8.
const LABEL: &str = "PRIVATE KEY";

/// A section: its label, and its lines without spaces around them.
type Section<'a> = (&'a str, Vec<&'a [u8]>);

/// Whether any line of the file begins like a PEM section.
pub(crate) fn is_pem(bytes: &[u8]) -> bool {
    lines(bytes).any(|line| line.starts_with(b"-----BEGIN"))
}

/// Returns the section with the file's private key. Fails unless there is exactly one.
pub(crate) fn only_private_key(bytes: &[u8]) -> Result<Section<'_>, KeyFormatError> {
    let (mut keys, others): (Vec<_>, Vec<_>) =
        sections(bytes)?.into_iter().partition(|(label, _)| label.ends_with(LABEL));
    let reason = match keys.pop() {
        Some(key) if keys.is_empty() => return Ok(key),
        Some(_) => "there are several private keys in it; leave one".to_owned(),
        None => {
            let labels: Vec<_> = others.iter().map(|(label, _)| quoted(label)).collect();
            format!("its label is {}", labels.join(" and "))
        }
    };
    Err(KeyFormatError::Pem { reason })
}

/// Returns the file's only private key in the strict form of RFC 7468.
pub(crate) fn private_key(bytes: &[u8]) -> Result<Zeroizing<String>, KeyFormatError> {
    let (label, body) = only_private_key(bytes)?;
    // PKCS#8's encryption has its own label; the older encryption has header lines, with a colon.
    if label.starts_with("ENCRYPTED") || body.iter().any(|line| line.starts_with(b"Proc-Type:")) {
        return Err(KeyFormatError::Encrypted);
    }
    if label == "OPENSSH PRIVATE KEY" {
        return Err(KeyFormatError::OpenSsh);
    }
    if label != LABEL {
        return Err(KeyFormatError::Pem { reason: format!("its label is {}", quoted(label)) });
    }
    // The text is at most about as long as the file. With this capacity the buffer is not
    // reallocated, which would leave a copy of the key in memory.
    let mut text = Zeroizing::new(String::with_capacity(bytes.len() + 2 * LABEL.len() + 64));
    text.push_str("-----BEGIN PRIVATE KEY-----\n");
    // The input's lines may have any length; the RFC's have 64 characters.
    for (index, byte) in body.iter().copied().flatten().enumerate() {
        if index > 0 && index % 64 == 0 {
            text.push('\n');
        }
        // A byte that is not ASCII becomes `!`, which the Base64 decoder refuses.
        text.push(if byte.is_ascii() { char::from(*byte) } else { '!' });
    }
    text.push_str("\n-----END PRIVATE KEY-----\n");
    Ok(text)
}

/// Returns `label` in backticks and with its control characters escaped, for an error message.
fn quoted(label: &str) -> String {
    format!("`{}`", label.escape_debug())
}

/// Returns the file's lines without the spaces around them, and without a leading byte order mark.
pub(crate) fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    bytes.split(|byte| b"\n\r".contains(byte)).map(<[u8]>::trim_ascii)
}

/// The label of a line that begins or ends a section.
fn label<'a>(line: &'a [u8], beginning: &[u8]) -> Option<&'a str> {
    let label = line.strip_prefix(beginning)?.strip_suffix(DASHES)?;
    str::from_utf8(label).ok()
}

/// Every section of the file; text between them is skipped.
fn sections(bytes: &[u8]) -> Result<Vec<Section<'_>>, KeyFormatError> {
    let damaged = || KeyFormatError::Pem { reason: "the PEM lines are damaged".to_owned() };
    let mut complete = Vec::new();
    // The section whose END line has not been read yet.
    let mut current = None::<Section<'_>>;
    for line in lines(bytes) {
        match &mut current {
            Some((current_label, _)) if line.starts_with(END) => {
                if label(line, END) != Some(*current_label) {
                    return Err(damaged());
                }
                complete.extend(current.take());
            }
            Some(_) if line.starts_with(BEGIN) => return Err(damaged()),
            Some((_, body)) if !line.is_empty() => body.push(line),
            Some(_) => {}
            None if line.starts_with(BEGIN) => {
                current = Some((label(line, BEGIN).ok_or_else(damaged)?, Vec::new()));
            }
            None => {}
        }
    }
    if current.is_some() || complete.is_empty() { Err(damaged()) } else { Ok(complete) }
}
