//! `rustbalance key`: makes, imports, shows, seals and unseals a service's master key, derives
//! credentials from it, and signs a certificate request with it. Never prints a secret.
//!
//! A *sealed* file is encrypted in age's format. *Credentials* let a machine publish descriptors
//! without the master key, but only for a range of time periods, their *window*.

pub(crate) mod argument;
mod csr;
mod files;
mod known_address;
mod search;
pub(crate) mod service_directory;

use std::io::{IsTerminal as _, Write};
use std::os::fd::{AsFd as _, RawFd};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand, ValueEnum, value_parser};
use rustbalance_types::bounded_file::read_text;
use rustbalance_types::clock::{self, rfc3339, unix_seconds};
use rustbalance_types::{secret, shell, trusted_group};
use rustbalance_vault::authorized_clients::AuthorizedClients;
use rustbalance_vault::certificate_request::CaNonce;
use rustbalance_vault::config::Unlock;
use rustbalance_vault::import::{self, ARTI_KEY_FILE};
use rustbalance_vault::sealed::{self, Opener, Passphrase, SealTo};
use rustbalance_vault::service::days_left;
use rustbalance_vault::unlock::Unlocker;
use rustbalance_vault::{
    Credentials, FileProtection, KeyError, KeyFormat, MasterKey, OnionAddress, Window, file,
};
use zeroize::Zeroizing;

use self::known_address::KnownAddresses;
use self::search::TOR_KEY_FILE;
use self::service_directory::ServiceDirectory;
use crate::args::EXIT_FAILED;
use crate::errors::Context as _;
use crate::importers::AUTHORIZED_CLIENTS;
use crate::limits::{
    CREDENTIALS_FILE_BYTES_MAX, CREDENTIALS_PERIODS_MAX, KEY_FILE_BYTES_MAX, LINE_FILE_BYTES_MAX,
    PERIOD_MINUTES_MAX, PERIOD_MINUTES_MIN,
};
use crate::output::{Stderr, Stdout};
use crate::passphrase;
use crate::service_user::ServiceUser;

/// Arguments of `key`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    rustbalance key new master.key\n  \
    rustbalance key import /var/lib/tor/site site/master.key\n  \
    rustbalance key import /var/lib/arti/keystore/hss/site master.key\n  \
    rustbalance key import - master.key < reply-of-add-onion\n  \
    rustbalance key import onionbalance.pem master.key\n  \
    rustbalance key show master.key\n  \
    rustbalance key show --published-by gobalance master.key\n  \
    rustbalance key derive master.key main.periods --periods 30\n  \
    rustbalance key csr master.key --nonce 5f0c1e9ab7d24c6683e1a0f4d9b2\n  \
    rustbalance key seal master.key sealed.key\n  \
    rustbalance key unseal sealed.key master.key\n\n\
    A key file must belong to the user who runs RustBalance or root, have mode 0600, and no other\n\
    user may write to any directory on the way to it; secrets that systemd, Kubernetes or Docker\n\
    mount are read as well. Existing files are never overwritten; importing the same key\n\
    again succeeds.")]
pub(crate) struct KeyArgs {
    /// What opens a key that is sealed
    #[command(flatten)]
    pub(crate) opening: OpeningArgs,

    /// The number of a group that may share the files, as trusted_group in a configuration
    #[arg(long, value_name = "GID", global = true)]
    pub(crate) trusted_group: Option<u32>,

    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: KeySubcommand,
}

/// What opens a sealed key; without any of these, the passphrase is asked for.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct OpeningArgs {
    /// For a sealed key: the file of age-keygen that opens it
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "passphrase_fd")]
    pub(crate) identity: Option<PathBuf>,
    /// Read the passphrase from this file descriptor
    #[arg(long, value_name = "N", global = true)]
    pub(crate) passphrase_fd: Option<std::os::fd::RawFd>,
}

