//! Reads and makes the files of `rustbalance key`. For root, a child process with the service's
//! user does that where the file is the service's. So one command can take a key from the state
//! directory to root's home, or the other way, and no link of that user leads root anywhere.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustbalance_types::secret::SecretText;
use rustbalance_vault::unlock::Unlocker;
use rustbalance_vault::{FileProtection, KeyError, file};
use zeroize::Zeroizing;

use crate::service_user::ServiceUser;

/// The contents of a key file, and how the file is protected.
type KeyFileContents = (Zeroizing<Vec<u8>>, FileProtection);

/// Reads a file of keys. `explain` words the error.
pub(super) fn read(
    path: &Path,
    bytes_max: usize,
    explain: fn(KeyError) -> anyhow::Error,
) -> anyhow::Result<KeyFileContents> {
    let user = ServiceUser::of_key_file(path);
    if user == ServiceUser::Current {
        return file::read(path, bytes_max).map_err(explain);
    }
    let text = user.run((path, bytes_max, explain), |(path, bytes_max, explain)| {
        let (bytes, _) = file::read(path, bytes_max).map_err(explain)?;
        Ok(SecretText::new(STANDARD.encode(bytes)))
    })?;
    Ok((Zeroizing::new(STANDARD.decode(text.expose())?), FileProtection::Permissions))
}

/// Reads a file of keys, and decrypts it if it is sealed.
pub(super) fn open(
    path: &Path,
    bytes_max: usize,
    unlocker: &Unlocker,
) -> anyhow::Result<KeyFileContents> {
    let (bytes, protection) = read(path, bytes_max, Into::into)?;
    Ok((unlocker.decrypt(path, bytes)?, protection))
}

/// Writes a new file of keys, unless the file has these contents already.
pub(super) fn create(path: &Path, contents: &[u8]) -> anyhow::Result<()> {
    let input = (path, Zeroizing::new(contents.to_vec()));
    ServiceUser::of_key_file(path).run(input, |(path, contents)| {
        if has_contents(path, &contents) {
            return Ok(());
        }
        file::create_new(path, &contents).map_err(Into::into)
    })
}

/// Whether `path` is a well-protected file of keys with these contents.
pub(super) fn has_contents(path: &Path, contents: &[u8]) -> bool {
    file::read(path, contents.len()).is_ok_and(|(bytes, _)| *bytes == contents)
}
