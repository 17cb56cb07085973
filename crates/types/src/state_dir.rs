//! Checks, creates and locks the state directory. It must belong to our user, be closed to other
//! users, and have a format that this release knows; a [`trusted_group`] may share it. Its main
//! files:
//!
//! | file | content |
//! |---|---|
//! | `lock` | nothing; the process that uses the directory locks this file |
//! | `format` | the version number of the directory's format |
//! | `NAME.key` | the master key of service NAME, unless it is configured elsewhere (mode 0600) |
//! | `revisions-NAME.json` | the service's revision counters |
//! | `published-NAME.json` | digests of the descriptors that it has published |
//! | `address-NAME`, `credentials-NAME` | address and per-period keys, if its key is encrypted |
//! | `arti/` | the Tor directory cache and the guards |
//! | `admin.sock` | the admin socket |

use std::fs::{File, TryLockError};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::{AccessFlags, access};

use crate::clock;
use crate::disk_space::{DiskSpace, is_lack_of_room};
use crate::{mounts, no_follow, shell, trusted_group, whole_file};

/// The system-wide state directory.
pub const SYSTEM_STATE_DIR: &str = "/var/lib/rustbalance";

/// The pause between two attempts to take a lock that another process is releasing.
const LOCK_POLL: Duration = Duration::from_millis(20);
/// How long [`StateDir::lock_soon`] tries.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(2);

/// The format that this version writes and reads.
const FORMAT: u32 = 1;

/// Why a state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateDirError {
    /// The directory, or a file in it, cannot be created or used.
    #[error(
        "cannot {action} {path}: {source}; give this user access, or choose another directory \
         with --state-dir or state_dir"
    )]
    Io {
        /// The action that failed, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: std::io::Error,
    },
    /// The path is not a directory.
    #[error("state_dir {path} is not a directory; name another one")]
    NotADirectory {
        /// The path.
        path: PathBuf,
    },
    /// Other users can read or write the directory.
    #[error(
        "state_dir {path} is open to other users (mode {mode:03o}); {fix}",
        fix = mode_fix(.path, *.mode)
    )]
    Open {
        /// The path.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The directory belongs to another user.
    #[error(
        "state_dir {path} belongs to another user (uid {owner}); {fix}",
        fix = owner_fix(.path, *.owner, *.us)
    )]
    Owner {
        /// The path.
        path: PathBuf,
        /// Its owner.
        owner: u32,
        /// The user that this process runs as.
        us: u32,
    },
    /// The disk is too full for a first start. This is not checked for a directory that was used
    /// before.
    #[error(
        "state_dir {path}: the disk is full ({free} bytes and {files} files are left); make room, \
         or name another state_dir"
    )]
    Full {
        /// The path.
        path: PathBuf,
        /// Free bytes on the file system.
        free: u64,
        /// Free inodes on the file system.
        files: u64,
    },
    /// Another process has locked the directory.
    #[error(
        "state_dir {path} is in use by another RustBalance; stop it, or name another state_dir"
    )]
    InUse {
        /// The path.
        path: PathBuf,
    },
    /// A newer version wrote the directory, or its file `format` is damaged.
    #[error("{}", format_problem(.path, .found))]
    Newer {
        /// The path.
        path: PathBuf,
        /// The format found.
        found: String,
    },
}

