//! Reads, creates and wipes files that hold keys, for the rest of the vault and for the `key` and
//! `vault` commands.
//!
//! A file is read only if no other user can read or replace it, apart from a [`trusted_group`]. A
//! new file is written completely or not at all. A *sealed* file is one that is encrypted with
//! `age`.

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use fs_mistrust::{Mistrust, TrustedGroup};
use rustbalance_types::permissions::verify;
use rustbalance_types::{bounded_file, no_follow, secret, trusted_group, whole_file};
use zeroize::Zeroizing;

use crate::error::KeyError;
use crate::file_protection::{self, FileProtection};
use crate::format;
use crate::limits::{CREDENTIALS_FILE_BYTES_MAX, KEY_FILE_BYTES_MAX};

/// The advice for a file that cannot be made.
const WRITE_ADVICE: &str = "choose a directory that exists and that this user may write to";

/// Read a file of keys that has at most `bytes_max` bytes. Either only this user and root can read
/// and replace the file, or it must be a secret that systemd, Kubernetes or Docker protects. The
/// returned [`FileProtection`] says which case applies.
///
/// The file may be a symbolic link; every directory that a link leads through is checked.
///
/// # Errors
/// * The file is not a regular file, or is too long.
/// * The file has another owner, or has permissions for group or others.
/// * Others can write to the file's directory.
/// * Others can write to a directory further up, and that directory has no sticky bit.
/// * A system call fails.
pub fn read(
    path: &Path,
    bytes_max: usize,
) -> Result<(Zeroizing<Vec<u8>>, FileProtection), KeyError> {
    let credentials_dir = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from);
    read_with_credentials_dir(path, bytes_max, credentials_dir.as_deref())
}

/// Like [`read`], but takes systemd's `$CREDENTIALS_DIRECTORY` as an argument.
pub(crate) fn read_with_credentials_dir(
    path: &Path,
    bytes_max: usize,
    credentials_dir: Option<&Path>,
) -> Result<(Zeroizing<Vec<u8>>, FileProtection), KeyError> {
    let fix = "give this user the right to read it, or another path";
    // O_NONBLOCK: opening a pipe must not wait for a writer.
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(nix::fcntl::OFlag::O_NONBLOCK.bits())
        .open(path)
        .map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => KeyError::missing(path),
            _ => KeyError::io("open it", path, source, fix),
        })?;
    let metadata =
        file.metadata().map_err(|source| KeyError::io("read its metadata", path, source, fix))?;
    if !metadata.is_file() {
        return Err(KeyError::NotAFile { path: path.to_owned() });
    }
    let protection = check_protection(path, &file, &metadata, credentials_dir)?;

    // Read one byte more than expected, to detect a longer file.
    let expected = usize::try_from(metadata.len()).unwrap_or(usize::MAX);
    let read_limit = expected.min(bytes_max) + 1;
    let bytes = secret::read(&file, read_limit)
        .map_err(|source| KeyError::io("read it", path, source, fix))?;
    if bytes.len() > bytes_max {
        let source = format::not_a_key_error(&bytes, expected);
        return Err(KeyError::Format { path: path.to_owned(), source });
    }
    if bytes.len() == read_limit {
        let source = io::Error::other("it grew while it was read");
        return Err(KeyError::io("read it", path, source, "try again"));
    }
    Ok((bytes, protection))
}

