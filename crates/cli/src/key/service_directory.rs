//! Imports a service's directory for `key import` and `import torrc --install`. Copies the key and
//! also the authorized clients, so that a private service is not mistaken for a public one.
//!
//! The directory may belong to tor's user. The key file must have the same owner as the directory,
//! so that root never copies a key that tor could not read. Nothing in the directory is changed.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, Metadata};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::{anyhow, ensure};
use rustbalance_types::bounded_file;
use rustbalance_types::secret;
use rustbalance_types::shell;
use rustbalance_vault::client_keys::{self, ClientFile};
use rustbalance_vault::{KeyError, KeyFormat, MasterKey, OnionAddress, file, import};
use zeroize::Zeroizing;

use super::files::has_contents;
use super::known_address::KnownAddresses;
use super::search::{PERMISSION_ADVICE, TOR_KEY_FILE, check_unwritable, find_key, tors_key};
use crate::errors::Context as _;
use crate::importers::escape::printable_path;
use crate::importers::{AUTHORIZED_CLIENTS, client_files};
use crate::limits::KEY_FILE_BYTES_MAX;
use crate::service_user::ServiceUser;

/// The file in a `HiddenServiceDir` that has the onion address.
pub(super) const HOSTNAME_FILE: &str = "hostname";

/// The contents of a `HiddenServiceDir` that are copied.
pub(crate) struct ServiceDirectory {
    /// The service's master key.
    pub key: MasterKey,
    /// The format of the key's file, as [`import::parse`] returns it.
    pub format: Option<KeyFormat>,
    /// The authorized clients.
    pub clients: Vec<ClientFile>,
}

impl ServiceDirectory {
    /// Reads and validates the key and the authorized clients in a `HiddenServiceDir`.
    pub(crate) fn read(directory: &Path) -> anyhow::Result<ServiceDirectory> {
        let key_file = tors_key(directory)?.with_context(|| {
            let shown = printable_path(directory);
            format!("{shown} has no {TOR_KEY_FILE}; give a HiddenServiceDir of tor")
        })?;
        check_unwritable(directory)?;
        ServiceDirectory::read_with_key(directory, &key_file)
    }

    /// Like [`Self::read`], for the only key of any program in or below `source`.
    pub(super) fn find(source: &Path) -> anyhow::Result<ServiceDirectory> {
        let key_file = find_key(source)?;
        ServiceDirectory::read_with_key(key_file.parent().unwrap_or(source), &key_file)
    }

    fn read_with_key(directory: &Path, key_file: &Path) -> anyhow::Result<ServiceDirectory> {
        let (key, format) = read_master_key(directory, key_file)?;
        let clients_dir = directory.join(AUTHORIZED_CLIENTS);
        let clients = client_files(directory).map_err(|error| match error.listing_error() {
            Some(cause) => {
                anyhow!(
                    "cannot list {}: {cause}; {PERMISSION_ADVICE}",
                    printable_path(&clients_dir)
                )
            }
            None => anyhow!("{error}"),
        })?;
        Ok(ServiceDirectory { key, format, clients })
    }

    /// Writes the key to `key_file` and the authorized clients next to it, creating the directory
    /// if necessary.
    pub(super) fn write(&self, key_file: &Path) -> anyhow::Result<()> {
        self.write_as(&ServiceUser::of_key_file(key_file), key_file)
    }

    /// As [`Self::write`], with the rights of `user`.
    pub(crate) fn write_as(&self, user: &ServiceUser, key_file: &Path) -> anyhow::Result<()> {
        let input = (key_file, self.key.to_tor_file_bytes(), &self.clients);
        user.run(input, |(key_file, key, clients)| write_files(key_file, &key, clients))
    }
}

/// Checks that a configured service is the one in tor's `directory`, and no less private. The
/// service has `key_file` and `clients_directory`, which `user` can read.
pub(crate) fn check_configured(
    directory: &Path,
    user: &ServiceUser,
    key_file: &Path,
    clients_directory: Option<&Path>,
) -> anyhow::Result<()> {
    // The last step of a move destroys tor's key.
    let hostname = directory.join(HOSTNAME_FILE);
    let is_moved = tors_key(directory)?.is_none() && hostname.exists();
    let (address, clients) = if is_moved {
        let text = String::from_utf8_lossy(&read_small_file(&hostname)?.0).into_owned();
        let address = text.trim().parse::<OnionAddress>().ok();
        let no_address = || format!("{} has no onion address", printable_path(&hostname));
        (address.with_context(no_address)?, client_files(directory)?)
    } else {
        let ServiceDirectory { key, clients, .. } = ServiceDirectory::read(directory)?;
        (key.onion_address(), clients)
    };
    ensure!(
        user.run((key_file, address), |(key_file, address)| Ok(has_key(key_file, address)))?,
        "the configuration has another service with this name; give tor's HiddenServiceDir \
         another name"
    );
    match clients_directory {
        None if !clients.is_empty() => Err(anyhow!(
            "tor has authorized clients in {}, but the configured service serves everybody; copy \
             them, and name the copy as `directory` in [service.clients]",
            printable_path(&directory.join(AUTHORIZED_CLIENTS))
        )),
        // Without its key tor serves nobody, and its list of clients goes out of date.
        Some(copies) if !is_moved => user
            .run((key_file, copies, &clients), |(key_file, copies, clients)| {
                check_copied_clients(key_file, copies, clients)
            }),
        _ => Ok(()),
    }
}

