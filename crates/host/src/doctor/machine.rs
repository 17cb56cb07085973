//! The checks of `rustbalance doctor` that concern the machine: clock, kernel, CPUs, memory and
//! resource limits. The public functions read the machine's values. They pass each value to a
//! private function that only judges it, so that tests can supply any value.
//!
//! `run` is the command `rustbalance run`.
//!
//! Some thresholds come from [`tune::wanted_number`]. They are the values that `rustbalance tune`
//! recommends.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::resource::{Resource, getrlimit};
use rustbalance_runtime::ring::{self, ProbeError};
use rustbalance_runtime::{memory, pinning};
use rustbalance_types::clock;

use super::{Finding, Grade, finding};
use crate::{limits, tune};

/// Files whose existence shows that an NTP client is running, each with the text to report.
/// adjtimex(2) would tell directly whether the clock is synchronized, but calling it needs
/// `unsafe`.
const NTP_SIGNS: &[(&str, &str)] = &[
    ("/run/systemd/timesync/synchronized", "systemd-timesyncd has set the clock"),
    ("/run/chrony/chronyd.pid", "chronyd runs"),
    ("/run/chronyd.pid", "chronyd runs"),
    ("/run/ntpd.pid", "ntpd runs"),
    ("/run/openntpd.pid", "ntpd runs"),
];

/// The oldest kernel that this version is tested on: Debian 12's.
const KERNEL_TESTED: (u32, u32) = (6, 1);

/// The memory that one data core needs to serve about 2,000 clients, in megabytes.
const MEGABYTES_PER_CORE_WANTED: u64 = 300;

/// Runs the checks that do not depend on the configuration.
pub fn findings() -> Vec<Finding> {
    let cpus = pinning::available_cores().len();
    let mut findings = vec![
        clock(clock::wall(), ntp_sign()),
        kernel(&read("/proc/sys/kernel/osrelease")),
        io_uring(
            &ring::probe(),
            &read("/proc/sys/kernel/osrelease"),
            &read("/proc/sys/kernel/io_uring_disabled"),
            &read("/proc/self/status"),
        ),
        cores(cpus),
        quota(cpus, crate::cpus::quota_cpus()),
        memory(memory::available_bytes(), cpus),
        numa(&read("/sys/devices/system/node/online")),
        randomness(&read("/proc/sys/kernel/random/entropy_avail")),
        core_dumps(&read("/proc/sys/kernel/core_pattern")),
    ];
    let unknown = |what: &'static str, error: nix::Error| {
        finding(Grade::Warn, what, format!("cannot tell: {error}"))
    };
    findings.push(match getrlimit(Resource::RLIMIT_NOFILE) {
        Ok((_, hard)) => open_files(hard),
        Err(error) => unknown("open files", error),
    });
    findings.push(match getrlimit(Resource::RLIMIT_MEMLOCK) {
        Ok((soft, _)) => locked_memory(soft),
        Err(error) => unknown("locked memory", error),
    });
    findings
}

/// Reads a file of `/proc` or `/sys`. Returns an empty string if it cannot be read.
fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// Returns the text of the first entry of [`NTP_SIGNS`] whose file exists.
fn ntp_sign() -> Option<&'static str> {
    NTP_SIGNS.iter().find(|(path, _)| Path::new(path).exists()).map(|(_, text)| *text)
}

/// Checks that the date is plausible, and that there is a `sign` of a running NTP client.
fn clock(now: SystemTime, sign: Option<&str>) -> Finding {
    let year_2025 = UNIX_EPOCH + Duration::from_secs(1_735_689_600);
    if now < year_2025 {
        let text = "the date is before 2025 -> set the clock, and run NTP";
        return finding(Grade::Fail, "clock", text);
    }
    match sign {
        Some(sign) => finding(
            Grade::Ok,
            "clock",
            format!("{sign}; `run` measures the clock skew against relays"),
        ),
        None => finding(
            Grade::Warn,
            "clock",
            "no sign of an NTP client; publishing stops if relays report that the clock is 5 \
             minutes fast -> install chrony or systemd-timesyncd, unless a virtual machine's host \
             sets the clock",
        ),
    }
}

fn kernel(release: &str) -> Finding {
    let tested = format!("{}.{}", KERNEL_TESTED.0, KERNEL_TESTED.1);
    match version(release) {
        None => finding(Grade::Warn, "kernel", "not Linux, or /proc is not mounted"),
        Some(version) if version < KERNEL_TESTED => finding(
            Grade::Warn,
            "kernel",
            format!("{release}; tested from {tested} -> use a newer one if something is odd"),
        ),
        Some(_) => finding(Grade::Ok, "kernel", release),
    }
}