/// The subcommands of `key`.
#[derive(Debug, Subcommand)]
pub(crate) enum KeySubcommand {
    /// Make a new key and print its onion address
    New {
        /// The file to make
        file: PathBuf,
    },
    /// Copy a key of tor, arti, OnionBalance or the control port into a new file; also a seed, and
    /// hex or base64 of any of these
    ///
    /// Root may copy from a directory of another user, such as a HiddenServiceDir. The directory of
    /// the new file is then made if necessary, and the service's authorized_clients are copied into
    /// it.
    Import {
        /// The key's file, or a directory that holds one key; - for standard input
        source: PathBuf,
        /// The file to make, in tor's form
        file: PathBuf,
        /// The onion address that the key must have
        #[arg(long, value_name = "ONION")]
        address: Option<OnionAddress>,
        /// The program that has used the key; warns if its descriptors leak the key
        #[arg(long, value_name = "PROGRAM")]
        published_by: Option<PublishedBy>,
    },
    /// Derive credentials that let a node publish for some days without the master key;
    /// needs no network
    Derive {
        /// The master key
        key: PathBuf,
        /// The file to make
        file: PathBuf,
        /// For how many time periods: days on the public network
        #[arg(long, value_name = "N", value_parser = value_parser!(u32)
            .range(1..=i64::from(CREDENTIALS_PERIODS_MAX)))]
        periods: u32,
        /// From this day on, as in 2026-01-31, or from a time, as in 2026-01-31T12:00:00Z; from now
        /// on unless given. The period before is added, since it is published as well
        #[arg(long, value_name = "DATE", value_parser = parse_date)]
        from: Option<SystemTime>,
        /// Minutes of a time period (the consensus's hsdir_interval)
        #[arg(long, value_name = "N", default_value_t = 1440, value_parser = value_parser!(u32)
            .range(i64::from(PERIOD_MINUTES_MIN)..=i64::from(PERIOD_MINUTES_MAX)))]
        period_minutes: u32,
        /// Minutes from midnight to the beginning of a time period: twelve voting intervals
        #[arg(long, value_name = "N", default_value_t = 720, value_parser = value_parser!(u32)
            .range(0..=i64::from(PERIOD_MINUTES_MAX)))]
        offset_minutes: u32,
        /// Seal them to this recipient (age1pq1... or age1...); may be given several times
        #[arg(long, value_name = "RECIPIENT")]
        recipient: Vec<String>,
    },
    /// Encrypt a key or credentials in age's format: with a passphrase, or to recipients
    Seal {
        /// The key or the credentials
        source: PathBuf,
        /// The file to make
        file: PathBuf,
        /// Encrypt to this age recipient (age1pq1... or age1...); may be given several times
        #[arg(long, value_name = "RECIPIENT")]
        recipient: Vec<String>,
    },
    /// Decrypt a sealed key or sealed credentials
    Unseal {
        /// The sealed file
        file: PathBuf,
        /// The file to make
        out: PathBuf,
    },
    /// Print the onion address and the format of a key, or when credentials expire; never a secret
    Show {
        /// The key to read
        file: PathBuf,
        /// The program that has used the key; warns if its descriptors leak the key
        #[arg(long, value_name = "PROGRAM")]
        published_by: Option<PublishedBy>,
    },
    /// Print the signed request that proves an onion name to a certificate authority
    Csr {
        /// The master key
        key: PathBuf,
        /// The authority's nonce: 8 to 128 bytes
        #[arg(long, value_name = "HEX")]
        nonce: CaNonce,
    },
}

/// A program that may have given a key away. A key does not say who has published under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum PublishedBy {
    /// GoBalance, which signed with a nonce that is no secret.
    Gobalance,
}

/// Parses a date, or a date with a time, in UTC. A date alone means its midnight.
fn parse_date(text: &str) -> Result<SystemTime, String> {
    let timestamp = if text.contains('T') { text.to_owned() } else { format!("{text}T00:00:00Z") };
    let seconds = unix_seconds(&timestamp)
        .ok_or("write a day as in 2026-01-31, or a time as in 2026-01-31T12:00:00Z")?;
    Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
}

