//! Faults on demand, for tests. Compiled only with the feature `fault-injection`, which releases do
//! not enable.
//!
//! The variable `RUSTBALANCE_FAULT` selects the fault:
//!
//! | value | fault |
//! |---|---|
//! | `core-died:NUMBER:SECONDS` | that data core panics once, `SECONDS` after it began to serve |
//! | `core-died:NUMBER:FILE` | the same once `FILE` exists; the next two take a file as well |
//! | `core-dying:NUMBER:SECONDS` | like `core-died`, but eight times in all |
//! | `core-hung:NUMBER:SECONDS` | like `core-died`, but the core hangs |
//! | `slots:NUMBER` | each core builds at most `NUMBER` rendezvous circuits at a time |
//! | `age:SECONDS` | the age limit of clients' circuits is `SECONDS` |
//! | `control-died` | the control core panics at its start |
//! | `tasks-died:FILE` | each task in `runtime::supervised` panics once, when `FILE` exists |
//! | `memory:BYTES` | the first data core holds `BYTES` more memory |
//! | `leak:FILE` | the unpublished points of standby instances are written to `FILE` |
//! | `silent:FILE` | all introductions are dropped once `FILE` exists, as in a flood |
//! | `epoch:SECONDS` | at Roulette's level `calm`, the published nodes change every `SECONDS` |
//! | `unready:FILE` | the new process of an upgrade does not take over while `FILE` exists |
//! | `no-ring:THREAD` | that thread gets no io_uring; read by `rustbalance_runtime::driver` |

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustbalance_onion::Service;
use rustbalance_onion::descriptor::point_text;
use rustbalance_runtime as runtime;
use rustbalance_types::role::Role;
use rustbalance_types::whole_file;

/// Inject this data core's fault, if one is planned, when its time has come. Never returns.
///
/// # Panics
/// When a `core-died` or `core-dying` fault is due.
pub(crate) async fn inject_into_data_core(core: u16) {
    static FAULTS_INJECTED: AtomicU32 = AtomicU32::new(0);
    // Each fault's name, and how often it happens in all.
    for (name, times) in [("core-died", 1), ("core-dying", 8), ("core-hung", 1)] {
        let Some(when) = argument::<String>(&format!("{name}:{core}")) else { continue };
        if FAULTS_INJECTED.load(Ordering::Relaxed) < times {
            match when.parse() {
                Ok(seconds) => runtime::sleep(Duration::from_secs(seconds)).await,
                Err(_) => poll_until(|| Path::new(&when).exists()).await,
            }
            FAULTS_INJECTED.fetch_add(1, Ordering::Relaxed);
            if name == "core-hung" {
                loop {
                    std::thread::park();
                }
            }
            panic!("a fault that a test has asked for");
        }
    }
    let extra_bytes = argument("memory").filter(|_| core == 0).unwrap_or(0);
    let _extra_memory = std::hint::black_box(vec![1_u8; extra_bytes]);
    std::future::pending().await
}

/// Inject the control core's fault, if one is planned.
///
/// # Panics
/// With the fault `control-died`.
pub(crate) fn inject_into_control_core() {
    let is_planned = std::env::var("RUSTBALANCE_FAULT").is_ok_and(|fault| fault == "control-died");
    assert!(!is_planned, "a fault that a test has asked for");
}

/// Returns the text after `NAME:`, if the variable selects the fault `name`.
fn argument<T: FromStr>(name: &str) -> Option<T> {
    std::env::var("RUSTBALANCE_FAULT").ok()?.strip_prefix(name)?.strip_prefix(':')?.parse().ok()
}

/// The number of rendezvous circuits that a core may build at a time, with the fault `slots`.
pub(crate) fn rendezvous_slots() -> Option<usize> {
    argument("slots")
}

/// The age limit of clients' circuits, with the fault `age`.
pub(crate) fn circuit_age_max() -> Option<Duration> {
    argument("age").map(Duration::from_secs)
}

/// How long Roulette publishes the same nodes, with the fault `epoch`.
#[cfg(feature = "cluster")]
pub(crate) fn epoch() -> Option<Duration> {
    argument("epoch").map(Duration::from_secs)
}

/// With the fault `leak`, write the introduction points of standby instances to a file, as if an
/// attacker had read them from this process's memory.
pub(crate) fn leak(service: &Service) {
    let Some(path) = argument::<PathBuf>("leak") else { return };
    let locals = service.table.local_instances();
    let standby = locals.iter().filter(|local| local.role() == Role::Standby);
    let points: Vec<_> = standby.flat_map(|local| local.points().to_vec()).collect();
    let texts: Vec<String> = points.iter().filter_map(point_text::write).collect();
    // An error is ignored: the test waits for the file.
    let _ = whole_file::replace(&path, texts.join("\n").as_bytes());
}

/// With the fault `silent`, drop all introductions from now on if its file exists.
pub(crate) fn silence(service: &Service) {
    if argument::<PathBuf>("silent").is_some_and(|file| file.exists()) {
        service.drop_introductions();
    }
}

/// With the fault `unready`, wait until its file no longer exists.
pub(crate) async fn while_unready() {
    poll_until(|| argument::<PathBuf>("unready").is_none_or(|file| !file.exists())).await;
}

async fn poll_until(condition: impl Fn() -> bool) {
    while !condition() {
        runtime::sleep(Duration::from_millis(20)).await;
    }
}
