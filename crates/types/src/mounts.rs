//! Finds out how a file is mounted. The permission checks need this to recognize the volumes and
//! secrets that a container's platform has mounted. Without `/proc`, no path counts as a mount
//! point.

use std::path::{Path, PathBuf};

use nix::sys::statvfs::{FsFlags, statvfs};

use crate::bounded_file;

/// The kernel's table of this thread's mounts (`proc_pid_mountinfo(5)`).
const TABLE: &str = "/proc/thread-self/mountinfo";
/// The size limit of that table, enough for 50,000 mounts.
const TABLE_BYTES_MAX: usize = 16 << 20;

/// Whether a file system, or a part of one, is mounted at `path`.
pub fn is_mount_point(path: &Path) -> bool {
    mount_of(path).is_some_and(|(point, _)| path.canonicalize().is_ok_and(|real| real == point))
}

/// Returns the root of the mount that contains `path`, as a path within the mounted file system.
/// The root is `/`, except for a bind mount.
pub fn root_of(path: &Path) -> Option<String> {
    mount_of(path).map(|(_, root)| root)
}

/// Whether `path` is on a read-only mount.
pub fn is_read_only(path: &Path) -> bool {
    statvfs(path).is_ok_and(|mount| mount.flags().contains(FsFlags::ST_RDONLY))
}

/// Returns the mount point and the root of the mount that contains `path`.
fn mount_of(path: &Path) -> Option<(PathBuf, String)> {
    let table = bounded_file::read(Path::new(TABLE), TABLE_BYTES_MAX).ok()?;
    find(&String::from_utf8_lossy(&table), &path.canonicalize().ok()?)
}

/// Finds the mount that contains the path `real`, which must have no symbolic link. The fourth
/// field of a line is the root, and the fifth is the mount point. If several lines have the same
/// mount point, the last one is the visible mount.
fn find(table: &str, real: &Path) -> Option<(PathBuf, String)> {
    real.ancestors().find_map(|point| {
        // The table has octal escapes for backslashes and white space.
        let escaped = point.to_string_lossy().replace('\\', "\\134").replace(' ', "\\040");
        let escaped = escaped.replace('\t', "\\011").replace('\n', "\\012");
        table.lines().rev().find_map(|line| {
            let mut fields = line.split(' ').skip(3);
            let root = fields.next()?;
            (fields.next()? == escaped).then(|| (point.to_owned(), root.to_owned()))
        })
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::find;

    #[test]
    fn the_deepest_and_latest_mount_has_a_path() {
        let table = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
                     2 1 8:1 /first /my\\040data rw - ext4 /dev/sda1 rw\n\
                     3 2 8:1 /second /my\\040data rw - ext4 /dev/sda1 rw\n";
        let found = |path: &str| find(table, Path::new(path));
        assert_eq!(found("/my data/key"), Some(("/my data".into(), "/second".to_owned())));
        assert_eq!(found("/my database"), Some(("/".into(), "/".to_owned())));
        assert_eq!(find("", Path::new("/")), None);
    }
}
