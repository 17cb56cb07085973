//! Faults on demand, for tests. Compiled only with the feature `fault-injection`, which releases do
//! not enable.
//!
//! The variable `RUSTBALANCE_FAULT` selects the fault:
//!
//! | value | fault |
//! |---|---|
//! | `core-died:NUMBER:SECONDS` | that data core panics once, `SECONDS` after it began to serve |
//! | `core-dying:NUMBER:SECONDS` | like `core-died`, but eight times in all |
//! | `core-hung:NUMBER:SECONDS` | like `core-died`, but the core hangs |
//! | `slots:NUMBER` | each core builds at most `NUMBER` rendezvous circuits at a time |
//! | `control-died` | the control core panics at its start |
//! | `memory:BYTES` | the first data core holds `BYTES` more memory |
//! | `leak:FILE` | the unpublished points of standby instances are written to `FILE` |
//! | `epoch:SECONDS` | at Roulette's level `calm`, the published nodes change every `SECONDS` |
//! | `unready:FILE` | the new process of an upgrade does not take over while `FILE` exists |
//! | `no-ring:THREAD` | that thread gets no io_uring; read by `rustbalance_runtime::driver` |

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustbalance_onion::Service;
use rustbalance_onion::external::point_text;
use rustbalance_runtime as runtime;
use rustbalance_types::role::Role;
use rustbalance_types::whole_file;

/// Inject this data core's fault, if one is planned, when its time has come. Never returns.
///
/// # Panics
/// When a `core-died` or `core-dying` fault is due.
pub async fn inject_into_data_core(core: u16) {
    static FAULTS_INJECTED: AtomicU32 = AtomicU32::new(0);
    if let Some((kind, seconds)) = planned_fault(core)
        && FAULTS_INJECTED.load(Ordering::Relaxed) < kind.times()
    {
        runtime::sleep(Duration::from_secs(seconds)).await;
        FAULTS_INJECTED.fetch_add(1, Ordering::Relaxed);
        match kind {
            FaultKind::Died | FaultKind::Dying => panic!("a fault that a test has asked for"),
            FaultKind::Hung => loop {
                std::thread::park();
            },
        }
    }
    let _extra_memory =
        std::hint::black_box(vec![1_u8; extra_memory_bytes().filter(|_| core == 0).unwrap_or(0)]);
    std::future::pending().await
}

/// Inject the control core's fault, if one is planned.
///
/// # Panics
/// With the fault `control-died`.
pub fn inject_into_control_core() {
    let is_planned = std::env::var("RUSTBALANCE_FAULT").is_ok_and(|fault| fault == "control-died");
    assert!(!is_planned, "a fault that a test has asked for");
}

/// How many extra bytes the first data core holds, with the fault `memory`.
fn extra_memory_bytes() -> Option<usize> {
    std::env::var("RUSTBALANCE_FAULT").ok()?.strip_prefix("memory:")?.parse().ok()
}

/// The number of rendezvous circuits that a core may build at a time, with the fault `slots`.
pub fn rendezvous_slots() -> Option<usize> {
    std::env::var("RUSTBALANCE_FAULT").ok()?.strip_prefix("slots:")?.parse().ok()
}

/// How long Roulette publishes the same nodes, with the fault `epoch`.
#[cfg(feature = "cluster")]
pub(crate) fn epoch() -> Option<Duration> {
    let fault = std::env::var("RUSTBALANCE_FAULT").ok()?;
    fault.strip_prefix("epoch:")?.parse().ok().map(Duration::from_secs)
}

/// With the fault `leak`, write the introduction points of standby instances to a file, as if an
/// attacker had read them from this process's memory.
pub(crate) fn leak(service: &Service) {
    let fault = std::env::var("RUSTBALANCE_FAULT").ok();
    let Some(path) = fault.as_ref().and_then(|fault| fault.strip_prefix("leak:")) else { return };
    let locals = service.local_instances();
    let standby = locals.iter().filter(|local| local.role() == Role::Standby);
    let points: Vec<_> = standby.flat_map(|local| local.points().to_vec()).collect();
    let texts: Vec<String> = points.iter().filter_map(point_text::write).collect();
    // An error is ignored: the test waits for the file.
    let _ = whole_file::replace(path.as_ref(), texts.join("\n").as_bytes());
}

/// The kind of fault of a data core.
#[derive(Clone, Copy)]
enum FaultKind {
    /// The core panics once.
    Died,
    /// The core panics repeatedly.
    Dying,
    /// The core blocks forever.
    Hung,
}

impl FaultKind {
    /// How often the fault happens in all.
    fn times(self) -> u32 {
        match self {
            FaultKind::Died | FaultKind::Hung => 1,
            FaultKind::Dying => 8,
        }
    }
}

/// The fault that is planned for a data core, and its delay in seconds.
fn planned_fault(core: u16) -> Option<(FaultKind, u64)> {
    let fault = std::env::var("RUSTBALANCE_FAULT").ok()?;
    let (kind, rest) = fault.split_once(':')?;
    let kind = match kind {
        "core-died" => FaultKind::Died,
        "core-dying" => FaultKind::Dying,
        "core-hung" => FaultKind::Hung,
        _ => return None,
    };
    let (number, seconds) = rest.split_once(':')?;
    let seconds = seconds.parse().ok()?;
    (number.parse() == Ok(core)).then_some((kind, seconds))
}

/// With the fault `unready`, wait until its file no longer exists.
pub async fn while_unready() {
    let fault = std::env::var("RUSTBALANCE_FAULT").unwrap_or_default();
    while fault.strip_prefix("unready:").is_some_and(|file| std::path::Path::new(file).exists()) {
        runtime::sleep(Duration::from_millis(20)).await;
    }
}
