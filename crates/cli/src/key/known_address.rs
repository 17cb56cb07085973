//! Compares a key with the onion address that is known for it. Most forms of a key have no
//! checksum, so a damaged key is simply the key of another address.

use std::path::Path;

use anyhow::ensure;
use rustbalance_vault::{OnionAddress, import};

use super::search::{TOR_KEY_FILE, address_in_name};
use super::service_directory::{HOSTNAME_FILE, read_small_file};
use crate::importers::escape::printable_path;

/// The file in a `HiddenServiceDir` that has the public key.
const PUBLIC_KEY_FILE: &str = "hs_ed25519_public_key";

/// The addresses that a key should have, each with the place that states it.
#[derive(Default)]
pub(super) struct KnownAddresses(Vec<(OnionAddress, String)>);

impl KnownAddresses {
    /// The address of the option `--address`.
    pub(super) fn stated(address: OnionAddress) -> KnownAddresses {
        KnownAddresses(vec![(address, "--address".to_owned())])
    }

    /// The address in the name of `key_file`, or else those in tor's files beside it.
    pub(super) fn beside(key_file: &Path) -> KnownAddresses {
        if let Some(address) = address_in_name(key_file) {
            return KnownAddresses(vec![(address, "its name".to_owned())]);
        }
        let read = |name: &str| {
            let path = key_file.with_file_name(name);
            let (bytes, _) = read_small_file(&path).ok()?;
            let address = import::address_in_public_file(&bytes)
                .or_else(|| str::from_utf8(&bytes).ok()?.trim().parse().ok())?;
            Some((address, printable_path(&path)))
        };
        KnownAddresses([HOSTNAME_FILE, PUBLIC_KEY_FILE].into_iter().filter_map(read).collect())
    }

    /// As [`Self::beside`], but ignores tor's files unless `key_file` is tor's too.
    pub(super) fn of(key_file: &Path) -> KnownAddresses {
        if key_file.ends_with(TOR_KEY_FILE) || address_in_name(key_file).is_some() {
            KnownAddresses::beside(key_file)
        } else {
            KnownAddresses::default()
        }
    }

    pub(super) fn first(&self) -> Option<OnionAddress> {
        self.0.first().map(|(address, _)| *address)
    }

    /// Fails unless each known address is `address`, that of the key in `key_file`.
    pub(super) fn check(&self, key_file: &Path, address: OnionAddress) -> anyhow::Result<()> {
        for (known, place) in &self.0 {
            ensure!(
                *known == address,
                "key {}: it is the key of {address}, and not of the address in {place}, {known}; \
                 copy the key again from its backup; if the key is right, import its file with \
                 its address as --address",
                printable_path(key_file)
            );
        }
        Ok(())
    }
}
