//! Reads the limits that cgroups set for this process, see cgroups(7). Used for the memory limit
//! and for the CPU quota.

use std::path::{Path, PathBuf};

/// Where cgroups are mounted.
pub const MOUNT: &str = "/sys/fs/cgroup";

/// Returns the text of `/proc/self/cgroup`, which lists the cgroups of this process.
pub fn of_this_process() -> String {
    std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// Returns the smallest limit that applies to a process. Calls `read_limit` with the directory of
/// each cgroup that `proc_self_cgroup` lists, and of each ancestor of these cgroups.
///
/// `root` is the directory where cgroups are mounted. With cgroups version 1, only the hierarchy of
/// `controller` is read.
pub fn smallest<T: PartialOrd>(
    root: &Path,
    proc_self_cgroup: &str,
    controller: &str,
    read_limit: impl Fn(&Path) -> Option<T>,
) -> Option<T> {
    let mut smallest: Option<T> = None;
    for line in proc_self_cgroup.lines() {
        // "hierarchy:controllers:path"
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let mounts: Vec<PathBuf> = if controllers.is_empty() {
            vec![root.to_owned(), root.join("unified")]
        } else if controllers.split(',').any(|name| name == controller) {
            vec![root.join(controller), root.join(controllers)]
        } else {
            continue;
        };
        for mount in mounts {
            // In a container, `path` may be the host's path, while the container's own cgroup is
            // mounted directly at `mount`. The last ancestor, the empty path, finds that cgroup.
            for group in Path::new(path.trim_start_matches('/')).ancestors() {
                if let Some(found) = read_limit(&mount.join(group))
                    && smallest.as_ref().is_none_or(|other| found < *other)
                {
                    smallest = Some(found);
                }
            }
        }
    }
    smallest
}
