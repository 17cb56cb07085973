//! `rustbalance key csr`: prints the request that proves an onion name to a certificate authority.

use std::io::Write;
use std::path::Path;

use anyhow::{Context as _, ensure};
use rustbalance_vault::certificate_request::{self, CaNonce};
use rustbalance_vault::unlock::Unlocker;
use rustbalance_vault::{Credentials, MasterKey};

use super::error::one_line;
use crate::limits::CREDENTIALS_FILE_BYTES_MAX;

pub(super) fn print_request(
    key_file: &Path,
    nonce: &CaNonce,
    unlocker: &Unlocker,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    // The limit is that of credentials, so that they get the error below and not "too large".
    let read = unlocker.read(key_file, CREDENTIALS_FILE_BYTES_MAX);
    let (bytes, protection) = read.map_err(one_line)?;
    ensure!(
        !Credentials::is_one(&bytes),
        "{} has credentials, and only the master key can sign the request; run this command where \
         the master key is",
        key_file.display()
    );
    let (key, _) = MasterKey::parse(key_file, &bytes, protection).map_err(one_line)?;
    let request = certificate_request::sign(&key, nonce);
    out.write_all(request.as_bytes()).context("cannot print the request")
}
