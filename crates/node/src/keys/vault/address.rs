//! The stored onion address of a service.
//!
//! A service that starts with locked keys still needs its onion address, for its introduction
//! points and its status. So the address is stored in the state directory when the keys are first
//! opened.

use std::path::{Path, PathBuf};

use rustbalance_types::bounded_file::read_text;
use rustbalance_types::whole_file;
use rustbalance_vault::OnionAddress;
use rustbalance_vault::file::sealed_address_file;

use crate::limits::LINE_FILE_BYTES_MAX;

/// The file that stores the address of a service with sealed keys.
pub(crate) fn address_file(state_dir: &Path, service: &str) -> PathBuf {
    state_dir.join(format!("address-{service}"))
}

/// Reads the onion address in `file`, if it has one.
pub(crate) fn read_address(file: &Path) -> Option<OnionAddress> {
    read_text(file, LINE_FILE_BYTES_MAX).ok()?.trim().parse().ok()
}

/// Store the onion address of the key file `sealed`, for a later start that cannot open it. If an
/// address file next to the keys holds a different address, it belongs to earlier keys, and is
/// overwritten.
pub(super) fn save_address(state_dir: &Path, service: &str, sealed: &Path, address: OnionAddress) {
    let text = format!("{address}\n");
    let next_to_keys = Some(sealed_address_file(sealed)).filter(|file| file.exists());
    let files = next_to_keys.into_iter().chain([address_file(state_dir, service)]);
    let is_up_to_date =
        |file: &PathBuf| read_text(file, LINE_FILE_BYTES_MAX).is_ok_and(|stored| stored == text);
    for file in files.filter(|file| !is_up_to_date(file)) {
        if let Err(error) = whole_file::replace(&file, text.as_bytes()) {
            tracing::warn!("cannot write {}: {error}; a locked start needs it", file.display());
        }
    }
}
