//! Prints and parses a service's master key in the format of tor's control port: the label
//! `ED25519-V3:`, followed by the expanded secret key in base64 (control-spec, `ADD_ONION`). Used
//! by our control port, the admin API and the command line.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use rustbalance_types::secret::SecretText;
use zeroize::Zeroizing;

use crate::error::KeyFormatError;
use crate::format::{TOR_FILE_BYTES, TOR_HEADER, reduce_scalar};
use crate::{MasterKey, stack};

/// The text before the key, accepted in any letter case.
const LABEL: &[u8] = b"ED25519-V3:";

/// Characters of 64 bytes in base64, without padding.
const KEY_CHARS: usize = 86;

/// Why no key could be parsed from a text.
#[derive(Debug, thiserror::Error)]
pub enum ControlKeyError {
    /// The text has more than one label.
    #[error("it has several ED25519-V3 keys; give one at a time")]
    Several,
    /// The label is missing, or is not followed by 64 bytes in base64.
    #[error("ED25519-V3: is not followed by 64 bytes in base64; copy the whole key, on one line")]
    Damaged,
    /// The 64 bytes are not a valid key.
    #[error(transparent)]
    Key(KeyFormatError),
}

/// Returns the rest of `text` after each occurrence of the label.
fn after_labels(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let windows = text.windows(LABEL.len()).enumerate();
    let labels = windows.filter(|(_, window)| window.eq_ignore_ascii_case(LABEL));
    labels.map(move |(at, _)| &text[at + LABEL.len()..])
}

/// Whether `text` contains the label `ED25519-V3:`. The key after it is not checked.
pub fn has_key(text: &[u8]) -> bool {
    after_labels(text).next().is_some()
}

/// Returns the key as tor prints it.
pub fn print(key: &MasterKey) -> SecretText {
    let file = key.to_tor_file_bytes();
    // With this capacity the string is never reallocated, which would leave a copy of the key.
    let mut text = String::with_capacity(2 * TOR_FILE_BYTES);
    text.extend(LABEL.iter().copied().map(char::from));
    stack::wiped(|| STANDARD.encode_string(&file[TOR_HEADER.len()..], &mut text));
    SecretText::new(text)
}

/// Parse the key in a text, which may be a whole reply (`250-PrivateKey=ED25519-V3:...`) or
/// command. As in tor, the scalar may be any number: Core Lightning, for example, uses a hash as
/// the scalar.
pub fn parse(text: &[u8]) -> Result<MasterKey, ControlKeyError> {
    let mut found = after_labels(text);
    let rest = found.next().ok_or(ControlKeyError::Damaged)?;
    if found.next().is_some() {
        return Err(ControlKeyError::Several);
    }
    let is_base64 = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    if rest.iter().take_while(is_base64).count() != KEY_CHARS {
        return Err(ControlKeyError::Damaged);
    }
    let mut file = Zeroizing::new(vec![0; TOR_FILE_BYTES]);
    let (header, key) = file.split_at_mut(TOR_HEADER.len());
    header.copy_from_slice(TOR_HEADER);
    stack::wiped(|| STANDARD_NO_PAD.decode_slice(&rest[..KEY_CHARS], key))
        .map_err(|_| ControlKeyError::Damaged)?;
    stack::wiped(|| reduce_scalar(key.try_into().expect("the file ends with 64 bytes")));
    MasterKey::from_tor_file_bytes(&file).map_err(ControlKeyError::Key)
}