/// Write `contents` to a new file of mode 0600. A temporary file in the same directory is written
/// and synced first. It then gets the name `path`, and the directory is synced.
///
/// # Errors
/// [`KeyError::Exists`], a directory that others can write to, a file system that ignores the mode,
/// or a failed system call.
pub fn create_new(path: &Path, contents: &[u8]) -> Result<(), KeyError> {
    if path.symlink_metadata().is_ok() {
        return Err(KeyError::Exists { path: path.to_owned() });
    }
    let failed = |action, source| KeyError::io(action, path, source, WRITE_ADVICE);
    let Some(name) = path.file_name() else {
        let source = io::Error::from(io::ErrorKind::InvalidFilename);
        return Err(failed("create a file of this name", source));
    };
    let directory = parent(path);
    match mistrust().and_then(|mistrust| check_directory(&mistrust, &directory)) {
        Err(fs_mistrust::Error::NotFound(_)) => {
            return Err(failed("find its directory", io::ErrorKind::NotFound.into()));
        }
        checked => checked.map_err(|refusal| KeyError::exposed(path, &refusal, None))?,
    }

    let mut temporary_name = std::ffi::OsString::from(".");
    temporary_name.push(name);
    temporary_name.push(format!(".{:016x}", rand::random::<u64>()));
    let temporary = Temporary(directory.join(temporary_name));
    let file = no_follow::options()
        .write(true)
        .create_new(true)
        .open(&temporary.0)
        .map_err(|source| failed("create a file beside it", source))?;
    write_if_private(&file, path, contents)?;
    name_without_replacing(&temporary.0, path).map_err(|source| match source.kind() {
        io::ErrorKind::AlreadyExists => KeyError::Exists { path: path.to_owned() },
        _ => failed("give the new file this name", source),
    })?;
    drop(temporary);
    whole_file::sync_name(path).map_err(|source| failed("sync its directory to the disk", source))
}

/// Writes and syncs the empty `file` that is to become `path`, unless others have access to it.
/// FAT, exFAT and many shared folders give every file the mode of the mount.
pub(crate) fn write_if_private(
    mut file: &File,
    path: &Path,
    contents: &[u8],
) -> Result<(), KeyError> {
    let failed = |action, source| KeyError::io(action, path, source, WRITE_ADVICE);
    let metadata = file.metadata().map_err(|source| failed("read its metadata", source))?;
    if trusted_group::untrusted_mode(&metadata) & 0o077 != 0 {
        let mode = metadata.mode() & 0o777;
        return Err(KeyError::Exposed {
            path: path.to_owned(),
            reason: format!("its file system would open it to other users (mode {mode:04o})"),
            fix: "mount that with `umask=077`, or choose another file system".to_owned(),
        });
    }
    file.write_all(contents).map_err(|source| failed("write it", source))?;
    file.sync_all().map_err(|source| failed("sync it to the disk", source))
}

/// Gives the file `temporary` the name `path`, unless another file has that name.
///
/// link(2) does that in one step, but not every file system has hard links. Many of those that do
/// not, such as shared folders and FUSE, lack `RENAME_NOREPLACE` too. There an empty file reserves
/// the name until the rename.
fn name_without_replacing(temporary: &Path, path: &Path) -> io::Result<()> {
    std::fs::hard_link(temporary, path).or_else(|_| {
        no_follow::options().write(true).create_new(true).open(path)?;
        std::fs::rename(temporary, path).inspect_err(|_| {
            // The first error is the one to report.
            let _ = std::fs::remove_file(path);
        })
    })
}

/// Returns the path of the file that holds the onion address of the keys in the file `sealed`. A
/// process that cannot decrypt the keys at its start reads the address from there.
pub fn sealed_address_file(sealed: &Path) -> PathBuf {
    let mut path = sealed.as_os_str().to_owned();
    path.push(".address");
    path.into()
}

/// Whether the file at `path` is sealed or a placeholder, whatever its permissions are.
pub fn is_sealed(path: &Path) -> bool {
    let start =
        bounded_file::open_regular(path).and_then(|file| secret::read(file, KEY_FILE_BYTES_MAX));
    start.is_ok_and(|start| format::is_sealed(&start))
}

/// Overwrite a file with zeros and remove it. It is removed even if overwriting fails. A disk may
/// keep the old bytes elsewhere. A symbolic link is removed, and its target stays as it is.
///
/// # Errors
/// A system call has failed.
pub fn wipe(path: &Path) -> Result<(), KeyError> {
    let failed =
        |action, source| KeyError::io(action, path, source, "overwrite and remove it yourself");
    let overwritten = if path.is_symlink() { Ok(()) } else { overwrite(path) };
    std::fs::remove_file(path).map_err(|source| failed("remove it", source))?;
    whole_file::sync_name(path)
        .map_err(|source| failed("sync its directory to the disk", source))?;
    overwritten.map_err(|source| failed("overwrite it", source))
}

