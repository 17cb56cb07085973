//! `rustbalance speed`: runs the circuit engine in memory on 1, 2, 4 ... all usable CPUs, in the
//! order in which data cores get them. Opens no socket and writes no file.

use std::fmt::Write as _;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use rustbalance_circuit::speed::{self, Backend, Throughput};
use rustbalance_host::cpus::{available_topology, quota_cpus};
use rustbalance_runtime::pinning;
use serde::Serialize;

use crate::args::EXIT_FAILED;

/// The time of all measurements together.
const ALL_TIME: Duration = Duration::from_secs(4);

/// Relays of a circuit: with full vanguards, and in single onion mode.
const RELAYS: [u8; 2] = [5, 1];

/// What a service pays for besides.
const LEFT_OUT: [&str; 5] =
    ["TLS", "the kernel", "backends", "handshakes", "the relays' bandwidth"];

#[derive(Debug, Serialize)]
struct SpeedReport {
    /// The instructions that the cryptography uses.
    vector_backend: &'static str,
    /// CPUs that the process may use.
    cpus: usize,
    physical_cores: usize,
    /// The CPU time that the cgroup grants, if that is less.
    quota_cpus: Option<f64>,
    runs: Vec<SpeedRun>,
    left_out: [&'static str; 5],
}

#[derive(Debug, Serialize)]
struct SpeedRun {
    relays: u8,
    /// Threads that ran at once, each with an engine.
    threads: usize,
    /// Bytes of payload that the clients have decrypted and compared.
    bytes: u64,
    /// The sum of each thread's bits by its time in the engine.
    gbit_per_s: f64,
    /// That rate by the rate of one thread.
    speedup: f64,
}

pub(crate) fn run(json: bool) -> ExitCode {
    let printed = report().and_then(|report| {
        let text = if json { format!("{}\n", serde_json::json!(report)) } else { table(&report) };
        std::io::stdout().write_all(text.as_bytes()).context("cannot write to standard output")
    });
    match printed {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("rustbalance: {error:#}");
            ExitCode::from(EXIT_FAILED)
        }
    }
}

fn report() -> anyhow::Result<SpeedReport> {
    let (backend, topology) = (Backend::detect(), available_topology());
    let cpus = topology.order();
    let quota_cpus = quota_cpus().filter(|quota| *quota < cpus.len() as f64);
    let usable = quota_cpus.map_or(cpus.len(), |quota| quota.ceil() as usize);
    let counts = thread_counts(usable, topology.physical_cores());
    let time = ALL_TIME.div_f64((RELAYS.len() * counts.len()) as f64);
    let mut runs = Vec::new();
    for relays in RELAYS {
        let mut of_one = None;
        for &threads in &counts {
            // As the service does, under a quota.
            let cpu = |thread: usize| cpus.get(thread).copied().filter(|_| quota_cpus.is_none());
            let all = measure(backend, relays, (0..threads).map(cpu), time)?;
            let rate = |one: &Throughput| one.bytes as f64 * 8e-9 / one.engine_time.as_secs_f64();
            let gbit_per_s: f64 = all.iter().map(rate).sum();
            let speedup = gbit_per_s / *of_one.get_or_insert(gbit_per_s);
            let bytes = all.iter().map(|one| one.bytes).sum();
            runs.push(SpeedRun { relays, threads, bytes, gbit_per_s, speedup });
        }
    }
    Ok(SpeedReport {
        vector_backend: backend.name(),
        cpus: cpus.len(),
        physical_cores: topology.physical_cores(),
        quota_cpus,
        runs,
        left_out: LEFT_OUT,
    })
}

/// 1, 2, 4 ... `usable`, and the number of physical cores.
fn thread_counts(usable: usize, physical_cores: usize) -> Vec<usize> {
    let is_shown =
        |count: &usize| count.is_power_of_two() || [usable, physical_cores].contains(count);
    (1..=usable.max(1)).filter(is_shown).collect()
}

/// Run an engine on each of these CPUs at once; `None` leaves a thread to the scheduler.
fn measure(
    backend: Backend,
    relays: u8,
    cpus: impl Iterator<Item = Option<usize>>,
    time: Duration,
) -> anyhow::Result<Vec<Throughput>> {
    let begun = Instant::now();
    // In the first fifth the threads start and build their circuits.
    let (from, until) = (begun + time / 5, begun + time);
    let work = move |cpu: Option<usize>| -> anyhow::Result<Throughput> {
        if let Some(Err(error)) = cpu.map(pinning::pin_current_thread) {
            eprintln!("rustbalance: warning: {error}; the thread runs unpinned");
        }
        speed::measure(backend, relays, from, until).context("the circuit engine failed")
    };
    let spawn = |cpu| std::thread::Builder::new().spawn(move || work(cpu));
    let threads: Vec<_> =
        cpus.map(spawn).collect::<Result<_, _>>().context("cannot start a thread")?;
    let joined = threads.into_iter().map(std::thread::JoinHandle::join);
    joined.map(|result| result.map_err(|_| anyhow!("the circuit engine panicked"))?).collect()
}

fn table(report: &SpeedReport) -> String {
    let SpeedReport { vector_backend, cpus, physical_cores, .. } = report;
    let quota = report.quota_cpus.map(|quota| format!(", quota {quota:.1}")).unwrap_or_default();
    let mut text = format!(
        "Vector back end: {vector_backend}\n\
         CPUs: {cpus} (physical cores: {physical_cores}{quota})\n"
    );
    // Writing to a string does not fail.
    for runs in report.runs.chunk_by(|one, next| one.relays == next.relays) {
        let _ = match runs[0].relays {
            1 => writeln!(text, "\nCircuits of 1 relay (single onion mode)"),
            relays => writeln!(text, "\nCircuits of {relays} relays (full vanguards, the default)"),
        };
        text.push_str("threads    Gbit/s  per thread  speedup\n");
        for SpeedRun { threads, gbit_per_s, speedup, .. } in runs {
            let each = gbit_per_s / *threads as f64;
            let _ = writeln!(text, "{threads:>7}{gbit_per_s:>10.2}{each:>12.2}{speedup:>9.2}");
        }
    }
    let _ = writeln!(
        text,
        "\nPayload sent by the circuit engine in memory, with tor1 layers. Clients in the same\n\
         threads decrypted and compared every byte; their time is not counted.\n\
         Left out: {}.\nA service is slower than these figures.",
        report.left_out.join(", ")
    );
    text
}

#[cfg(test)]
mod tests {
    use super::thread_counts;

    #[test]
    fn threads_double_up_to_all_cpus_and_stop_at_the_physical_cores_too() {
        assert_eq!(thread_counts(1, 1), [1]);
        assert_eq!(thread_counts(24, 12), [1, 2, 4, 8, 12, 16, 24]);
        assert_eq!(thread_counts(3, 64), [1, 2, 3], "under a quota");
    }
}
