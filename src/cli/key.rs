//! `rustbalance key`: make, import or show a master key, and derive credentials from one. Never
//! prints a secret.

use std::io::Write;
use std::os::fd::RawFd;
use std::path::Path;
use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::Context;

use super::args::{EXIT_FAILED, KeyArgs, KeyCommand, OpeningArgs, PublishedBy};
use super::passphrase;
use crate::base::clock::rfc3339;
use crate::limits::{CREDENTIALS_FILE_BYTES_MAX, KEY_FILE_BYTES_MAX};
use crate::vault::authorized_clients::AuthorizedClients;
use crate::vault::config::Unlock;
use crate::vault::file;
use crate::vault::sealed::{self, SealTo};
use crate::vault::service::days_left;
use crate::vault::unlock::Unlocker;
use crate::vault::{
    Credentials, Guard, KeyError, KeyFormat, KeyFormatError, MasterKey, OnionAddress, Window,
};

/// Run the command: 0, or 1 with a sentence on stderr.
pub fn run(args: &KeyArgs) -> ExitCode {
    let (mut out, mut err) = (std::io::stdout().lock(), std::io::stderr().lock());
    match execute(&args.command, &args.opening, &mut out, &mut err) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(err, "rustbalance: {error:#}");
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// Why a key under which GoBalance has published is a secret no more.
pub(super) const GOBALANCE_LEAKS: &str = "GoBalance signs with a nonce that everybody can compute \
    where the key is in tor's form (96 bytes): a holder of one of its descriptors can compute \
    the key, and no other program mends that; make a new key with `rustbalance key new FILE` and \
    move to its address";

/// The same of a key that is not in tor's form.
const GOBALANCE_AND_PEM: &str = "GoBalance gives keys away that are in tor's form, and not those \
    in PEM, as this one is; if it has ever had this key in tor's form, make a new key with \
    `rustbalance key new FILE` and move to its address";

/// [`run`], with its output as arguments.
fn execute(
    command: &KeyCommand,
    opening: &OpeningArgs,
    out: &mut impl Write,
    err: &mut impl Write,
) -> anyhow::Result<()> {
    let OpeningArgs { identity, passphrase_fd } = opening;
    let unlock = identity.clone().map_or(Unlock::Prompt, Unlock::Identity);
    let unlocker = || passphrase::unlocker_with(&unlock, *passphrase_fd);
    if let Some(clients) = copied(command).and_then(AuthorizedClients::beside) {
        writeln!(err, "warning: {}", clients.warning()).context("cannot print a warning")?;
    }
    match command {
        KeyCommand::New { file } => new(file, out),
        KeyCommand::Import { source, file, published_by } => {
            let format = import(source, file, out)?;
            told(*published_by, format, err)
        }
        KeyCommand::Seal { source, file, recipient } => {
            seal(source, file, &seal_to(recipient, *passphrase_fd)?)
        }
        KeyCommand::Unseal { file, out } => {
            let (bytes, _) =
                unlocker()?.read(file, CREDENTIALS_FILE_BYTES_MAX).map_err(one_line)?;
            file::create_new(out, &bytes).map_err(one_line)
        }
        KeyCommand::Derive {
            key,
            file,
            periods,
            from,
            period_minutes,
            offset_minutes,
            recipient,
        } => {
            let from = from.unwrap_or_else(SystemTime::now);
            let window = Window::new(from, *periods, *period_minutes, *offset_minutes);
            let window = window.context("there are no time periods at that time")?;
            let (bytes, guard) = unlocker()?.read(key, KEY_FILE_BYTES_MAX).map_err(one_line)?;
            let (key, _) = MasterKey::parse(key, &bytes, guard).map_err(one_line)?;
            derive(&key, file, window, recipient, out)
        }
        KeyCommand::Show { file, published_by } => match show(file, &unlocker()?, out)? {
            Some(format) => told(*published_by, Some(format), err),
            None => Ok(()),
        },
    }
}

/// The file of keys from which a command makes another, with which a service can be run.
fn copied(command: &KeyCommand) -> Option<&Path> {
    match command {
        KeyCommand::Import { source, .. }
        | KeyCommand::Seal { source, .. }
        | KeyCommand::Unseal { file: source, .. }
        | KeyCommand::Derive { key: source, .. } => Some(source),
        KeyCommand::New { .. } | KeyCommand::Show { .. } => None,
    }
}

/// Say whether the descriptors that were published under the key give it away.
fn told(
    published: Option<PublishedBy>,
    format: Option<KeyFormat>,
    err: &mut impl Write,
) -> anyhow::Result<()> {
    let Some(PublishedBy::Gobalance) = published else { return Ok(()) };
    let text = match format {
        Some(KeyFormat::Pem) => GOBALANCE_AND_PEM,
        _ => GOBALANCE_LEAKS,
    };
    writeln!(err, "warning: {text}").context("cannot print a warning")
}

/// `key new`
fn new(file: &Path, out: &mut impl Write) -> anyhow::Result<()> {
    let key = MasterKey::generate();
    key.create_new(file).map_err(one_line)?;
    print(out, &key)
}

/// `key import`: the form that was found; none of a bare seed.
fn import(source: &Path, file: &Path, out: &mut impl Write) -> anyhow::Result<Option<KeyFormat>> {
    let loaded = match MasterKey::load_with_format(source) {
        Err(KeyError::Format { source: KeyFormatError::BareSeed, .. }) => {
            MasterKey::load_seed(source).map(|key| (key, None))
        }
        loaded => loaded.map(|(key, format)| (key, Some(format))),
    };
    let (key, format) = loaded.map_err(one_line)?;
    key.create_new(file).map_err(one_line)?;
    print(out, &key)?;
    Ok(format)
}

/// `key derive`
fn derive(
    key: &MasterKey,
    file: &Path,
    window: Window,
    recipients: &[String],
    out: &mut impl Write,
) -> anyhow::Result<()> {
    let credentials = Credentials::derive(key, window)?;
    match recipients.is_empty() {
        true => credentials.create_new(file).map_err(one_line)?,
        false => {
            let to = SealTo::recipients(recipients)?;
            create_sealed(file, credentials.as_bytes(), &to, credentials.onion_address())?;
        }
    }
    print_window(out, &credentials)
}

/// What a file is sealed to: these recipients, or a passphrase.
fn seal_to(recipients: &[String], fd: Option<RawFd>) -> anyhow::Result<SealTo> {
    Ok(match (recipients, fd) {
        ([], None) => SealTo::Passphrase(passphrase::ask_new()?),
        ([], Some(fd)) => SealTo::Passphrase(passphrase::from_fd(fd)?),
        (_, None) => SealTo::recipients(recipients)?,
        (_, Some(_)) => anyhow::bail!("give recipients or a passphrase, and not both"),
    })
}

/// `key seal`
fn seal(source: &Path, file: &Path, to: &SealTo) -> anyhow::Result<()> {
    let (bytes, guard) = file::read(source, CREDENTIALS_FILE_BYTES_MAX).map_err(one_line)?;
    // A file that could not be used later is refused now.
    let address = match Credentials::is_one(&bytes) {
        true => Credentials::parse(source, bytes.clone(), guard).map(|one| one.onion_address()),
        false => MasterKey::parse(source, &bytes, guard).map(|(key, _)| key.onion_address()),
    };
    create_sealed(file, &bytes, to, address.map_err(one_line)?)
}

/// Write a sealed file, and the address beside it, for a start that cannot open the file.
fn create_sealed(
    file: &Path,
    contents: &[u8],
    to: &SealTo,
    address: OnionAddress,
) -> anyhow::Result<()> {
    let (beside, text) = (file::sealed_address_file(file), format!("{address}\n"));
    if beside.exists() && std::fs::read_to_string(&beside).ok().as_ref() != Some(&text) {
        let beside = beside.display();
        anyhow::bail!(
            "{beside} is there, and is not of this key: remove it, or choose another name"
        );
    }
    file::create_new(file, &sealed::seal(contents, to)?).map_err(one_line)?;
    match beside.exists() {
        true => Ok(()),
        false => file::create_new(&beside, text.as_bytes()).map_err(one_line),
    }
}

/// `key show`: the form of a master key; none of credentials.
fn show(
    file: &Path,
    unlocker: &Unlocker,
    out: &mut impl Write,
) -> anyhow::Result<Option<KeyFormat>> {
    let (bytes, guard) = unlocker.read(file, CREDENTIALS_FILE_BYTES_MAX).map_err(one_line)?;
    if Credentials::is_one(&bytes) {
        let credentials = Credentials::parse(file, bytes, guard).map_err(one_line)?;
        print_window(out, &credentials)?;
        print_guard(out, credentials.guard())?;
        return Ok(None);
    }
    let (key, format) = MasterKey::parse(file, &bytes, guard).map_err(one_line)?;
    print(out, &key)?;
    writeln!(out, "format: {format}").context("cannot print the format")?;
    print_guard(out, key.guard())?;
    Ok(Some(format))
}

/// What keeps others from a file, where its permissions do not.
fn print_guard(out: &mut impl Write, guard: Option<Guard>) -> anyhow::Result<()> {
    match guard.filter(|guard| *guard != Guard::Permissions) {
        Some(guard) => writeln!(out, "guard: {guard}").context("cannot print the guard"),
        None => Ok(()),
    }
}

/// The address of credentials, and how long they last.
fn print_window(out: &mut impl Write, credentials: &Credentials) -> anyhow::Result<()> {
    let window = credentials.window();
    let until = window.until();
    writeln!(
        out,
        "{}\nformat: credentials\nperiods: {} to {}\nuntil: {}\ndays left: {}",
        credentials.onion_address(),
        window.first_number(),
        window.last_number(),
        rfc3339(until),
        days_left(until, SystemTime::now())
    )
    .context("cannot print the window")
}

/// The onion address on a line of its own, so that a script can take it.
fn print(out: &mut impl Write, key: &MasterKey) -> anyhow::Result<()> {
    writeln!(out, "{}", key.onion_address()).context("cannot print the onion address")
}

/// The vault's sentence alone: it has its cause in it already.
fn one_line(error: KeyError) -> anyhow::Error {
    anyhow::Error::msg(error.to_string())
}

#[cfg(test)]
mod tests;