/// Runs `rustbalance key`. Exits with 0, or with 1 after an error message.
pub(crate) fn run(args: &KeyArgs) -> ExitCode {
    let mut err = Stderr;
    if let Some(group) = args.trusted_group {
        trusted_group::set(group);
    }
    match execute(&args.command, &args.opening, &mut Stdout, &mut err) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(err, "rustbalance: {error}");
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// The warning for a key in tor's format that GoBalance has used to sign descriptors.
pub(crate) const GOBALANCE_LEAKS: &str = "GoBalance signs with a nonce that everybody can compute \
    where the key is in tor's form (96 bytes): a holder of one of its descriptors can compute \
    the key, and no other program mends that; make a new key with `rustbalance key new FILE` and \
    move to its address";

/// The warning for a key in PEM format that GoBalance has used to sign descriptors.
const GOBALANCE_AND_PEM: &str = "GoBalance gives keys away that are in tor's form, and not those \
    in PEM, as this one is; if it has ever had this key in tor's form, make a new key with \
    `rustbalance key new FILE` and move to its address";

fn execute(
    command: &KeySubcommand,
    opening: &OpeningArgs,
    out: &mut impl Write,
    err: &mut impl Write,
) -> anyhow::Result<()> {
    let unlocker = || make_unlocker(opening);
    if let Some(clients) = source_file(command).and_then(AuthorizedClients::find_next_to) {
        writeln!(err, "warning: {}", clients.warning()).context("cannot print a warning")?;
    }
    match command {
        KeySubcommand::New { file } => create_key(file, out),
        KeySubcommand::Import { source, file, address, published_by } => {
            let format = import(source, file, *address, out, err)?;
            warn_of_leak(*published_by, format, err)
        }
        KeySubcommand::Seal { source, file, recipient } => {
            let passphrase = new_passphrase(recipient, opening.passphrase_fd)?;
            let to = match &passphrase {
                Some(passphrase) => SealTo::Passphrase(passphrase.clone()),
                None => SealTo::recipients(recipient)?,
            };
            let contents = seal(source, file, &to)?;
            let advice =
                || format!("{} does not open, so keep {}", file.display(), source.display());
            verify_sealed_file(file, &contents, passphrase, opening, err).with_context(advice)
        }
        KeySubcommand::Unseal { file, out } => {
            let (bytes, protection) = files::open(file, CREDENTIALS_FILE_BYTES_MAX, &unlocker()?)?;
            // Root writes nothing that the service has supplied, unless it is a key.
            if ServiceUser::of_key_file(file) != ServiceUser::Current {
                address_of(file, &bytes, protection)?;
            }
            files::create(out, &bytes)
        }
        KeySubcommand::Derive {
            key,
            file,
            periods,
            from,
            period_minutes,
            offset_minutes,
            recipient,
        } => {
            let from = from.unwrap_or_else(clock::wall);
            let window = Window::new(from, *periods, *period_minutes, *offset_minutes);
            let window = window.context("there are no time periods at that time")?;
            let (bytes, protection) = files::open(key, KEY_FILE_BYTES_MAX, &unlocker()?)?;
            let (key, _) = MasterKey::parse(key, &bytes, protection)?;
            derive(&key, file, window, recipient, out)
        }
        KeySubcommand::Show { file, published_by } => match show(file, &unlocker()?, out)? {
            Some(format) => warn_of_leak(*published_by, Some(format), err),
            None => Ok(()),
        },
        KeySubcommand::Csr { key, nonce } => csr::print_request(key, nonce, &unlocker()?, out),
    }
}

/// Returns an [`Unlocker`] that decrypts sealed files with the age identity or the passphrase from
/// `opening`. If `opening` has neither, the unlocker prompts for the passphrase.
fn make_unlocker(opening: &OpeningArgs) -> anyhow::Result<Unlocker> {
    let unlock = opening.identity.clone().map_or(Unlock::Prompt, Unlock::Identity);
    passphrase::unlocker(&unlock, opening.passphrase_fd)
}

/// Returns the key file that the command copies or derives from. Authorized clients that are stored
/// next to that file are not copied, so the caller warns about them. Returns `None` if the command
/// has no source file, or if it imports a whole directory.
fn source_file(command: &KeySubcommand) -> Option<&Path> {
    match command {
        // A directory's clients are copied with its key.
        KeySubcommand::Import { source, .. } if source.is_dir() => None,
        KeySubcommand::Import { source, .. }
        | KeySubcommand::Seal { source, .. }
        | KeySubcommand::Unseal { file: source, .. }
        | KeySubcommand::Derive { key: source, .. } => Some(source),
        KeySubcommand::New { .. } | KeySubcommand::Show { .. } | KeySubcommand::Csr { .. } => None,
    }
}

/// Warns if GoBalance has used the key, because GoBalance's descriptors can reveal it.
fn warn_of_leak(
    published_by: Option<PublishedBy>,
    format: Option<KeyFormat>,
    err: &mut impl Write,
) -> anyhow::Result<()> {
    let Some(PublishedBy::Gobalance) = published_by else { return Ok(()) };
    let text = match format {
        Some(KeyFormat::Pem) => GOBALANCE_AND_PEM,
        _ => GOBALANCE_LEAKS,
    };
    writeln!(err, "warning: {text}").context("cannot print a warning")
}

/// Runs `key new`.
fn create_key(file: &Path, out: &mut impl Write) -> anyhow::Result<()> {
    let key = MasterKey::generate();
    files::create(file, &key.to_tor_file_bytes())?;
    print_address(out, &key)
}

/// Runs `key import`. Returns the source's format, as [`import::parse`] does.
fn import(
    source: &Path,
    file: &Path,
    address: Option<OnionAddress>,
    out: &mut impl Write,
    err: &mut impl Write,
) -> anyhow::Result<Option<KeyFormat>> {
    if !source.is_dir() {
        let (key, format) = read_key(source, address)?;
        files::create(file, &key.to_tor_file_bytes())?;
        print_address(out, &key)?;
        return Ok(format);
    }
    let directory = ServiceDirectory::find(source)?;
    let stated = address.map(KnownAddresses::stated).unwrap_or_default();
    stated.check(source, directory.key.onion_address())?;
    directory.write(file)?;
    print_address(out, &directory.key)?;
    if !directory.clients.is_empty() {
        writeln!(
            err,
            "note: this is a private service; its clients ({}) are copied to {}, which `directory` \
             in [service.clients] has to name",
            directory.clients.len(),
            file.with_file_name(AUTHORIZED_CLIENTS).display()
        )
        .context("cannot print a note")?;
    }
    Ok(directory.format)
}

/// Reads a key in any format from a file, or from standard input if `source` is `-`. Also returns
/// the format, as [`import::parse`] does. The key must have `address`, or else the address that
/// is known beside the file.
pub(crate) fn read_key(
    source: &Path,
    address: Option<OnionAddress>,
) -> anyhow::Result<(MasterKey, Option<KeyFormat>)> {
    anyhow::ensure!(
        !import::is_blinded_arti_key(source),
        "key {}: this is the blinded key of one time period; give {ARTI_KEY_FILE} beside it",
        source.display()
    );
    // If a file with the name `-` exists, that file is read.
    let is_stdin = source == Path::new("-") && source.symlink_metadata().is_err();
    let (bytes, _) = if is_stdin {
        if std::io::stdin().is_terminal() {
            eprintln!("Paste the key, and press Enter and then Ctrl-D.");
        }
        // Bypass the buffer of `Stdin`, which would keep a copy of the key.
        let input = std::io::stdin().as_fd().try_clone_to_owned().map(std::fs::File::from);
        let bytes = input.and_then(|input| secret::read(input, KEY_FILE_BYTES_MAX + 1));
        (bytes.context("cannot read standard input")?, FileProtection::Permissions)
    } else {
        files::read(source, KEY_FILE_BYTES_MAX, |error| match &error {
            KeyError::Exposed { path, .. }
                if path.ends_with(TOR_KEY_FILE) || path.ends_with(ARTI_KEY_FILE) =>
            {
                anyhow::anyhow!("{error}; for a key of another user, give its directory as root")
            }
            _ => error.into(),
        })?
    };
    anyhow::ensure!(
        bytes.len() <= KEY_FILE_BYTES_MAX,
        "standard input has more than {KEY_FILE_BYTES_MAX} bytes; give one key"
    );
    let known = match address {
        Some(address) => KnownAddresses::stated(address),
        None if is_stdin => KnownAddresses::default(),
        None => KnownAddresses::beside(source),
    };
    let (key, format) = import::parse(&bytes, known.first())
        .with_context(|| format!("key {}", source.display()))?;
    known.check(source, key.onion_address())?;
    Ok((key, format))
}

/// Runs `key derive`: writes the credentials for `window` to `file`. Seals them if `recipients`
/// (age public keys) are given.
fn derive(
    key: &MasterKey,
    file: &Path,
    window: Window,
    recipients: &[String],
    out: &mut impl Write,
) -> anyhow::Result<()> {
    let credentials = Credentials::derive(key, window)?;
    if recipients.is_empty() {
        files::create(file, credentials.as_bytes())?;
    } else {
        let to = SealTo::recipients(recipients)?;
        create_sealed(file, credentials.as_bytes(), &to, credentials.onion_address())?;
    }
    print_credentials(out, &credentials)
}

/// Returns the passphrase for a new sealed file; `None` if there are age `recipients` instead. The
/// passphrase is read from `fd`, or else asked for.
fn new_passphrase(recipients: &[String], fd: Option<RawFd>) -> anyhow::Result<Option<Passphrase>> {
    Ok(match (recipients, fd) {
        ([], None) => Some(passphrase::ask_new()?),
        ([], Some(fd)) => Some(passphrase::from_fd(fd)?),
        (_, None) => None,
        (_, Some(_)) => anyhow::bail!("give recipients or a passphrase, and not both"),
    })
}

/// Runs `key seal`: writes an encrypted copy of the key or the credentials in `source` to `file`.
/// Returns the plain contents.
fn seal(source: &Path, file: &Path, to: &SealTo) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let (bytes, protection) = files::read(source, CREDENTIALS_FILE_BYTES_MAX, Into::into)?;
    // Parse the contents first, so that an unusable file is refused before it is sealed.
    let address = address_of(source, &bytes, protection)?;
    KnownAddresses::of(source).check(source, address)?;
    create_sealed(file, &bytes, to, address)?;
    Ok(bytes)
}

