//! Protects a private key that a command prints, if the shell has sent standard output to a file.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;

/// Gives standard output mode 0600 if it is a regular file, and warns if that fails. Call it before
/// the key is printed.
pub(crate) fn make_private() {
    let restrict = || {
        let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        if output.metadata()?.is_file() {
            output.set_permissions(Permissions::from_mode(0o600))?;
            // Some file systems report success, and keep the mode of the mount.
            if output.metadata()?.permissions().mode() & 0o077 != 0 {
                return Err(io::Error::other("its mode stays; mount it with `umask=077`"));
            }
        }
        io::Result::Ok(())
    };
    if let Err(error) = restrict() {
        eprintln!("rustbalance: warning: others may read the file that gets the key: {error}");
    }
}
