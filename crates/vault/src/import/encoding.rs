//! Decodes a key that is written in hex or base64, into memory that is wiped.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use data_encoding::HEXLOWER_PERMISSIVE;
use zeroize::Zeroizing;

use crate::pem;

/// Returns the bytes that `text` stands for; `None` if it is neither hex nor base64. The text may
/// have several lines and be in quotes. Hex may begin with `0x`, and have spaces and colons.
pub(super) fn decode(text: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let joined = collect(pem::lines(text).flatten(), text.len());
    let unquoted = match &joined[..] {
        [b'"', inner @ .., b'"'] | [b'\'', inner @ .., b'\''] => inner,
        whole => whole,
    };
    let digits = unquoted.strip_prefix(b"0x").unwrap_or(unquoted);
    let digits = collect(digits.iter().filter(|byte| !b" :".contains(byte)), text.len());
    // Hex is never tried as base64: a part of a key in hex could pass for another key.
    let decoded = if digits.iter().all(u8::is_ascii_hexdigit) {
        let mut bytes = Zeroizing::new(vec![0; HEXLOWER_PERMISSIVE.decode_len(digits.len()).ok()?]);
        HEXLOWER_PERMISSIVE.decode_mut(&digits, &mut bytes).ok()?;
        bytes
    } else {
        decode_base64(unquoted)?
    };
    (!decoded.is_empty()).then_some(decoded)
}

/// Decodes base64 in either alphabet, with or without padding.
pub(super) fn decode_base64(text: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let text = text.strip_suffix(b"==").or(text.strip_suffix(b"=")).unwrap_or(text);
    let mut bytes = Zeroizing::new(vec![0; text.len()]);
    let length = STANDARD_NO_PAD
        .decode_slice(text, &mut bytes)
        .or_else(|_| URL_SAFE_NO_PAD.decode_slice(text, &mut bytes));
    bytes.truncate(length.ok()?);
    Some(bytes)
}

/// Collects at most `capacity` bytes without a reallocation, which would leave a copy of them.
pub(super) fn collect<'a>(
    bytes: impl Iterator<Item = &'a u8>,
    capacity: usize,
) -> Zeroizing<Vec<u8>> {
    let mut collected = Zeroizing::new(Vec::with_capacity(capacity));
    collected.extend(bytes);
    collected
}
