//! `rustbalance key csr`: prints a certificate signing request that proves control of an onion
//! address to a certificate authority.

use std::io::Write;
use std::path::Path;

use anyhow::ensure;
use rustbalance_vault::certificate_request::{self, CaNonce};
use rustbalance_vault::unlock::Unlocker;
use rustbalance_vault::{Credentials, MasterKey};

use super::files;
use crate::errors::Context as _;
use crate::limits::CREDENTIALS_FILE_BYTES_MAX;

/// Prints a request with the certificate authority's `nonce`, signed by the master key in
/// `key_file`. `unlocker` decrypts that file if it is encrypted.
pub(super) fn print_request(
    key_file: &Path,
    nonce: &CaNonce,
    unlocker: &Unlocker,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    // The file may hold credentials (keys derived from the master key) by mistake. Use their larger
    // size limit, so that such a file gets the error below instead of "too large".
    let (bytes, protection) = files::open(key_file, CREDENTIALS_FILE_BYTES_MAX, unlocker)?;
    ensure!(
        !Credentials::is_one(&bytes),
        "{} has credentials, and only the master key can sign the request; run this command where \
         the master key is",
        key_file.display()
    );
    let (key, _) = MasterKey::parse(key_file, &bytes, protection)?;
    let request = certificate_request::sign(&key, nonce);
    out.write_all(request.as_bytes()).context("cannot print the request")
}
