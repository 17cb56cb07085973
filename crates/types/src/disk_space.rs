//! Measures the free space on the file system of the state directory. The checks before a start,
//! the status report and the introduction points use it. Disk quotas are not taken into account.

use std::io;
use std::path::Path;

use nix::sys::statvfs::statvfs;

use crate::limits;

/// The space on a file system that is available to users other than root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free bytes; `None` if the file system has no limit.
    pub free_bytes: Option<u64>,
    /// Free inodes; `None` if the file system has no limit.
    pub free_files: Option<u64>,
}

impl DiskSpace {
    /// Measures the file system of `path`.
    ///
    /// # Errors
    /// The error of `statvfs(3)`.
    pub fn of(path: &Path) -> io::Result<DiskSpace> {
        let disk = statvfs(path)?;
        let free_bytes = disk.blocks_available().saturating_mul(disk.fragment_size());
        // A file system without a limit reports a total of 0.
        Ok(DiskSpace {
            free_bytes: (disk.blocks() > 0).then_some(free_bytes),
            free_files: (disk.files() > 0).then_some(disk.files_available()),
        })
    }

    /// Whether too few bytes or too few inodes are left.
    pub fn is_full(self) -> bool {
        self.free_bytes.is_some_and(|bytes| bytes < limits::STATE_BYTES_MIN)
            || self.free_files.is_some_and(|files| files < limits::STATE_FILES_MIN)
    }
}

/// Whether a write has failed for lack of room, on the disk or in a quota.
pub fn is_lack_of_room(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
