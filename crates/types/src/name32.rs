//! [`Name32`], an identifier or nonce of 32 bytes that is serialized as hexadecimal text.

use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};

/// An identifier of 32 bytes, such as a blinded key, the identity of a cluster's machine, or the ID
/// of a ticket for joining a cluster.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub struct Name32(pub [u8; 32]);

impl From<Name32> for String {
    fn from(name: Name32) -> String {
        HEXLOWER_PERMISSIVE.encode(&name.0)
    }
}

/// The error for a text that is not 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not 32 bytes in hexadecimal")]
pub struct NotHex32;

impl TryFrom<String> for Name32 {
    type Error = NotHex32;

    fn try_from(text: String) -> Result<Name32, Self::Error> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| NotHex32)?;
        bytes.try_into().map(Name32).map_err(|_| NotHex32)
    }
}
