//! Tells which keys a file holds, from its bytes alone. Decrypts nothing.

use std::path::Path;

use zeroize::Zeroizing;

use crate::format::{is_placeholder, is_sealed};
use crate::{Credentials, FileProtection, MasterKey, OnionAddress};

/// The keys in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyContents {
    /// The plain master key of this address.
    Master(OnionAddress),
    /// Plain credentials for this address.
    Credentials(OnionAddress),
    /// A master key or credentials, encrypted.
    Sealed,
    /// None: the file stands for keys that are in memory only.
    Placeholder,
}

impl KeyContents {
    /// Returns `None` for any other file, and for a damaged one.
    pub fn of(bytes: &[u8]) -> Option<KeyContents> {
        if is_placeholder(bytes.trim_ascii_start()) {
            Some(KeyContents::Placeholder)
        } else if is_sealed(bytes) {
            Some(KeyContents::Sealed)
        } else if Credentials::is_one(bytes) {
            let credentials = Credentials::from_bytes(Zeroizing::new(bytes.to_vec())).ok()?;
            Some(KeyContents::Credentials(credentials.onion_address()))
        } else {
            let (key, _) =
                MasterKey::parse(Path::new(""), bytes, FileProtection::Permissions).ok()?;
            Some(KeyContents::Master(key.onion_address()))
        }
    }
}