/// Parses the major and minor version from a kernel release such as `6.1.0-37-amd64`.
fn version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Judges the result of `probe`, an attempt to use io_uring. If that failed, looks for the cause in
/// the kernel's `release`, in the sysctl `kernel.io_uring_disabled`, and in the text of
/// `/proc/self/status`.
fn io_uring(
    probe: &Result<(), ProbeError>,
    release: &str,
    disabled: &str,
    proc_status: &str,
) -> Finding {
    let Err(error) = probe else {
        return finding(Grade::Ok, "io_uring", "works, each data core runs on one".to_owned());
    };
    let has_seccomp_filter = proc_status
        .lines()
        .any(|line| line.strip_prefix("Seccomp:").is_some_and(|mode| mode.trim() == "2"));
    let cause = match disabled {
        "2" => "kernel.io_uring_disabled = 2 forbids it",
        "1" => "kernel.io_uring_disabled = 1 leaves it to CAP_SYS_ADMIN and kernel.io_uring_group",
        _ if version(release).is_none_or(|version| version < (6, 1)) => "Linux 6.1 is needed",
        _ if has_seccomp_filter => "a seccomp filter (container?) may forbid it",
        _ => "nothing is known that forbids it",
    };
    let text = format!("{error} ({cause}): data cores run on epoll");
    finding(Grade::Warn, "io_uring", text)
}

fn cores(cpus: usize) -> Finding {
    match cpus {
        0 => finding(
            Grade::Fail,
            "cores",
            "the kernel names no CPU that may be used -> check the cpuset of the container",
        ),
        1 => finding(
            Grade::Warn,
            "cores",
            "1 CPU: one instance, which shares it with the control core -> use two or more",
        ),
        _ => {
            let control_cpu = if cpus < 4 { "shares the first" } else { "gets one for itself" };
            let text = format!("{cpus} CPUs may be used; the control core {control_cpu}");
            finding(Grade::Ok, "cores", text)
        }
    }
}

/// Warns if the cgroup's CPU `quota`, in CPUs, is below the number of usable `cpus`.
fn quota(cpus: usize, quota: Option<f64>) -> Finding {
    match quota {
        Some(granted) if granted < cpus as f64 => finding(
            Grade::Warn,
            "cpu quota",
            format!(
                "the cgroup grants {granted:.1} of {cpus} CPUs; every circuit waits when they are \
                 used up -> raise CPUQuota (systemd) or --cpus (containers), or name fewer \
                 [turbo] cores"
            ),
        ),
        _ => finding(Grade::Ok, "cpu quota", "none below the number of CPUs"),
    }
}

/// Warns if the machine has several NUMA nodes. `online` is the kernel's list of nodes, such as
/// `0`, `0-1` or `0,2-3`.
fn numa(online: &str) -> Finding {
    if online.contains(['-', ',']) {
        finding(
            Grade::Warn,
            "numa",
            format!(
                "nodes {online}: memory of another node is slower -> keep [turbo] cores on one"
            ),
        )
    } else {
        finding(Grade::Ok, "numa", "one node")
    }
}

fn randomness(entropy_bits: &str) -> Finding {
    match entropy_bits.parse::<u32>() {
        Ok(bits) if bits < 128 => finding(
            Grade::Warn,
            "randomness",
            format!("only {bits} bits yet -> wait, or install rng-tools: a key needs 256"),
        ),
        Ok(_) => finding(Grade::Ok, "randomness", "the kernel's generator is ready"),
        Err(_) => finding(Grade::Ok, "randomness", "the kernel's (it does not say how much)"),
    }
}

/// Checks `net.ipv4.tcp_migrate_req`. If it is 0, closing a listening TCP socket resets the
/// connections that still wait in its accept queue. Each network namespace has its own value, and
/// in a container's namespace it starts as 0.
pub fn listeners() -> Finding {
    listener_migration(&read("/proc/sys/net/ipv4/tcp_migrate_req"))
}

/// Judges the value of `net.ipv4.tcp_migrate_req`; an empty string means that it could not be read.
fn listener_migration(migrate: &str) -> Finding {
    let wanted = tune::wanted_number("net.ipv4.tcp_migrate_req");
    match migrate {
        _ if migrate.parse::<u64>().is_ok_and(|current| current < wanted) => finding(
            Grade::Warn,
            "listeners",
            format!(
                "net.ipv4.tcp_migrate_req = {migrate}: connections that the kernel accepted ahead \
                 are reset when a listener closes, as in an upgrade -> sysctl \
                 net.ipv4.tcp_migrate_req={wanted}, in the network namespace of the service, gives \
                 them to another core or process"
            ),
        ),
        "" => finding(
            Grade::Warn,
            "listeners",
            "cannot tell net.ipv4.tcp_migrate_req -> use Linux 5.14 or later, and set it to 1",
        ),
        _ => finding(
            Grade::Ok,
            "listeners",
            format!("net.ipv4.tcp_migrate_req = {migrate}: no connection is lost with a listener"),
        ),
    }
}

