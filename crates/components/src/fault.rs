//! Faults on demand, for tests: only in programs that are built with the feature `fault-injection`,
//! which no release is.
//!
//! `RUSTBALANCE_FAULT=core-died:NUMBER:SECONDS` has a data core panic, once, so long after it began
//! to serve; with `core-dying` eight times in all; with `core-hung` it does nothing any more.
//! `RUSTBALANCE_FAULT=slots:NUMBER` has each core build no more rendezvous at a time.
//! `control-died` has the control core panic at its start.
//! `memory:BYTES` has the first data core hold so much more memory.
//! `leak:FILE` writes the points of standby instances to a file.
//! `epoch:SECONDS` is how long Roulette keeps a selection at the level `calm`.
//! `unready:FILE` keeps the new process of an upgrade from taking over while the file exists.
//! `no-ring:THREAD`, read by `rustbalance_runtime::driver`, denies this thread its ring.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustbalance_onion::Service;
use rustbalance_onion::external::point_text;
use rustbalance_runtime as runtime;
use rustbalance_types::role::Role;
use rustbalance_types::whole_file;

/// Wait forever, unless a fault of this core is planned.
///
/// # Panics
/// When a `core-died` or `core-dying` fault is due.
pub async fn due(core: u16) {
    static HAPPENED: AtomicU32 = AtomicU32::new(0);
    if let Some((kind, seconds)) = planned(core)
        && HAPPENED.load(Ordering::Relaxed) < kind.times()
    {
        runtime::sleep(Duration::from_secs(seconds)).await;
        HAPPENED.fetch_add(1, Ordering::Relaxed);
        match kind {
            FaultKind::Died | FaultKind::Dying => panic!("a fault that a test has asked for"),
            FaultKind::Hung => loop {
                std::thread::park();
            },
        }
    }
    let _held = std::hint::black_box(vec![1_u8; memory().filter(|_| core == 0).unwrap_or(0)]);
    std::future::pending().await
}

/// # Panics
/// Where a test has said so.
pub fn of_control_core() {
    let is_planned = std::env::var("RUSTBALANCE_FAULT").is_ok_and(|fault| fault == "control-died");
    assert!(!is_planned, "a fault that a test has asked for");
}

/// Bytes that a test has asked the process to hold.
fn memory() -> Option<usize> {
    std::env::var("RUSTBALANCE_FAULT").ok()?.strip_prefix("memory:")?.parse().ok()
}

/// Rendezvous that a core may build at a time, where a test has said so.
pub fn slots() -> Option<usize> {
    std::env::var("RUSTBALANCE_FAULT").ok()?.strip_prefix("slots:")?.parse().ok()
}

/// How long Roulette keeps a selection, where a test has said so.
#[cfg(feature = "cluster")]
pub(crate) fn epoch() -> Option<Duration> {
    let fault = std::env::var("RUSTBALANCE_FAULT").ok()?;
    fault.strip_prefix("epoch:")?.parse().ok().map(Duration::from_secs)
}

/// Write the introduction points of the instances that stand by to a file, as if a spy had read
/// them in this process's memory, where a test has said so.
pub(crate) fn leak(service: &Service) {
    let fault = std::env::var("RUSTBALANCE_FAULT").ok();
    let Some(path) = fault.as_ref().and_then(|fault| fault.strip_prefix("leak:")) else { return };
    let locals = service.local_instances();
    let standby = locals.iter().filter(|local| local.role() == Role::Standby);
    let points: Vec<_> = standby.flat_map(|local| local.points().to_vec()).collect();
    let texts: Vec<String> = points.iter().filter_map(point_text::write).collect();
    // The test waits for them.
    let _ = whole_file::replace(path.as_ref(), texts.join("\n").as_bytes());
}

/// What a faulty core does.
#[derive(Clone, Copy)]
enum FaultKind {
    Died,
    /// It panics, again and again.
    Dying,
    Hung,
}

impl FaultKind {
    fn times(self) -> u32 {
        match self {
            FaultKind::Died | FaultKind::Hung => 1,
            FaultKind::Dying => 8,
        }
    }
}

/// The fault of a core, and the seconds until then.
fn planned(core: u16) -> Option<(FaultKind, u64)> {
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

/// Wait for as long as the new process of an upgrade is to stay unready.
pub async fn while_unready() {
    let fault = std::env::var("RUSTBALANCE_FAULT").unwrap_or_default();
    while fault.strip_prefix("unready:").is_some_and(|file| std::path::Path::new(file).exists()) {
        runtime::sleep(Duration::from_millis(20)).await;
    }
}
