//! Measures how much more memory the kernel can give this process before it kills one. The vault
//! asks before it runs scrypt beside open streams.

use std::path::Path;

use rustbalance_runtime::cgroup;

/// The names under which one version of cgroups reports its memory.
struct CgroupFiles {
    limits: &'static [&'static str],
    used: &'static str,
    /// The lines of `memory.stat` that count the page cache, which the kernel can reclaim.
    cache: [&'static str; 2],
}

const CGROUP_VERSIONS: [CgroupFiles; 2] = [
    CgroupFiles {
        // Above `memory.high` the kernel throttles the process until it hardly runs.
        limits: &["memory.max", "memory.high"],
        used: "memory.current",
        cache: ["active_file", "inactive_file"],
    },
    CgroupFiles {
        limits: &["memory.limit_in_bytes"],
        used: "memory.usage_in_bytes",
        cache: ["total_active_file", "total_inactive_file"],
    },
];

/// Returns the free bytes of the machine with its swap, or those of a cgroup that has fewer.
pub(crate) fn free_bytes() -> Option<u64> {
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    least_free(&meminfo, Path::new(cgroup::MOUNT), &cgroup::of_this_process())
}

fn least_free(meminfo: &str, root: &Path, proc_self_cgroup: &str) -> Option<u64> {
    let swap = number(meminfo, "SwapFree:").unwrap_or(0);
    let machine = number(meminfo, "MemAvailable:").map(|available| (available + swap) * 1024);
    let cgroups = cgroup::smallest(root, proc_self_cgroup, "memory", |group| {
        CGROUP_VERSIONS.iter().find_map(|files| files.free_bytes(group))
    });
    machine.into_iter().chain(cgroups).min()
}

impl CgroupFiles {
    /// Returns `None` if `group` has no limit, or is of the other version.
    fn free_bytes(&self, group: &Path) -> Option<u64> {
        let read = |name: &str| std::fs::read_to_string(group.join(name)).ok();
        let read_number = |name: &str| read(name)?.trim().parse::<u64>().ok();
        let limit = self.limits.iter().filter_map(|name| read_number(name)).min()?;
        let stat = read("memory.stat").unwrap_or_default();
        let cache = self.cache.iter().filter_map(|name| number(&stat, name)).sum();
        Some(limit.saturating_sub(read_number(self.used)?.saturating_sub(cache)))
    }
}

/// Returns the number after `name`, in the line that begins with that word.
fn number(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines
        .find_map(|mut words| words.next().filter(|word| *word == name).and(words.next()))?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::{free_bytes, least_free};

    #[test]
    fn the_least_free_memory_counts_and_the_page_cache_is_free() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let write = |group: &str, files: &[(&str, &str)]| {
            let group = root.path().join(group);
            std::fs::create_dir_all(&group).expect("a new directory");
            for (name, text) in files {
                std::fs::write(group.join(name), text).expect("a new file");
            }
        };
        let meminfo = "MemFree: 1 kB\nMemAvailable:   7 kB\nSwapFree:  3 kB\n";
        let free = |groups| least_free(meminfo, root.path(), groups);
        write("pod/own", &[("memory.max", "max\n"), ("memory.current", "500\n")]);
        assert_eq!(free("0::/pod/own\n"), Some(10_240));
        let stat = ("memory.stat", "anon 5000\ninactive_file 300\nactive_file 700\n");
        write("pod", &[("memory.max", "9000\n"), ("memory.current", "6000\n"), stat]);
        assert_eq!(free("0::/pod/own\n"), Some(4000));
        write("pod/own", &[("memory.high", "400\n")]);
        assert_eq!(free("0::/pod/own\n"), Some(0));
        let stat = ("memory.stat", "active_file 1\ntotal_active_file 20\n");
        let (limit, used) =
            (("memory.limit_in_bytes", "900\n"), ("memory.usage_in_bytes", "120\n"));
        write("memory/job", &[limit, used, stat]);
        assert_eq!(free("5:memory:/job\n"), Some(800));
        assert!(free_bytes().is_some(), "this kernel's files are read");
    }
}