/// Returns the onion address of the key or the credentials in `bytes`, the contents of `path`.
fn address_of(
    path: &Path,
    bytes: &Zeroizing<Vec<u8>>,
    protection: FileProtection,
) -> anyhow::Result<OnionAddress> {
    let address = if Credentials::is_one(bytes) {
        Credentials::parse(path, bytes.clone(), protection)
            .map(|credentials| credentials.onion_address())
    } else {
        MasterKey::parse(path, bytes, protection).map(|(key, _)| key.onion_address())
    };
    address.map_err(Into::into)
}

/// Checks that the sealed `file` decrypts to `contents`, because the operator removes the plain key
/// next. A file without a `passphrase` can be opened only with `--identity`.
fn verify_sealed_file(
    file: &Path,
    contents: &[u8],
    passphrase: Option<Passphrase>,
    opening: &OpeningArgs,
    err: &mut impl Write,
) -> anyhow::Result<()> {
    let opened = match passphrase {
        Some(passphrase) => {
            let (sealed, _) = files::read(file, CREDENTIALS_FILE_BYTES_MAX, Into::into)?;
            Opener::Passphrase(passphrase).open(&sealed)?
        }
        None if opening.identity.is_some() => {
            let read =
                |unlocker: Unlocker| files::open(file, CREDENTIALS_FILE_BYTES_MAX, &unlocker);
            match make_unlocker(opening).and_then(read) {
                Ok((opened, _)) => opened,
                // The file may be meant for another machine, whose identity is not here.
                Err(error) => {
                    let advice = "keep the plain key, since the sealed one does not open here";
                    let _ = writeln!(err, "warning: {advice}: {error}");
                    return Ok(());
                }
            }
        }
        None => {
            let command = format!("`rustbalance key show --identity FILE {}`", shell::path(file));
            // The file is sealed, whether or not the note can be printed.
            let _ =
                writeln!(err, "note: keep the plain key until {command} has opened the sealed one");
            return Ok(());
        }
    };
    anyhow::ensure!(**opened == *contents, "it has other contents");
    Ok(())
}

