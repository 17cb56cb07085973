//! Reads a service's identity key from arti's key store, which has OpenSSH's format with algorithms
//! of Tor's own (tor-spec, "SSH protocol extensions").
//!
//! The crate `ssh-key` does not wipe its copy of such a key, so only commands may call this.

use std::path::Path;

use ssh_key::PrivateKey;

use super::{ImportError, encoding};
use crate::expanded_key::{Secret, public_key};
use crate::{format, pem};

/// The name of the identity key's file, in the directory `hss/NICKNAME` of the key store.
pub const ARTI_KEY_FILE: &str = "ks_hs_id.ed25519_expanded_private";

/// The algorithm of identity keys, and of blinded keys.
const EXPANDED_ALGORITHM: &str = "ed25519-expanded@spec.torproject.org";

/// Whether `path` names a blinded key of arti's key store. Such a key lies beside the identity key,
/// and only the name of its file tells the two apart.
pub fn is_blinded_arti_key(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"ks_hs_blind_id"))
}

/// Parses a file that has one private key, in OpenSSH's format.
pub(super) fn parse(text: &[u8]) -> Result<Secret, ImportError> {
    let (_, lines) = pem::only_private_key(text)?;
    let body = encoding::collect(lines.iter().copied().flatten(), text.len());
    let bytes = encoding::decode_base64(&body).ok_or(ImportError::DamagedOpenSsh)?;
    let key = PrivateKey::from_bytes(&bytes).map_err(|_| ImportError::DamagedOpenSsh)?;
    if key.algorithm().as_str() != EXPANDED_ALGORITHM {
        return Err(ImportError::NoIdentity("an SSH key, or one of arti's other keys"));
    }
    let pair = key.key_data().other().ok_or(ImportError::DamagedOpenSsh)?;
    let expanded = <&[u8; 64]>::try_from(pair.private.as_ref());
    let secret = Secret::copied_from(expanded.map_err(|_| ImportError::DamagedOpenSsh)?);
    if public_key(&secret) != pair.public.as_ref() {
        return Err(ImportError::DamagedOpenSsh);
    }
    format::check_expanded_key(secret.expose())?;
    Ok(secret)
}
