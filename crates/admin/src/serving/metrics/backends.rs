//! Metrics of backends and listeners.

use std::borrow::Cow;

use rustbalance_proxy::status::{BackendState, BackendStatus, ListenStatus};

use super::family::Measure::{Bytes, Unitless};
use super::family::{Family, MetricValue, Samples, counter, gauge};
use crate::status::{ProcessStatus, ServiceStatus};

const BACKEND: &[&str] = &["service", "port", "backend"];
/// Labels of a port, whose backends share a queue.
const PORT: &[&str] = &["service", "port"];
const LISTENER: &[&str] = &["service", "listener"];

const STATES: &[(BackendState, &str)] = &[
    (BackendState::Up, "up"),
    (BackendState::Down, "down"),
    (BackendState::Draining, "draining"),
    (BackendState::Maintenance, "maintenance"),
];

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "backend_state",
        Unitless,
        &["service", "port", "backend", "state"],
        "The state of a backend: 1 for the current one.",
        |status, out| {
            backends(status, |service, one, name| {
                out.state(&[&service.name, &one.virtual_port, &name], STATES, &one.state);
            });
        },
    ),
    gauge(
        "backend_check_ok",
        Unitless,
        BACKEND,
        "Whether the last health check of a backend was good.",
        |status, out| {
            each_backend(status, out, |one| one.check.as_ref().map(|check| check == "ok"));
        },
    ),
    gauge(
        "backend_connections",
        Unitless,
        BACKEND,
        "Connections to a backend that are open or being made.",
        |status, out| each_backend(status, out, |one| Some(one.open)),
    ),
    counter(
        "backend_failures",
        Unitless,
        BACKEND,
        "Connections that a backend refused, or did not accept in time.",
        |status, out| each_backend(status, out, |one| Some(one.failed_total)),
    ),
    gauge(
        "port_waiting_streams",
        Unitless,
        PORT,
        "Streams that wait because every backend of a port has all the connections it may have.",
        |status, out| each_port(status, out, |one| u64::from(one.queued)),
    ),
    counter(
        "port_refused_streams",
        Unitless,
        PORT,
        "Streams that timed out in a port's queue, found the queue full, or were dropped from it.",
        |status, out| each_port(status, out, |one| one.queue_refused_total),
    ),
    counter(
        "listener_connections",
        Unitless,
        LISTENER,
        "Connections that a listener accepted.",
        |status, out| each_listener(status, out, |one| one.accepted_total),
    ),
    counter(
        "listener_refused_headers",
        Unitless,
        LISTENER,
        "Connections that were reset because their PROXY header was wrong, or late.",
        |status, out| each_listener(status, out, |one| one.headers_refused_total),
    ),
    counter(
        "listener_handed_off",
        Unitless,
        LISTENER,
        "Connections that were given to a core with fewer streams.",
        |status, out| each_listener(status, out, |one| one.handed_off_total),
    ),
    counter(
        "listener_hand_off_full",
        Unitless,
        LISTENER,
        "Connections that the accepting core kept because the queue of the other was full.",
        |status, out| each_listener(status, out, |one| one.handoff_full_total),
    ),
    gauge(
        "listener_streams_open",
        Unitless,
        LISTENER,
        "Streams of a listener that are open.",
        |status, out| each_listener(status, out, |one| one.streams_open),
    ),
    counter(
        "listener_streams",
        Unitless,
        LISTENER,
        "Streams of a listener for which there was a backend.",
        |status, out| each_listener(status, out, |one| one.streams_total),
    ),
    counter(
        "listener_streams_refused",
        Unitless,
        LISTENER,
        "Streams of a listener for a port that is not served, or for which there was no backend.",
        |status, out| each_listener(status, out, |one| one.streams_refused_total),
    ),
    counter(
        "listener_received",
        Bytes,
        LISTENER,
        "Payload from clients of a listener.",
        |status, out| each_listener(status, out, |one| one.bytes_in_total),
    ),
    counter(
        "listener_sent",
        Bytes,
        LISTENER,
        "Payload to clients of a listener.",
        |status, out| each_listener(status, out, |one| one.bytes_out_total),
    ),
];

/// Each backend of each service, with its name: its address as configured, or `onion-1`,
/// `onion-2` ... for other onion services, in the order of the configuration.
fn backends(status: &ProcessStatus, mut each: impl FnMut(&ServiceStatus, &BackendStatus, &str)) {
    for service in &status.services {
        let mut onions = 0;
        for one in &service.backends {
            let name = if one.address.contains(".onion") {
                onions += 1;
                Cow::Owned(format!("onion-{onions}"))
            } else {
                Cow::Borrowed(one.address.as_str())
            };
            each(service, one, &name);
        }
    }
}

/// A value of each backend that has it.
fn each_backend<V: Into<MetricValue>>(
    status: &ProcessStatus,
    out: &mut Samples,
    value: impl Fn(&BackendStatus) -> Option<V>,
) {
    backends(status, |service, one, name| {
        out.known(&[&service.name, &one.virtual_port, &name], value(one));
    });
}

/// A value of each port, which every backend of the port has alike.
fn each_port(status: &ProcessStatus, out: &mut Samples, value: impl Fn(&BackendStatus) -> u64) {
    for service in &status.services {
        let mut last = None;
        for one in &service.backends {
            if last.replace(one.virtual_port) != Some(one.virtual_port) {
                out.add(&[&service.name, &one.virtual_port], value(one));
            }
        }
    }
}

/// A value of each listener.
fn each_listener(status: &ProcessStatus, out: &mut Samples, value: impl Fn(&ListenStatus) -> u64) {
    status.listens.iter().for_each(|one| out.add(&[&one.service, &one.address], value(one)));
}