/// [`wipe`] a sealed file. If `path` is a symbolic link, its target is wiped as well. The target
/// must then be sealed and pass the checks of [`read`], so that a link cannot cause the loss of any
/// other file.
///
/// # Errors
/// As [`wipe`] and [`read`]; a link to a file that is not sealed.
pub fn wipe_sealed(path: &Path) -> Result<(), KeyError> {
    if path.is_symlink() {
        let failed = |source| KeyError::io("wipe it", path, source, "remove the key yourself");
        let target = path.canonicalize().map_err(failed)?;
        if !format::is_sealed(&read(path, CREDENTIALS_FILE_BYTES_MAX)?.0) {
            return Err(failed(io::Error::other("it is a link to a file that is not sealed")));
        }
        wipe(&target)?;
    }
    wipe(path)
}

fn overwrite(path: &Path) -> io::Result<()> {
    let mut file = no_follow::options().write(true).open(path)?;
    let length = file.metadata()?.len();
    io::copy(&mut io::repeat(0).take(length), &mut file)?;
    file.sync_all()
}

/// Whether only this user and root can change the contents of `directory`. For a directory that
/// does not exist, returns whether only this user and root can create it.
pub fn is_protected(directory: &Path) -> bool {
    let checked = mistrust().and_then(|mistrust| check_directory(&mistrust, directory));
    matches!(checked, Ok(()) | Err(fs_mistrust::Error::NotFound(_)))
}

/// Make the directory of `path`, and those above it, with mode 0700, if they do not exist.
///
/// # Errors
/// A system call has failed.
pub fn make_directory(path: &Path) -> Result<(), KeyError> {
    let directory = parent(path);
    DirBuilder::new().recursive(true).mode(0o700).create(&directory).map_err(|source| {
        KeyError::io("make its directory", path, source, "choose another state_dir or key")
    })
}

/// A temporary file, removed when dropped.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // The file may not exist; one that cannot be removed does no harm.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// The directory that a path lies in.
fn parent(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    }
}

/// Returns the rules for the path to a file: every directory belongs to this user or root, and
/// others cannot write to it. No environment variable switches the rules off.
fn mistrust() -> Result<Mistrust, fs_mistrust::Error> {
    let uid = nix::unistd::geteuid().as_raw();
    let group = trusted_group::get().map_or(TrustedGroup::None, TrustedGroup::Id);
    Mistrust::builder().ignore_environment().trust_user(uid).trust_group(group).build()
}

/// Returns what protects the file at `path`, which is open as `file`, or an error if nothing does.
fn check_protection(
    path: &Path,
    file: &File,
    metadata: &Metadata,
    credentials_dir: Option<&Path>,
) -> Result<FileProtection, KeyError> {
    let refusal = match check_permissions(path, metadata) {
        Ok(()) => return Ok(FileProtection::Permissions),
        Err(refusal) => refusal,
    };
    // The file may still be a secret of systemd, Kubernetes or Docker. If its path cannot be
    // inspected, it does not count as one.
    let facts = file_protection::inspect(path, file, metadata, credentials_dir).map_err(|_| None);
    facts
        .and_then(|facts| file_protection::decide(&facts))
        .map_err(|platform_rule| KeyError::exposed(path, &refusal, platform_rule))
}

/// Check that the permissions of the file and of its whole path keep other users out.
fn check_permissions(path: &Path, metadata: &Metadata) -> Result<(), fs_mistrust::Error> {
    let mistrust = mistrust()?;
    verify(mistrust.verifier().require_file(), path)?;
    // Others must not be able to write to the file's own directory, even if it has the sticky bit:
    // they could have created the file first.
    check_directory(&mistrust, &parent(path))?;
    let cannot_inspect = |error: io::Error| {
        fs_mistrust::Error::CouldNotInspect(path.to_owned(), std::sync::Arc::new(error))
    };
    let real = path.canonicalize().map_err(cannot_inspect)?;
    check_directory(&mistrust, &parent(&real))?;
    // The open file is the one that was checked, unless it was replaced in between.
    let checked = real.metadata().map_err(cannot_inspect)?;
    if (checked.dev(), checked.ino()) != (metadata.dev(), metadata.ino()) {
        let changed = io::Error::other("it was replaced while it was read; try again");
        return Err(cannot_inspect(changed));
    }
    Ok(())
}

/// Refuse a directory if others can replace a file in it, or a directory on the path to it.
fn check_directory(mistrust: &Mistrust, directory: &Path) -> Result<(), fs_mistrust::Error> {
    verify(mistrust.verifier().require_directory().permit_readable(), directory)
}
