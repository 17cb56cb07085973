//! The cost of processes, from outside: CPU of whole process trees, memory, the machine's load.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::Result;
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;

/// The figure that has the use of all CPUs of the machine.
pub(crate) const BUSY: &str = "machine_busy_percent";
/// From this use of the CPUs on, they may have been the limit.
pub(crate) const FULL_PERCENT: f64 = 85.0;

/// Processes that are one subject, with all their descendants.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    /// The processes at its top.
    pub roots: Vec<u32>,
}

/// What something has cost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    /// CPU of the subject's processes.
    pub cpu_seconds: f64,
    /// The use of all CPUs: by relays and clients as well, and what the machine takes at rest.
    pub machine_percent: f64,
    /// How long it took.
    pub seconds: f64,
}

/// Does something, and returns what it has cost a subject.
pub(crate) fn cost_of<T>(tree: &Tree, what: impl FnOnce() -> Result<T>) -> Result<(T, Cost)> {
    let (cpu, machine, started) = (tree.cpu(), machine_busy(), Instant::now());
    let result = what()?;
    let seconds = started.elapsed().as_secs_f64();
    let cpu_seconds = tree.cpu().saturating_sub(cpu).as_secs_f64();
    let machine_percent = percent_of_machine(machine_busy().saturating_sub(machine), seconds);
    Ok((result, Cost { cpu_seconds, machine_percent, seconds }))
}

/// Returns CPU time as a part of what all CPUs have in so many seconds.
pub(crate) fn percent_of_machine(time: Duration, seconds: f64) -> f64 {
    // Reading the number takes several files, which a short unit of work should not pay for.
    static CPUS: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    100.0 * time.as_secs_f64() / seconds / *CPUS as f64
}

impl Tree {
    /// User and system time so far. Exact to the nanosecond for what runs, to the clock tick for
    /// children that have ended and were waited for.
    pub(crate) fn cpu(&self) -> Duration {
        self.pids().into_iter().map(|pid| clock(pid) + reaped(pid)).sum()
    }

    /// Resident memory in bytes, as it would be on a machine of its own: what is private to each
    /// process, and each page of a file that processes of this tree share once. Processes outside
    /// of it, such as relays that run the same program, make it neither more nor less.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let mut shared = BTreeMap::new();
        let private: u64 = self.pids().into_iter().map(|pid| private_bytes(pid, &mut shared)).sum();
        private + shared.values().sum::<u64>()
    }

    /// The part of that memory which no file holds, and which the kernel therefore cannot drop.
    pub(crate) fn anonymous_bytes(&self) -> u64 {
        self.sum_of_field("smaps_rollup", "Anonymous:")
    }

    /// The sum of the most resident memory that each process has had.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.sum_of_field("status", "VmHWM:")
    }

    /// Adds a field in kB of each process's `file` in `/proc`, and returns bytes.
    fn sum_of_field(&self, file: &str, field: &str) -> u64 {
        let of_process = |pid| {
            let text = std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
            let line = text.lines().find_map(|line| line.strip_prefix(field))?;
            Some(1024 * line.split_whitespace().next()?.parse::<u64>().ok()?)
        };
        self.pids().into_iter().filter_map(of_process).sum()
    }

    /// Every process of it that runs now.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let mut found = Vec::new();
        let mut waiting = self.roots.clone();
        while let Some(pid) = waiting.pop() {
            waiting.extend(children(pid));
            found.push(pid);
        }
        found
    }
}

/// A process's CPU clock: all its threads, ended ones as well.
fn clock(pid: u32) -> Duration {
    let Ok(pid) = i32::try_from(pid) else { return Duration::ZERO };
    clock_getcpuclockid(Pid::from_raw(pid))
        .and_then(ClockId::now)
        .map_or(Duration::ZERO, Duration::from)
}

/// Time of children that a process has waited for: `cutime + cstime` of proc_pid_stat(5).
fn reaped(pid: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let Some((_, fields)) = stat.rsplit_once(") ") else { return Duration::ZERO };
    // Fields 16 and 17, of which the first two are cut off; 100 ticks a second on every Linux.
    let ticks = fields.split(' ').skip(13).take(2).filter_map(|ticks| ticks.parse::<u64>().ok());
    Duration::from_millis(10 * ticks.sum::<u64>())
}

