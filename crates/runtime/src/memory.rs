//! How much memory this process may have, how much it holds, and whether in huge pages.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use nix::sys::prctl::{get_thp_disable, set_thp_disable};

use crate::cgroup;

/// Whether [`refuse_huge_pages`] has set the flag that children inherit. Written once, before there
/// are threads; read by threads that start children.
static REFUSES_HUGE_PAGES: AtomicBool = AtomicBool::new(false);
/// Held by the thread that starts a child while the flag is cleared.
static STARTING: Mutex<()> = Mutex::new(());

/// Take no transparent huge pages from now on, in no thread (`PR_SET_THP_DISABLE`, prctl(2)). A
/// process that was started with this flag keeps it, and so do its children.
///
/// May be called before `main`: it allocates nothing.
pub fn refuse_huge_pages() {
    if get_thp_disable() == Ok(false) && set_thp_disable(true).is_ok() {
        REFUSES_HUGE_PAGES.store(true, Ordering::Relaxed);
    }
}

/// Start a child that may use huge pages although this process refuses them: the kernel passes the
/// flag on. Memory that other threads touch for the first time in these milliseconds may be a huge
/// page. Clearing the flag in the child, after a fork, would cost every thread a page fault for
/// each page that it writes next.
pub fn with_huge_pages<T>(start: impl FnOnce() -> T) -> T {
    if !REFUSES_HUGE_PAGES.load(Ordering::Relaxed) {
        return start();
    }
    let _alone = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
    if let Err(error) = set_thp_disable(false) {
        tracing::debug!("a child takes no huge pages: {error}");
    }
    let started = start();
    if let Err(error) = set_thp_disable(true) {
        tracing::warn!("cannot disable transparent huge pages again: {error}");
    }
    started
}

/// Memory that this process may hold, in bytes: the machine's, or what its cgroup or one above it
/// grants (`memory.max` of version 2, `memory.limit_in_bytes` of version 1).
pub fn available_bytes() -> Option<u64> {
    let machine = machine_bytes(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default());
    let granted = granted_below(Path::new(cgroup::MOUNT), &cgroup::own());
    machine.into_iter().chain(granted).min()
}

/// The resident pages of a process, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resident {
    /// Its own.
    pub own: u64,
    /// Of shared memory.
    pub shared: u64,
    /// Of files: the kernel takes them back when it needs them.
    pub files: u64,
}

/// The resident pages of this process.
pub fn resident() -> Option<Resident> {
    resident_in(&std::fs::read_to_string("/proc/self/status").unwrap_or_default())
}

/// Memory that this process holds, in bytes: its resident pages, without those of files.
pub fn held_bytes() -> Option<u64> {
    resident().map(|resident| resident.held())
}

impl Resident {
    /// See [`held_bytes`].
    pub fn held(&self) -> u64 {
        self.own + self.shared
    }
}

/// `MemTotal` of proc_meminfo(5).
fn machine_bytes(meminfo: &str) -> Option<u64> {
    kibibytes(meminfo, "MemTotal:")
}

/// `RssAnon`, `RssShmem` and `RssFile` of proc_pid_status(5).
fn resident_in(status: &str) -> Option<Resident> {
    let pages = |name| kibibytes(status, name);
    let (shared, files) = (pages("RssShmem:").unwrap_or(0), pages("RssFile:").unwrap_or(0));
    pages("RssAnon:").map(|own| Resident { own, shared, files })
}

/// The value of a line such as `MemTotal:  24000 kB`, in bytes.
fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    let number: u64 = rest.split_whitespace().next()?.parse().ok()?;
    number.checked_mul(1024)
}

fn granted_below(root: &Path, own: &str) -> Option<u64> {
    cgroup::smallest(root, own, "memory", |group| {
        let read = |name: &str| std::fs::read_to_string(group.join(name)).ok();
        let text = read("memory.max").or_else(|| read("memory.limit_in_bytes"))?;
        // Version 2 writes "max" for no limit, version 1 a number beyond every machine.
        text.trim().parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::{
        available_bytes, granted_below, held_bytes, machine_bytes, refuse_huge_pages, resident_in,
        with_huge_pages,
    };

    #[test]
    fn the_kernels_numbers_are_read() {
        assert_eq!(machine_bytes("MemTotal:       24000 kB\nMemFree: 1 kB\n"), Some(24_576_000));
        assert_eq!(machine_bytes("nonsense"), None);
        let status = "VmRSS:\t 900 kB\nRssAnon:\t 300 kB\nRssFile:\t 598 kB\nRssShmem:\t 2 kB\n";
        let resident = resident_in(status).expect("the kernel tells it");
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
        assert_eq!(granted_below(root.path(), own), None);
        write("system.slice", "memory.max", "5000000\n");
        assert_eq!(granted_below(root.path(), own), Some(5_000_000));
        write("system.slice/rb.service", "memory.max", "4000000\n");
        assert_eq!(granted_below(root.path(), own), Some(4_000_000));
        write("memory/job", "memory.limit_in_bytes", "3000000\n");
        assert_eq!(granted_below(root.path(), "5:memory:/job\n"), Some(3_000_000));
        assert_eq!(granted_below(root.path(), "5:cpu:/job\n"), None);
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
