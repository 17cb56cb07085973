//! Metrics of the control core and of each data core: the I/O back end, the load, and how long a
//! task waits before it runs.
//!
//! A *core* is a thread. The data cores carry the clients' traffic, and the control core does the
//! other work. Every second each core gets an empty task, the *probe*, whose wait is measured.

use rustbalance_status::{CoreStatus, FullStatus};

use super::family::{Family, MetricValue, Samples, counter, gauge, histogram, info, seconds};

pub(super) static FAMILIES: &[Family] = &[
    info(
        "core",
        &["core", "io"],
        "What drives the sockets of a core: uring, epoll, or tokio on the control core.",
        |status, out| {
            for core in &status.cores {
                let Some(io) = &core.io else { continue };
                out.add(&[&core_label(core), io], true);
            }
        },
    ),
    gauge("core_tasks", &["core"], "Tasks that live on a core.", |status, out| {
        add_per_core(status, out, |core| Some(core.tasks));
    }),
    counter(
        "core_cpu_seconds",
        &["core"],
        "CPU time of a core's thread; at a rate of 1 the core is fully busy.",
        |status, out| add_per_core(status, out, |core| core.cpu_ms.map(seconds)),
    ),
    histogram(
        "core_lag_seconds",
        &["core"],
        "How long an empty task, which a core gets every second, waited until it ran.",
        |status, out| add_per_core(status, out, |core| Some(core.lag.clone())),
    ),
    gauge(
        "core_waiting_seconds",
        &["core"],
        "How long a core's pending probe task has waited; the value grows while the core hangs.",
        |status, out| add_per_core(status, out, |core| Some(seconds(core.waiting_ms))),
    ),
    counter(
        "core_circuits_started",
        &["core"],
        "Circuits of every kind that were begun on a core.",
        |status, out| add_per_core(status, out, |core| Some(core.circuits_started_total)),
    ),
];

/// Returns the value of the label `core`: a data core's number, or `control`.
fn core_label(core: &CoreStatus) -> String {
    core.core.map_or_else(|| "control".to_owned(), |number| number.to_string())
}

/// Add a sample for each core for which `value` returns `Some`.
fn add_per_core<V: Into<MetricValue>>(
    status: &FullStatus,
    out: &mut Samples,
    value: impl Fn(&CoreStatus) -> Option<V>,
) {
    status.cores.iter().for_each(|core| out.add_if_known(&[&core_label(core)], value(core)));
}