/// Direct children of a process, whichever of its threads made them.
fn children(pid: u32) -> Vec<u32> {
    let Ok(tasks) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    let lists = tasks.flatten().map(|task| task.path().join("children"));
    let texts = lists.filter_map(|path| std::fs::read_to_string(path).ok());
    let pids = |text: String| -> Vec<u32> {
        text.split_whitespace().filter_map(|pid| pid.parse().ok()).collect()
    };
    texts.flat_map(pids).collect()
}

/// Where a mapping of a file begins: the file's name and the offset in it.
type Region = (String, String);

/// Resident bytes of a process that are its own; those that it may share are put into `shared`, the
/// most for each region. See proc_pid_smaps(5).
fn private_bytes(pid: u32, shared: &mut BTreeMap<Region, u64>) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps")).unwrap_or_default();
    let mut private = 0;
    let mut region = None;
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let Some(first) = words.next() else { continue };
        match first.strip_suffix(':') {
            // "address perms offset dev inode path"; what has no path is memory without a file.
            None => {
                let offset = words.nth(1).unwrap_or_default().to_owned();
                let path = words.nth(2).filter(|path| path.starts_with('/'));
                region = path.map(|path| (path.to_owned(), offset));
            }
            Some(field) => {
                let kb = words.next().and_then(|kb| kb.parse::<u64>().ok()).unwrap_or_default();
                match (field, &region) {
                    ("Private_Clean" | "Private_Dirty", _) => private += kb * 1024,
                    ("Shared_Clean" | "Shared_Dirty", None) => private += kb * 1024,
                    ("Shared_Clean", Some(region)) => {
                        let most = shared.entry(region.clone()).or_default();
                        *most = (*most).max(kb * 1024);
                    }
                    _ => {}
                }
            }
        }
    }
    private
}

/// CPU time of the whole machine: all but idle and waiting for a disk, over all CPUs.
pub(crate) fn machine_busy() -> Duration {
    machine_time(&[0, 1, 2, 5, 6, 7])
}

/// The time in which the host has withheld a CPU from this virtual machine, over all CPUs.
pub(crate) fn machine_stolen() -> Duration {
    machine_time(&[7])
}

/// Adds columns of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq and steal, from 0.
fn machine_time(columns: &[usize]) -> Duration {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let ticks = |column: &usize| stat.split_whitespace().nth(column + 1)?.parse::<u64>().ok();
    Duration::from_millis(10 * columns.iter().filter_map(ticks).sum::<u64>())
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use kit::Program;

    use super::{Tree, machine_busy};

    fn sleeper() -> Program {
        Program::start(Command::new("sleep").arg("60"))
    }

    #[test]
    fn a_busy_process_costs_what_it_takes_and_the_machine_too() {
        let tree = Tree { roots: vec![std::process::id()] };
        let (before, machine) = (tree.cpu(), machine_busy());
        let mut sum = 0_u64;
        while tree.cpu() - before < Duration::from_millis(50) {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        assert!(machine_busy() - machine >= Duration::from_millis(30));
        assert!(tree.memory_bytes() > 100_000);
    }

    #[test]
    fn children_belong_to_the_tree() {
        let child = sleeper();
        assert!(Tree { roots: vec![std::process::id()] }.pids().contains(&child.pid()));
    }

    #[test]
    fn a_file_that_two_processes_map_counts_once() {
        let pair = [sleeper(), sleeper()];
        let ids = pair.each_ref().map(Program::pid);
        let sleeps = |pid: &u32| kit::read(format!("/proc/{pid}/stat")).contains("(sleep) S");
        kit::eventually("both sleep", 10, || ids.iter().all(sleeps));
        let one = Tree { roots: vec![ids[0]] }.memory_bytes();
        let anonymous = Tree { roots: vec![ids[0]] }.anonymous_bytes();
        let both = Tree { roots: ids.to_vec() }.memory_bytes();
        assert!((1..one / 2).contains(&anonymous), "most of it is libc: {anonymous} of {one}");
        assert!(one > 500_000, "libc alone has more: {one}");
        assert!(both > one && both < one * 3 / 2, "{one} and {both}");
    }

    #[test]
    fn what_is_gone_costs_nothing() {
        let child = Program::start(&mut Command::new("true"));
        child.wait(60);
        let tree = Tree { roots: vec![child.pid()] };
        assert_eq!(tree.cpu(), Duration::ZERO);
        assert_eq!(tree.memory_bytes(), 0);
    }
}
