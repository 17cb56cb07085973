//! `rustbalance key csr`: prints the request that proves an onion name to a certificate authority.

use std::io::Write;

use anyhow::{Context as _, ensure};
use rustbalance_vault::{Credentials, MasterKey, certificate_request};

use super::{one_line, unlocker};
use crate::args::CsrArgs;
use crate::limits::CREDENTIALS_FILE_BYTES_MAX;

pub(super) fn execute(args: &CsrArgs, out: &mut impl Write) -> anyhow::Result<()> {
    // With the limit of credentials, so that they are refused as what they are.
    let read = unlocker(&args.opening)?.read(&args.key, CREDENTIALS_FILE_BYTES_MAX);
    let (bytes, protection) = read.map_err(one_line)?;
    ensure!(
        !Credentials::is_one(&bytes),
        "{} has credentials, and only the master key can sign the request; run this command where \
         the master key is",
        args.key.display()
    );
    let (key, _) = MasterKey::parse(&args.key, &bytes, protection).map_err(one_line)?;
    let request = certificate_request::sign(&key, &args.nonce);
    out.write_all(request.as_bytes()).context("cannot print the request")
}
