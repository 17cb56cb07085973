//! Reads how much memory this process may use and how much it does use, for the memory budget. Also
//! turns transparent huge pages off for this process, but not for its children.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::prctl::{get_thp_disable, set_thp_disable};
use rustbalance_types::sync::Mutex;

use crate::cgroup;

/// Whether [`refuse_huge_pages`] has set the kernel's `PR_SET_THP_DISABLE` flag. Written once,
/// before there are threads; read by threads that start children.
static REFUSES_HUGE_PAGES: AtomicBool = AtomicBool::new(false);
/// Locked while a thread has cleared the kernel's flag in order to start a child.
static STARTING_CHILD: Mutex<()> = Mutex::new(());

/// Disable transparent huge pages for all threads of this process (`PR_SET_THP_DISABLE`, prctl(2)).
/// If the process was started with this flag, nothing changes: the flag stays set, also for its
/// children.
///
/// May be called before `main`: it allocates nothing.
pub fn refuse_huge_pages() {
    if get_thp_disable() == Ok(false) && set_thp_disable(true).is_ok() {
        REFUSES_HUGE_PAGES.store(true, Ordering::Relaxed);
    }
}

/// Call `start`, which starts a child process, so that the child may use huge pages. A child
/// inherits the flag that [`refuse_huge_pages`] has set, so the flag is cleared during the call.
///
/// In those milliseconds other threads of this process may get huge pages too. The alternative is
/// to fork and clear the flag in the child. But after a fork, every thread of this process would
/// take a page fault for each page that it writes next.
pub fn with_huge_pages<T>(start: impl FnOnce() -> T) -> T {
    if !REFUSES_HUGE_PAGES.load(Ordering::Relaxed) {
        return start();
    }
    let _lock = STARTING_CHILD.lock();
    if let Err(error) = set_thp_disable(false) {
        tracing::debug!("a child takes no huge pages: {error}");
    }
    let started = start();
    if let Err(error) = set_thp_disable(true) {
        tracing::warn!("cannot disable transparent huge pages again: {error}");
    }
    started
}

/// Returns how many bytes of memory this process may use: the machine's memory, or the limit of the
/// process's cgroups if that is lower.
pub fn available_bytes() -> Option<u64> {
    let machine = machine_bytes(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default());
    let limit = cgroup_limit(Path::new(cgroup::MOUNT), &cgroup::of_this_process());
    machine.into_iter().chain(limit).min()
}

/// The resident pages of a process, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resident {
    /// Anonymous memory, such as heap and stacks.
    pub own: u64,
    /// Shared memory.
    pub shared: u64,
    /// Pages of mapped files. The kernel reclaims these when it needs memory.
    pub files: u64,
}

/// The resident pages of this process.
pub fn resident() -> Option<Resident> {
    parse_resident(&std::fs::read_to_string("/proc/self/status").unwrap_or_default())
}

/// Memory that this process holds, in bytes: its resident pages, without those of files.
pub fn held_bytes() -> Option<u64> {
    resident().map(|resident| resident.held())
}

/// Returns a number above every open file descriptor of this process.
pub(crate) fn descriptor_table_size() -> Option<u32> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| line.strip_prefix("FDSize:"))?.trim().parse().ok()
}

impl Resident {
    /// Returns the resident bytes without the pages of files.
    pub fn held(&self) -> u64 {
        self.own + self.shared
    }
}

/// Parses `MemTotal` from the text of `/proc/meminfo`.
fn machine_bytes(meminfo: &str) -> Option<u64> {
    field_bytes(meminfo, "MemTotal:")
}

/// Parses `RssAnon`, `RssShmem` and `RssFile` from the text of `/proc/self/status`.
fn parse_resident(status: &str) -> Option<Resident> {
    let field = |name| field_bytes(status, name);
    let shared = field("RssShmem:").unwrap_or(0);
    let files = field("RssFile:").unwrap_or(0);
    field("RssAnon:").map(|own| Resident { own, shared, files })
}