/// Checks that the `available` bytes of memory are enough for a data core on each CPU. Also reports
/// how much of it the service may use with the default of the configuration key `memory_max`.
fn memory(available: Option<u64>, cpus: usize) -> Finding {
    let Some(available) = available else {
        let text = "cannot tell how much there is -> write memory_max as an amount";
        return finding(Grade::Warn, "memory", text);
    };
    let megabytes = available / 1_000_000;
    let percent = limits::MEMORY_PERCENT_DEFAULT;
    let usable_mb = megabytes / 100 * u64::from(percent);
    let text = format!("{megabytes} MB, of which a service may hold {usable_mb} ({percent} %)");
    if megabytes / cpus.max(1) as u64 >= MEGABYTES_PER_CORE_WANTED {
        return finding(Grade::Ok, "memory", text);
    }
    let text = format!("{text}: little for {cpus} cores -> give it more, or lower turbo.instances");
    finding(Grade::Warn, "memory", text)
}

/// Reports on core dumps, given the sysctl `kernel.core_pattern`. This never warns, because `run`
/// disables core dumps for its own process.
fn core_dumps(pattern: &str) -> Finding {
    let text = if pattern.starts_with('|') {
        "a handler collects them, but `run` switches them off for itself"
    } else {
        "`run` switches them off for itself"
    };
    finding(Grade::Ok, "core dumps", text)
}

/// Checks the hard limit on open files. The soft limit does not matter, because `run` raises it to
/// the hard limit.
fn open_files(hard: u64) -> Finding {
    if hard < tune::wanted_number("LimitNOFILE") {
        finding(
            Grade::Warn,
            "open files",
            format!(
                "at most {hard}, one for each stream -> raise it (systemd: LimitNOFILE=1048576)"
            ),
        )
    } else {
        finding(Grade::Ok, "open files", format!("up to {hard}"))
    }
}

/// Checks that an io_uring can be created for each of `cores` data cores, and as many again for the
/// new process of an upgrade.
///
/// The check really creates the rings, and then drops them. A calculation would not do: how much
/// locked memory a ring takes depends on the kernel, and all processes of a user share the limit.
pub fn rings(cores: usize) -> Finding {
    let (created, error) = ring::probe_rings(2 * cores);
    let cause = error.map_or_else(String::new, |error| ring::explain(&error));
    rings_possible(created, cores, &cause)
}

/// Judges the result of [`rings`]: `created` rings could be created, and `cause` explains why the
/// next one could not.
fn rings_possible(created: usize, cores: usize, cause: &str) -> Finding {
    if created >= 2 * cores {
        let text = format!("{cores} can be made, and as many again for an upgrade");
        return finding(Grade::Ok, "rings", text);
    }
    let shortfall = if created < cores {
        format!("{created} of {cores} can be made now: the other data cores")
    } else {
        format!("{cores} can be made, but not as many again: in an upgrade some data cores")
    };
    finding(Grade::Warn, "rings", format!("{shortfall} run on epoll -> {cause}"))
}

/// Checks the soft limit on locked memory. Decrypted keys are locked in memory to keep them out of
/// swap.
fn locked_memory(soft: u64) -> Finding {
    if soft >= tune::wanted_number("LimitMEMLOCK") {
        return finding(Grade::Ok, "locked memory", "there is room for keys and io_uring");
    }
    let text =
        format!("at most {soft} bytes for keys and io_uring -> raise LimitMEMLOCK= or `ulimit -l`");
    finding(Grade::Warn, "locked memory", text)
}