/// Whether `key_file` has the key of `address`, plain or sealed.
fn has_key(key_file: &Path, address: OnionAddress) -> bool {
    let address_file = file::sealed_address_file(key_file);
    match MasterKey::load(key_file) {
        Ok(key) => key.onion_address() == address,
        Err(_) => has_contents(&address_file, format!("{address}\n").as_bytes()),
    }
}

/// Writes the clients first, so that a crash leaves no key without them.
fn write_files(key_file: &Path, key: &[u8], clients: &[ClientFile]) -> anyhow::Result<()> {
    let directory = key_file.with_file_name(AUTHORIZED_CLIENTS);
    if has_contents(key_file, key) {
        return check_copied_clients(key_file, &directory, clients);
    }
    if key_file.symlink_metadata().is_ok() {
        return Err(KeyError::Exists { path: key_file.to_owned() }.into());
    }
    file::make_directory(key_file)?;
    if clients.is_empty() {
        return file::create_new(key_file, key).map_err(Into::into);
    }
    DirBuilder::new().mode(0o700).create(&directory).map_err(|error| {
        let fix = "give the key of each private service a directory of its own";
        anyhow!("cannot make {}: {error}; {fix}", printable_path(&directory))
    })?;
    // Only the client's parsed key is written, so a symbolic link cannot make root copy another
    // file's contents.
    let write_client = |client: &ClientFile| {
        let path = directory.join(format!("{}.auth", client.name));
        file::create_new(&path, format!("{}\n", client.key).as_bytes())
    };
    let written = clients.iter().try_for_each(write_client);
    let written = written.and_then(|()| file::create_new(key_file, key));
    if written.is_err() && key_file.symlink_metadata().is_err() {
        // The key was not written, so remove the copies of the clients. If that fails, the next
        // import reports that their directory exists.
        let _ = std::fs::remove_dir_all(&directory);
    }
    written.map_err(Into::into)
}

/// Checks that an earlier import of a private service has put the same `clients` into `copies`.
fn check_copied_clients(
    key_file: &Path,
    copies: &Path,
    clients: &[ClientFile],
) -> anyhow::Result<()> {
    let keys = |files: &[ClientFile]| BTreeSet::from_iter(files.iter().map(|it| it.key));
    ensure!(
        clients.is_empty()
            || (copies.exists() && keys(&client_keys::read_files(copies)?) == keys(clients)),
        "{} has this key already, but the clients in {} differ from tor's; compare them",
        printable_path(key_file),
        printable_path(copies)
    );
    Ok(())
}

/// Reads the master key. Fails if a user other than the directory's owner has access to the key.
/// Also fails if the key file's name, or a file of tor beside it, has another address.
fn read_master_key(
    directory: &Path,
    path: &Path,
) -> anyhow::Result<(MasterKey, Option<KeyFormat>)> {
    let shown_key = printable_path(path);
    let directory_metadata = directory.metadata().with_context(|| printable_path(directory))?;
    let (bytes, key_metadata) = read_small_file(path)?;
    ensure!(
        key_metadata.uid() == directory_metadata.uid(),
        "key {shown_key}: it has another owner than its directory; give both to the same user"
    );
    ensure!(
        key_metadata.mode() & 0o077 == 0,
        "key {shown_key}: other users have access to it; run `chmod 600 {}`",
        shell::path(path)
    );
    let known = KnownAddresses::of(path);
    let parsed = if path.ends_with(TOR_KEY_FILE) {
        // tor reads no other form from this file, so any other is not the key that it has served.
        let key = MasterKey::from_tor_file_bytes(&bytes);
        key.map(|key| (key, Some(KeyFormat::Tor))).map_err(Into::into)
    } else {
        import::parse(&bytes, known.first())
    };
    let (key, format) = parsed.with_context(|| format!("key {shown_key}"))?;
    let hostname = directory.join(HOSTNAME_FILE);
    if hostname.exists() {
        let address = key.onion_address().to_string();
        ensure!(
            read_small_file(&hostname)?.0.trim_ascii().eq_ignore_ascii_case(address.as_bytes()),
            "{}: it is not {address}, the address of the key; put the right key back, or remove \
             this file",
            printable_path(&hostname)
        );
    }
    known.check(path, key.onion_address())?;
    Ok((key, format))
}

/// Returns the contents and the metadata of a small regular file.
pub(super) fn read_small_file(path: &Path) -> anyhow::Result<(Zeroizing<Vec<u8>>, Metadata)> {
    let failed = |error: std::io::Error| {
        let is_denied = error.kind() == std::io::ErrorKind::PermissionDenied;
        let fix = if is_denied { PERMISSION_ADVICE } else { "correct that, or move it away" };
        anyhow!("cannot read {}: {error}; {fix}", printable_path(path))
    };
    let file = bounded_file::open_regular(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    let bytes = secret::read(file, KEY_FILE_BYTES_MAX + 1).map_err(failed)?;
    ensure!(
        bytes.len() <= KEY_FILE_BYTES_MAX,
        "{}: it has more than {KEY_FILE_BYTES_MAX} bytes; give a HiddenServiceDir of tor",
        printable_path(path)
    );
    Ok((bytes, metadata))
}