/// The value of a line such as `MemTotal:  24000 kB`, in bytes.
fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    let number: u64 = rest.split_whitespace().next()?.parse().ok()?;
    number.checked_mul(1024)
}

/// Returns the lowest memory limit of the cgroups that `proc_self_cgroup` lists and of their
/// ancestors. `root` is the directory where cgroups are mounted.
fn cgroup_limit(root: &Path, proc_self_cgroup: &str) -> Option<u64> {
    cgroup::smallest(root, proc_self_cgroup, "memory", |group| {
        let read = |name: &str| std::fs::read_to_string(group.join(name)).ok();
        // Above `memory.high` the kernel throttles the process until it hardly runs.
        let texts = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(read);
        // Without a limit, cgroups version 2 has "max" here, and version 1 has a huge number.
        texts.iter().flatten().filter_map(|text| text.trim().parse().ok()).min()
    })
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::{
        available_bytes, cgroup_limit, held_bytes, machine_bytes, parse_resident,
        refuse_huge_pages, with_huge_pages,
    };

    #[test]
    fn the_kernels_numbers_are_read() {
        assert_eq!(machine_bytes("MemTotal:       24000 kB\nMemFree: 1 kB\n"), Some(24_576_000));
        assert_eq!(machine_bytes("nonsense"), None);
        let status = "VmRSS:\t 900 kB\nRssAnon:\t 300 kB\nRssFile:\t 598 kB\nRssShmem:\t 2 kB\n";
        let resident = parse_resident(status).expect("the kernel tells it");
        assert_eq!((resident.held(), resident.files), (302 * 1024, 598 * 1024));
        let (held, available) = (held_bytes(), available_bytes());
        assert!(held > Some(1 << 18) && held < available, "{held:?} {available:?}");
    }

    #[test]
    fn the_smallest_grant_on_the_way_to_the_root_counts() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let write = |group: &str, name: &str, text: &str| {
            let group = root.path().join(group);
            std::fs::create_dir_all(&group).expect("a new directory");
            std::fs::write(group.join(name), text).expect("a new file");
        };
        let own = "0::/system.slice/rb.service\n";
        write("system.slice/rb.service", "memory.max", "max\n");
        assert_eq!(cgroup_limit(root.path(), own), None);
        write("system.slice", "memory.max", "5000000\n");
        assert_eq!(cgroup_limit(root.path(), own), Some(5_000_000));
        write("system.slice/rb.service", "memory.high", "4500000\n");
        assert_eq!(cgroup_limit(root.path(), own), Some(4_500_000));
        write("system.slice/rb.service", "memory.max", "4000000\n");
        assert_eq!(cgroup_limit(root.path(), own), Some(4_000_000));
        write("memory/job", "memory.limit_in_bytes", "3000000\n");
        assert_eq!(cgroup_limit(root.path(), "5:memory:/job\n"), Some(3_000_000));
        assert_eq!(cgroup_limit(root.path(), "5:cpu:/job\n"), None);
    }

    /// Holds from here on for the whole test process, which does no harm.
    #[test]
    fn a_process_that_refuses_huge_pages_starts_children_that_may_take_them() {
        let may = |status: &str| -> String {
            let line = status.lines().find_map(|line| line.strip_prefix("THP_enabled:"));
            line.expect("Linux tells it from 5.0 on").trim().to_owned()
        };
        let own = || may(&std::fs::read_to_string("/proc/self/status").expect("/proc is mounted"));
        let before = own();
        refuse_huge_pages();
        assert_eq!(own(), "0");
        let mut command = Command::new("cat");
        command.arg("/proc/self/status").stdout(Stdio::piped());
        let child = with_huge_pages(|| command.spawn()).expect("there is cat");
        assert_eq!(own(), "0", "it is set again");
        let output = child.wait_with_output().expect("it is our child");
        assert_eq!(may(&String::from_utf8_lossy(&output.stdout)), before);
    }
}
