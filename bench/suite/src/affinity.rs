//! Pins the threads of processes to a CPU.

use anyhow::{Context as _, Result};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use crate::cost::Tree;

/// Threads that are pinned. They get their former CPUs again when this is dropped.
pub(crate) struct Pinned(Vec<(Pid, CpuSet)>);

/// Returns the CPUs on which this process may run, in order; at least one.
pub(crate) fn allowed_cpus() -> Result<Vec<usize>> {
    let allowed = sched_getaffinity(Pid::this())?;
    Ok((0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true)).collect())
}

impl Pinned {
    /// Pins all threads of `tree` to the first of the [`allowed_cpus`].
    pub(crate) fn to_first_cpu(tree: &Tree) -> Result<Pinned> {
        Pinned::to(tree, *allowed_cpus()?.first().context("there is no CPU")?)
    }

    /// Pins all threads of `tree` to `cpu`. A thread that ends meanwhile is left out.
    pub(crate) fn to(tree: &Tree, cpu: usize) -> Result<Pinned> {
        let mut only = CpuSet::new();
        only.set(cpu)?;
        let tasks = tree.pids().into_iter().map(|pid| format!("/proc/{pid}/task"));
        let tasks = tasks.filter_map(|dir| std::fs::read_dir(dir).ok()).flatten().flatten();
        let pin = |task: std::fs::DirEntry| {
            let thread = Pid::from_raw(task.file_name().to_str()?.parse().ok()?);
            let former = sched_getaffinity(thread).ok()?;
            sched_setaffinity(thread, &only).ok().map(|()| (thread, former))
        };
        Ok(Pinned(tasks.filter_map(pin).collect()))
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        for (thread, former) in &self.0 {
            // The thread may have ended.
            let _ = sched_setaffinity(*thread, former);
        }
    }
}
