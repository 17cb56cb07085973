//! Metrics of the cores: what drives them, how busy and how late they are.

use super::family::Measure::{Seconds, Unitless};
use super::family::{Family, MetricValue, Samples, counter, durations, gauge, info, seconds};
use crate::status::{CoreStatus, ProcessStatus};

pub(super) static FAMILIES: &[Family] = &[
    info(
        "core",
        Unitless,
        &["core", "io"],
        "What drives the sockets of a core: uring, epoll, or tokio on the control core.",
        |status, out| {
            for core in &status.cores {
                out.known(
                    &[&name(core), &core.io.as_deref().unwrap_or_default()],
                    core.io.as_ref().map(|_| true),
                );
            }
        },
    ),
    gauge("core_tasks", Unitless, &["core"], "Tasks that live on a core.", |status, out| {
        each(status, out, |core| Some(core.tasks));
    }),
    counter(
        "core_cpu",
        Seconds,
        &["core"],
        "CPU time of a core's thread; at a rate of 1 the core is fully busy.",
        |status, out| each(status, out, |core| core.cpu_ms.map(seconds)),
    ),
    durations(
        "core_lag",
        Seconds,
        &["core"],
        "How long an empty task, which a core gets every second, waited until it ran.",
        |status, out| each(status, out, |core| Some(core.lag.clone())),
    ),
    gauge(
        "core_waiting",
        Seconds,
        &["core"],
        "How long a core's pending probe task has waited; the value grows while the core hangs.",
        |status, out| each(status, out, |core| Some(seconds(core.waiting_ms))),
    ),
    counter(
        "core_circuits_started",
        Unitless,
        &["core"],
        "Circuits of every kind that were begun on a core.",
        |status, out| each(status, out, |core| Some(core.circuits_started_total)),
    ),
];

/// A core's number, or `control`.
fn name(core: &CoreStatus) -> String {
    core.core.map_or_else(|| "control".to_owned(), |number| number.to_string())
}

/// A value of each core that has it.
fn each<V: Into<MetricValue>>(
    status: &ProcessStatus,
    out: &mut Samples,
    value: impl Fn(&CoreStatus) -> Option<V>,
) {
    status.cores.iter().for_each(|core| out.known(&[&name(core)], value(core)));
}
