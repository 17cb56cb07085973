//! Finds a key in texts and files, in any encoding.

use data_encoding::{BASE64, BASE64URL};

/// Bytes of a key that must not be found: a shorter part may be there by chance.
const PART_BYTES: usize = 12;

/// Returns the ways in which these bytes can be written down.
pub fn spellings(secret: &[u8]) -> Vec<Vec<u8>> {
    let hex = data_encoding::HEXLOWER.encode(secret);
    let list = format!("{secret:?}");
    let mut spellings = vec![
        secret.to_vec(),
        hex.to_uppercase().into_bytes(),
        hex.into_bytes(),
        list.trim_matches(['[', ']']).as_bytes().to_vec(),
    ];
    // Inside of something longer, base64 has one of three alignments.
    for skip in 0..3 {
        let whole = &secret[skip..skip + (secret.len() - skip) / 3 * 3];
        spellings.extend([BASE64, BASE64URL].map(|base64| base64.encode(whole).into_bytes()));
    }
    spellings
}

/// Returns whether a part of the key, 12 bytes long or longer, is written in the text.
pub fn gives_away(text: &[u8], key: &[u8]) -> bool {
    key.windows(PART_BYTES)
        .flat_map(spellings)
        .any(|part| memchr::memmem::find(text, &part).is_some())
}