/// Writes a sealed file, and next to it a plain file with the onion address. The service reads the
/// address from there if it starts before the key is decrypted.
fn create_sealed(
    file: &Path,
    contents: &[u8],
    to: &SealTo,
    address: OnionAddress,
) -> anyhow::Result<()> {
    let sealed = sealed::seal(contents, to)?;
    ServiceUser::of_key_file(file).run((file, sealed, address), |(file, sealed, address)| {
        write_with_address(file, &sealed, address)
    })
}

fn write_with_address(file: &Path, sealed: &[u8], address: OnionAddress) -> anyhow::Result<()> {
    let address_file = file::sealed_address_file(file);
    let text = format!("{address}\n");
    if address_file.exists()
        && read_text(&address_file, LINE_FILE_BYTES_MAX).ok().as_ref() != Some(&text)
    {
        let address_file = address_file.display();
        anyhow::bail!(
            "{address_file} exists and belongs to another key; remove it, or choose another name"
        );
    }
    file::create_new(file, sealed)?;
    if address_file.exists() {
        Ok(())
    } else {
        file::create_new(&address_file, text.as_bytes()).map_err(Into::into)
    }
}

/// Runs `key show`. Returns the format of a master key, or `None` for credentials.
fn show(
    file: &Path,
    unlocker: &Unlocker,
    out: &mut impl Write,
) -> anyhow::Result<Option<KeyFormat>> {
    let (bytes, protection) = files::open(file, CREDENTIALS_FILE_BYTES_MAX, unlocker)?;
    if Credentials::is_one(&bytes) {
        let credentials = Credentials::parse(file, bytes, protection)?;
        print_credentials(out, &credentials)?;
        print_protection(out, credentials.file_protection())?;
        return Ok(None);
    }
    let (key, format) = MasterKey::parse(file, &bytes, protection)?;
    KnownAddresses::of(file).check(file, key.onion_address())?;
    print_address(out, &key)?;
    writeln!(out, "format: {format}").context("cannot print the format")?;
    print_protection(out, key.file_protection())?;
    Ok(Some(format))
}

/// Prints how a key file is protected from other users. Prints nothing if plain file permissions
/// protect it.
fn print_protection(
    out: &mut impl Write,
    protection: Option<FileProtection>,
) -> anyhow::Result<()> {
    match protection.filter(|protection| *protection != FileProtection::Permissions) {
        Some(protection) => {
            writeln!(out, "guard: {protection}").context("cannot print the file's protection")
        }
        None => Ok(()),
    }
}

/// Prints the credentials' address, time periods and expiry.
fn print_credentials(out: &mut impl Write, credentials: &Credentials) -> anyhow::Result<()> {
    let window = credentials.window();
    let until = window.until();
    writeln!(
        out,
        "{}\nformat: credentials\nperiods: {} to {}\nuntil: {}\ndays left: {}",
        credentials.onion_address(),
        window.first_number(),
        window.last_number(),
        rfc3339(until),
        days_left(until, clock::wall())
    )
    .context("cannot print the window")
}

/// Prints the onion address on a line of its own, for scripts.
fn print_address(out: &mut impl Write, key: &MasterKey) -> anyhow::Result<()> {
    writeln!(out, "{}", key.onion_address()).context("cannot print the onion address")
}

#[cfg(test)]
mod tests;