/// Returns a function that converts the system's error of this `action` on `path`.
fn io_error(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> StateDirError {
    let path = path.to_owned();
    move |source| StateDirError::Io { action, path, source }
}

/// Returns the advice for a directory that belongs to another user. Root is not advised to `chown`
/// it: the service usually runs as the directory's owner, and would be locked out.
fn owner_fix(path: &Path, owner: u32, our_uid: u32) -> String {
    match our_uid {
        0 => format!(
            "run this as that user, as in `sudo -u '#{owner}' rustbalance ...`, or name another \
             state_dir"
        ),
        _ if is_new_volume(path) => volume_fix(path),
        _ => format!(
            "run: chown -R {our_uid} {}; or name another state_dir{}",
            shell::path(path),
            trusted_group::advice(path)
        ),
    }
}

/// Returns the advice for a directory that has this `mode`, with rights for other users.
fn mode_fix(path: &Path, mode: u32) -> String {
    let is_ours = path.metadata().is_ok_and(|found| found.uid() == nix::unistd::geteuid().as_raw());
    if !is_ours && is_new_volume(path) {
        return volume_fix(path);
    }
    let other_way = if mode & 0o007 == 0 { trusted_group::advice(path) } else { String::new() };
    format!("run: chmod 700 {}{other_way}", shell::path(path))
}

/// Whether `path` is a mount point that has no state yet, and in which this user may make files.
fn is_new_volume(path: &Path) -> bool {
    let is_writable = access(path, AccessFlags::W_OK | AccessFlags::X_OK).is_ok();
    is_writable && mounts::is_mount_point(path) && !path.join("format").exists()
}

/// Returns the advice for the root of a volume, whose owner and mode the platform has chosen.
fn volume_fix(path: &Path) -> String {
    format!(
        "it is the root of a volume, so name {} as state_dir",
        path.join("rustbalance").display()
    )
}

/// Returns the message for a directory whose file `format` has the text `found`.
fn format_problem(path: &Path, found: &str) -> String {
    let path = path.display();
    if found.parse::<u64>().is_ok_and(|version| version > u64::from(FORMAT)) {
        format!(
            "state_dir {path} has format {found}, this version knows {FORMAT}; use the newer \
             version"
        )
    } else {
        format!("state_dir {path}: the file `format` has no version; run: rm {path}/format")
    }
}

/// An open state directory. It is locked against other processes until this is dropped, except
/// after [`StateDir::beside`], which does not lock it, and after [`StateDir::give_up`].
#[derive(Debug)]
pub struct StateDir {
    path: PathBuf,
    lock: File,
}

impl StateDir {
    /// Check that `path` can be used as a state directory, without creating or locking anything. A
    /// missing directory passes if it can be created.
    ///
    /// # Errors
    /// [`StateDirError`].
    pub fn check(path: &Path) -> Result<(), StateDirError> {
        let metadata = match std::fs::metadata(path) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return check_can_be_made(path);
            }
            Err(error) => return Err(io_error("read", path)(error)),
        };
        if !metadata.is_dir() {
            return Err(StateDirError::NotADirectory { path: path.to_owned() });
        }
        let us = nix::unistd::geteuid().as_raw();
        // Root may not share a directory: the group's users could not open root's new files.
        let is_shared =
            us != 0 && trusted_group::has(&metadata) && metadata.mode() & 0o070 == 0o070;
        if metadata.uid() != us && !is_shared {
            let path = path.to_owned();
            return Err(StateDirError::Owner { path, owner: metadata.uid(), us });
        }
        let mode = metadata.mode() & 0o777;
        if trusted_group::untrusted_mode(&metadata) & 0o077 != 0 {
            return Err(StateDirError::Open { path: path.to_owned(), mode });
        }
        check_files(path)
    }

    /// Create the directory if it is missing, and lock it.
    ///
    /// # Errors
    /// [`StateDirError`]; a directory that was refused is left as it was.
    pub fn take(path: &Path) -> Result<StateDir, StateDirError> {
        Self::check(path)?;
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .map_err(io_error("make", path))?;
        Self::check(path)?;
        let state_dir = StateDir { path: path.to_owned(), lock: open_lock(path)? };
        state_dir.lock()?;
        trusted_group::adopt_arti_files(&path.join("arti"))
            .map_err(|(file, source)| io_error("take over", &file)(source))?;
        let format = path.join("format");
        if !format.metadata().is_ok_and(|file| file.len() > 0) {
            match whole_file::replace(&format, format!("{FORMAT}\n").as_bytes()) {
                // An empty file counts as this format, so it may stay.
                Err(error) if is_lack_of_room(&error) && format.exists() => {}
                written => written.map_err(io_error("write", &format))?,
            }
        }
        Ok(state_dir)
    }

    /// Open a directory without locking it, while another process holds the lock.
    ///
    /// # Errors
    /// [`StateDirError`].
    pub fn beside(path: &Path) -> Result<StateDir, StateDirError> {
        Self::check(path)?;
        Ok(StateDir { path: path.to_owned(), lock: open_lock(path)? })
    }

    /// Lock the directory, unless another process holds the lock.
    ///
    /// # Errors
    /// [`StateDirError::InUse`], [`StateDirError::Io`].
    pub fn lock(&self) -> Result<(), StateDirError> {
        match self.lock.try_lock() {
            Ok(()) => Ok(()),
            Err(TryLockError::WouldBlock) => Err(StateDirError::InUse { path: self.path.clone() }),
            Err(TryLockError::Error(error)) => {
                Err(io_error("lock", &self.path.join("lock"))(error))
            }
        }
    }

    /// Lock the directory, retrying for up to two seconds while another process releases the lock.
    ///
    /// # Errors
    /// As [`StateDir::lock`].
    pub async fn lock_soon(&self) -> Result<(), StateDirError> {
        let deadline = clock::now() + LOCK_WAIT_MAX;
        loop {
            match self.lock() {
                Err(StateDirError::InUse { .. }) if clock::now() < deadline => {
                    tokio::time::sleep(LOCK_POLL).await;
                }
                result => return result,
            }
        }
    }

    /// Release the lock, so that another process can take it.
    ///
    /// # Errors
    /// [`StateDirError::Io`].
    pub fn give_up(&self) -> Result<(), StateDirError> {
        self.lock.unlock().map_err(io_error("unlock", &self.path.join("lock")))
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Check the files `format` and `lock` of an existing directory, and that it can be written to.
fn check_files(directory: &Path) -> Result<(), StateDirError> {
    let path = directory.join("format");
    let is_new = match crate::bounded_file::read(&path, 4096) {
        Ok(found) => {
            let found = String::from_utf8_lossy(&found).trim().to_owned();
            // An empty file is accepted, because copying the directory to a full disk leaves one.
            // That is safe, because the other stored files state their own versions.
            if !found.is_empty() && found.parse() != Ok(FORMAT) {
                return Err(StateDirError::Newer { path: directory.to_owned(), found });
            }
            false
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => true,
        Err(source) => return Err(StateDirError::Io { action: "read", path, source }),
    };
    check_writable(directory, directory)?;
    let path = directory.join("lock");
    match no_follow::options().write(true).open(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(StateDirError::Io { action: "open", path, source })
        }
        _ if is_new => check_room(directory, directory),
        _ => Ok(()),
    }
}

/// Check that the missing directory `path` can be created.
fn check_can_be_made(path: &Path) -> Result<(), StateDirError> {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let above = absolute.ancestors().skip(1).find(|above| above.exists());
    let above = above.unwrap_or(Path::new("/"));
    check_writable(path, above)?;
    check_room(path, above)
}

/// Check write access for `path`. `existing` is `path` itself or, if that is missing, its nearest
/// existing ancestor.
fn check_writable(path: &Path, existing: &Path) -> Result<(), StateDirError> {
    let action = if path == existing { "write to" } else { "make" };
    let allowed = access(existing, AccessFlags::W_OK | AccessFlags::X_OK);
    allowed.map_err(std::io::Error::from).map_err(io_error(action, path))
}

/// Check that there is room for a first start. The arguments are those of [`check_writable`].
fn check_room(path: &Path, existing: &Path) -> Result<(), StateDirError> {
    match DiskSpace::of(existing) {
        Ok(space) if space.is_full() => Err(StateDirError::Full {
            path: path.to_owned(),
            free: space.free_bytes.unwrap_or(u64::MAX),
            files: space.free_files.unwrap_or(u64::MAX),
        }),
        _ => Ok(()),
    }
}

/// Open the lock file of `directory`, creating it if it is missing.
fn open_lock(directory: &Path) -> Result<File, StateDirError> {
    let path = directory.join("lock");
    let mut options = no_follow::options();
    options.create(true).truncate(false).write(true);
    options.open(&path).map_err(|source| StateDirError::Io { action: "open", path, source })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::{StateDir, StateDirError, owner_fix};

    /// Proves that a place where nothing can be made, as below a home that does not exist, leads to
    /// the option that names another.
    #[test]
    fn a_directory_that_cannot_be_made_leads_to_the_option() {
        // Not even root makes a directory there.
        let path = std::path::Path::new("/proc/no-such-home/.local/state/rustbalance");
        let error = StateDir::take(path).expect_err("nobody can make it").to_string();
        assert!(error.starts_with("cannot make /proc/no-such-home/"), "{error}");
        assert!(error.contains("--state-dir"), "{error}");
    }

    /// Proves that root is not told to take a directory from the user that runs the service.
    #[test]
    fn root_is_not_told_to_take_a_directory_away() {
        let path = std::path::Path::new("/var/lib/rustbalance");
        let to_root = owner_fix(path, 33, 0);
        assert!(to_root.contains("sudo -u '#33'") && !to_root.contains("chown"), "{to_root}");
        assert!(owner_fix(path, 33, 1000).contains("chown -R 1000 /var/lib/rustbalance"));
        assert!(owner_fix("/a $b".as_ref(), 33, 1000).contains("chown -R 1000 '/a $b';"));
    }

    #[test]
    fn a_directory_is_taken_once() {
        let above = tempfile::tempdir().expect("a temporary directory can be made");
        let path = above.path().join("state");
        let taken = StateDir::take(&path).expect("nobody uses it");
        assert!(matches!(StateDir::take(&path), Err(StateDirError::InUse { .. })));
        drop(taken);
        StateDir::take(&path).expect("nobody uses it any more");
    }

    #[test]
    fn a_directory_changes_hands() {
        let above = tempfile::tempdir().expect("a temporary directory can be made");
        let path = above.path().join("state");
        let old = StateDir::take(&path).expect("nobody uses it");
        let new = StateDir::beside(&path).expect("it is there");
        assert!(matches!(new.lock(), Err(StateDirError::InUse { .. })));
        old.give_up().expect("it is held");
        new.lock().expect("it was given up");
        assert!(matches!(old.lock(), Err(StateDirError::InUse { .. })));
        drop(new);
        old.lock().expect("the other has ended");
    }

    #[test]
    fn a_newer_format_and_an_open_directory_are_refused_untouched() {
        let above = tempfile::tempdir().expect("a temporary directory can be made");
        let path = above.path().join("state");
        drop(StateDir::take(&path).expect("nobody uses it"));
        std::fs::write(path.join("format"), "2\n").expect("it is ours");
        assert!(matches!(StateDir::take(&path), Err(StateDirError::Newer { .. })));
        std::fs::write(path.join("format"), "1\n").expect("it is ours");
        let open = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(&path, open).expect("it is ours");
        let error = StateDir::take(&path).expect_err("others can read it");
        assert!(error.to_string().contains("chmod 700"), "{error}");
    }

    #[test]
    fn a_check_makes_nothing() {
        let above = tempfile::tempdir().expect("a temporary directory can be made");
        let path = above.path().join("state");
        StateDir::check(&path).expect("it can be made");
        assert!(!path.exists());
    }
}
