//! Metrics of backends, the servers behind a service's ports, and of listeners, the sockets on
//! which other programs such as C tor forward their clients' connections.

use std::borrow::Cow;

use rustbalance_status::{BackendState, BackendStatus, FullStatus, ListenStatus, ServiceStatus};

use super::family::{Family, MetricValue, Samples, counter, gauge};

pub(super) const BACKEND_LABELS: &[&str] = &["service", "port", "backend"];
const PORT_LABELS: &[&str] = &["service", "port"];
const LISTENER_LABELS: &[&str] = &["service", "listener"];

/// Each backend state, with its label value.
const STATES: &[(BackendState, &str)] = &[
    (BackendState::Up, "up"),
    (BackendState::Down, "down"),
    (BackendState::Draining, "draining"),
    (BackendState::Maintenance, "maintenance"),
];

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "backend_state",
        &["service", "port", "backend", "state"],
        "The state of a backend: 1 for the current one.",
        |status, out| {
            visit_backends(status, |service, backend, name| {
                let port = backend.virtual_port;
                out.add_states(&[&service.name, &port, &name], STATES, &backend.state);
            });
        },
    ),
    gauge(
        "backend_check_ok",
        BACKEND_LABELS,
        "Whether the last health check of a backend was good.",
        |status, out| {
            add_per_backend(status, out, |backend| {
                backend.check.as_ref().map(|check| check == "ok")
            });
        },
    ),
    gauge(
        "backend_connections",
        BACKEND_LABELS,
        "Connections to a backend that are open or being made.",
        |status, out| add_per_backend(status, out, |backend| Some(backend.open)),
    ),
    counter(
        "backend_failures",
        BACKEND_LABELS,
        "Connections that a backend refused, or did not accept in time.",
        |status, out| add_per_backend(status, out, |backend| Some(backend.failed_total)),
    ),
    gauge(
        "port_waiting_streams",
        PORT_LABELS,
        "Streams that wait because every backend of a port has all the connections it may have.",
        |status, out| add_per_port(status, out, |backend| u64::from(backend.queued)),
    ),
    counter(
        "port_refused_streams",
        PORT_LABELS,
        "Streams that timed out in a port's queue, found the queue full, or were dropped from it.",
        |status, out| add_per_port(status, out, |backend| backend.queue_refused_total),
    ),
    counter(
        "listener_connections",
        LISTENER_LABELS,
        "Connections that a listener accepted.",
        |status, out| add_per_listener(status, out, |listener| listener.accepted_total),
    ),
    counter(
        "listener_refused_headers",
        LISTENER_LABELS,
        "Connections that were reset because their PROXY header was wrong, or late.",
        |status, out| add_per_listener(status, out, |listener| listener.headers_refused_total),
    ),
    counter(
        "listener_handed_off",
        LISTENER_LABELS,
        "Connections that were given to a core with fewer streams.",
        |status, out| add_per_listener(status, out, |listener| listener.handed_off_total),
    ),
    counter(
        "listener_hand_off_full",
        LISTENER_LABELS,
        "Connections that the accepting core kept because the queue of the other was full.",
        |status, out| add_per_listener(status, out, |listener| listener.handoff_full_total),
    ),
    gauge(
        "listener_streams_open",
        LISTENER_LABELS,
        "Streams of a listener that are open.",
        |status, out| add_per_listener(status, out, |listener| listener.streams_open),
    ),
    counter(
        "listener_streams",
        LISTENER_LABELS,
        "Streams of a listener for which there was a backend.",
        |status, out| add_per_listener(status, out, |listener| listener.streams_total),
    ),
    counter(
        "listener_streams_refused",
        LISTENER_LABELS,
        "Streams of a listener for a port that is not served, or for which there was no backend.",
        |status, out| add_per_listener(status, out, |listener| listener.streams_refused_total),
    ),
    counter(
        "listener_received_bytes",
        LISTENER_LABELS,
        "Payload from clients of a listener.",
        |status, out| add_per_listener(status, out, |listener| listener.bytes_in_total),
    ),
    counter(
        "listener_sent_bytes",
        LISTENER_LABELS,
        "Payload to clients of a listener.",
        |status, out| add_per_listener(status, out, |listener| listener.bytes_out_total),
    ),
];

/// Call `visit` for each backend of each service, with the backend's label value. That value is the
/// configured address. No label may contain an onion address, so backends that are onion services
/// get the values `onion-1`, `onion-2` and so on, in the order of the configuration.
fn visit_backends(
    status: &FullStatus,
    mut visit: impl FnMut(&ServiceStatus, &BackendStatus, &str),
) {
    for service in &status.services {
        let mut onions = 0;
        for backend in &service.backends {
            let name = if backend.address.contains(".onion") {
                onions += 1;
                Cow::Owned(format!("onion-{onions}"))
            } else {
                Cow::Borrowed(backend.address.as_str())
            };
            visit(service, backend, &name);
        }
    }
}

/// Add a sample for each backend for which `value` returns `Some`.
pub(super) fn add_per_backend<V: Into<MetricValue>>(
    status: &FullStatus,
    out: &mut Samples,
    value: impl Fn(&BackendStatus) -> Option<V>,
) {
    visit_backends(status, |service, backend, name| {
        out.add_if_known(&[&service.name, &backend.virtual_port, &name], value(backend));
    });
}

/// Add a sample for each port. The backends of a port share one queue and all report its numbers,
/// so `value` is called only for the port's first backend.
fn add_per_port(status: &FullStatus, out: &mut Samples, value: impl Fn(&BackendStatus) -> u64) {
    for service in &status.services {
        let mut last_port = None;
        for backend in &service.backends {
            if last_port.replace(backend.virtual_port) != Some(backend.virtual_port) {
                out.add(&[&service.name, &backend.virtual_port], value(backend));
            }
        }
    }
}

/// Add a sample for each listener.
fn add_per_listener(status: &FullStatus, out: &mut Samples, value: impl Fn(&ListenStatus) -> u64) {
    for listener in &status.listens {
        out.add(&[&listener.service, &listener.address], value(listener));
    }
}