/// Warns if `rustbalance tune` would change any kernel setting, and names the command that applies
/// the changes. `changes` has one description for each such setting.
pub fn tuning(changes: &[String]) -> Finding {
    let Some(first) = changes.first() else {
        return finding(
            Grade::Ok,
            "tuning",
            "the kernel's settings are as `rustbalance tune` has them",
        );
    };
    let more = match changes.len() {
        1 => String::new(),
        count => format!(", and {} more", count - 1),
    };
    let text = format!("{first}{more}; `rustbalance tune` shows why -> {}", tune::APPLY_COMMAND);
    finding(Grade::Warn, "tuning", text)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::doctor::Grade;

    #[test]
    fn a_clock_is_judged_by_its_year_and_by_its_ntp_client() {
        let old = UNIX_EPOCH + Duration::from_secs(1_000_000_000);
        assert_eq!(clock(old, Some("chronyd runs")).grade, Grade::Fail);
        assert_eq!(clock(clock::wall(), None).grade, Grade::Warn);
        assert_eq!(clock(clock::wall(), Some("chronyd runs")).grade, Grade::Ok);
    }

    #[test]
    fn kernels_are_compared_as_numbers() {
        assert_eq!(version("6.1.0-37-amd64"), Some((6, 1)));
        assert_eq!(version("6.18-rc1"), Some((6, 18)));
        assert_eq!(version(""), None);
        assert_eq!(kernel("6.1.0-37-amd64").grade, Grade::Ok);
        assert_eq!(kernel("5.10.0-9-amd64").grade, Grade::Warn);
        assert_eq!(kernel("6.10.1").grade, Grade::Ok);
    }

    #[test]
    fn what_forbids_io_uring_is_named() {
        let refused = Err(ProbeError::Forbidden);
        let text = |release, disabled, status| io_uring(&refused, release, disabled, status).text;
        assert!(text("6.6.0", "2", "").contains("kernel.io_uring_disabled = 2"));
        assert!(text("6.6.0", "1", "").contains("kernel.io_uring_disabled = 1"));
        assert!(text("5.19.0", "", "").contains("Linux 6.1 is needed"));
        assert!(text("6.1.0", "", "Name:\tx\nSeccomp:\t2\n").contains("seccomp"));
        assert!(text("6.1.0", "0", "Seccomp:\t0\nSeccomp_filters:\t2\n").contains("nothing is"));
        assert_eq!(io_uring(&refused, "6.1.0", "0", "").grade, Grade::Warn);
        assert_eq!(io_uring(&Ok(()), "6.1.0", "0", "").grade, Grade::Ok);
    }

    #[test]
    fn cores_quota_and_nodes_are_judged() {
        let grades = [0, 1, 2, 64].map(|cpus| cores(cpus).grade);
        assert_eq!(grades, [Grade::Fail, Grade::Warn, Grade::Ok, Grade::Ok]);
        assert_eq!(quota(4, Some(1.5)).grade, Grade::Warn);
        assert_eq!(quota(4, Some(4.0)).grade, Grade::Ok);
        assert_eq!(quota(4, None).grade, Grade::Ok);
        assert_eq!(numa("0-1").grade, Grade::Warn);
        assert_eq!([numa("0").grade, numa("").grade], [Grade::Ok; 2]);
        let gigabyte = Some(1_000_000_000);
        assert_eq!(
            [memory(gigabyte, 2).grade, memory(gigabyte, 8).grade],
            [Grade::Ok, Grade::Warn]
        );
        assert_eq!(memory(None, 2).grade, Grade::Warn);
    }

    #[test]
    fn listeners_that_lose_connections_are_warned_of() {
        let one = listener_migration("0");
        assert!(one.grade == Grade::Warn && one.text.contains(" -> sysctl net.ipv4"), "{one:?}");
        assert_eq!(listener_migration("1").grade, Grade::Ok);
        assert!(listener_migration("").text.starts_with("cannot tell"));
    }

    #[test]
    fn rings_are_needed_twice_in_an_upgrade() {
        let grades = [8, 9, 7, 4, 3, 0].map(|count| rings_possible(count, 4, "no memory").grade);
        assert_eq!(grades[..2], [Grade::Ok; 2]);
        assert_eq!(grades[2..], [Grade::Warn; 4]);
        let one = rings_possible(3, 4, "no memory");
        assert!(one.text.contains("3 of 4") && one.text.ends_with("no memory"), "{one:?}");
        assert!(rings_possible(4, 4, "no memory").text.contains("in an upgrade"));
    }

    #[test]
    fn limits_and_randomness_are_judged() {
        assert_eq!([open_files(1024).grade, open_files(65_536).grade], [Grade::Warn, Grade::Ok]);
        assert_eq!(
            [locked_memory(65_536).grade, locked_memory(8 << 20).grade],
            [Grade::Warn, Grade::Ok]
        );
        assert_eq!([randomness("12").grade, randomness("256").grade], [Grade::Warn, Grade::Ok]);
        assert!(core_dumps("|/usr/lib/systemd/systemd-coredump").text.contains("handler"));
    }

    #[test]
    fn what_tune_would_change_ends_with_the_command_that_does_it() {
        assert_eq!(tuning(&[]).grade, Grade::Ok);
        let changes = ["a = 1, wanted 2".to_owned(), "b = 3, wanted 4".to_owned()];
        let one = tuning(&changes);
        assert!(one.text.starts_with("a = 1, wanted 2, and 1 more;"), "{one:?}");
        assert!(one.text.ends_with(" -> sudo rustbalance tune apply"), "{one:?}");
    }

    #[test]
    fn whatever_is_found_says_what_to_do() {
        for one in findings() {
            let says = one.text.contains(" -> ") || one.text.starts_with("cannot tell");
            assert!(one.grade == Grade::Ok || says || one.what == "kernel", "{one:?}");
        }
    }
}
