//! CPU quotas for threads and processes, by cgroups below the caller's own. With them a small
//! machine emulates many slow cores. It needs root.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};

/// The CPU time of one period: the least that the kernel allows.
const SLICE: Duration = Duration::from_millis(1);
/// Where the controller `cpu` of cgroup v1 is mounted.
const V1: &str = "/sys/fs/cgroup/cpu";
/// Where cgroup v2 is mounted.
const V2: &str = "/sys/fs/cgroup";

/// The quotas of one process. Dropping this lifts them.
#[derive(Debug)]
pub struct Quotas {
    /// The process.
    pid: u32,
    /// Its cgroup, and then those of its threads.
    groups: Vec<PathBuf>,
}

impl Quotas {
    /// Gives a whole process `percent` of a CPU.
    ///
    /// # Errors
    /// When cgroups cannot be written.
    pub fn for_process(pid: u32, percent: f64) -> Result<Quotas> {
        let quotas = Quotas::enter(pid)?;
        limit(&quotas.groups[0], percent)?;
        Ok(quotas)
    }

    /// Gives each data thread of a process `percent` of a CPU.
    ///
    /// # Errors
    /// When cgroups cannot be written.
    pub fn for_data_threads(pid: u32, percent: f64) -> Result<Quotas> {
        let mut quotas = Quotas::enter(pid)?;
        let parent = quotas.groups[0].clone();
        for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
            let task = task?;
            let name = std::fs::read_to_string(task.path().join("comm")).unwrap_or_default();
            if !name.starts_with("data-") {
                continue;
            }
            let group = quotas.create(parent.join(task.file_name()))?;
            if !is_v1() {
                write(&group, "cgroup.type", "threaded")?;
                write(&parent, "cgroup.subtree_control", "+cpu")?;
            }
            limit(&group, percent)?;
            let threads = if is_v1() { "tasks" } else { "cgroup.threads" };
            write(&group, threads, &task.file_name().to_string_lossy())?;
        }
        Ok(quotas)
    }

    /// Moves a process into a cgroup of its own.
    fn enter(pid: u32) -> Result<Quotas> {
        let mut quotas = Quotas { pid, groups: Vec::new() };
        let parent = parent_group()?;
        if !is_v1() {
            write(&parent, "cgroup.subtree_control", "+cpu")?;
        }
        let group = quotas.create(parent.join(format!("rustbalance-bench-{pid}")))?;
        write(&group, "cgroup.procs", &pid.to_string())?;
        Ok(quotas)
    }

    fn create(&mut self, group: PathBuf) -> Result<PathBuf> {
        let advice = "a quota needs root and the cgroup controller `cpu`; --quota 0 needs neither";
        std::fs::create_dir(&group)
            .with_context(|| format!("cannot make {}: {advice}", group.display()))?;
        self.groups.push(group.clone());
        Ok(group)
    }
}

impl Drop for Quotas {
    fn drop(&mut self) {
        if let Some(parent) = self.groups.first().and_then(|group| group.parent()) {
            // Fails for a process that has ended, whose cgroups are empty too.
            let _ = write(parent, "cgroup.procs", &self.pid.to_string());
        }
        for group in self.groups.iter().rev() {
            if let Err(error) = std::fs::remove_dir(group) {
                eprintln!("{} is left: {error}", group.display());
            }
        }
    }
}

/// Whether this process may set quotas.
pub fn is_available() -> bool {
    let mut quotas = Quotas { pid: std::process::id(), groups: Vec::new() };
    let name = format!("rustbalance-bench-{}", quotas.pid);
    let is_made = parent_group().and_then(|parent| quotas.create(parent.join(name))).is_ok();
    quotas.groups.drain(..).all(|group| std::fs::remove_dir(group).is_ok()) && is_made
}

fn is_v1() -> bool {
    Path::new(V1).join("cpu.cfs_quota_us").exists()
}

/// Returns the cgroup below which the quotas are made. In cgroup v2 that is the root, since no
/// other cgroup that has processes may pass a controller on.
fn parent_group() -> Result<PathBuf> {
    if !is_v1() {
        return Ok(V2.into());
    }
    let memberships = std::fs::read_to_string("/proc/self/cgroup")?;
    let own = memberships.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|controller| controller == "cpu").then_some(path)
    });
    // In a container, the mount's root is the caller's cgroup.
    let group = Path::new(V1).join(own.unwrap_or_default().trim_start_matches('/'));
    Ok(if group.exists() { group } else { V1.into() })
}

fn limit(group: &Path, percent: f64) -> Result<()> {
    let slice_us = SLICE.as_micros();
    let period_us = SLICE.mul_f64(100.0 / percent).as_micros();
    if !is_v1() {
        return write(group, "cpu.max", &format!("{slice_us} {period_us}"));
    }
    write(group, "cpu.cfs_period_us", &period_us.to_string())?;
    write(group, "cpu.cfs_quota_us", &slice_us.to_string())
}

fn write(group: &Path, file: &str, text: &str) -> Result<()> {
    let path = group.join(file);
    std::fs::write(&path, text)
        .with_context(|| format!("cannot write {text} to {}", path.display()))
}
