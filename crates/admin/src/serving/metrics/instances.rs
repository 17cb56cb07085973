//! Metrics of each instance of each service: introductions, rendezvous, streams.
//!
//! The label is `instance_id`: Prometheus itself puts a label `instance` on everything that it
//! scrapes.

use super::family::Measure::{Bytes, Seconds, Unitless};
use super::family::{Family, counter, durations, gauge, info};
use crate::status::{Engine, InstanceRole, InstanceState};

const INSTANCE: &[&str] = &["service", "instance_id"];

const STATES: &[(InstanceState, &str)] = &[
    (InstanceState::Starting, "starting"),
    (InstanceState::Serving, "serving"),
    (InstanceState::Draining, "draining"),
    (InstanceState::Failed, "failed"),
];

const ROLES: &[(InstanceRole, &str)] = &[
    (InstanceRole::Named, "named"),
    (InstanceRole::Standby, "standby"),
    (InstanceRole::Out, "out"),
    (InstanceRole::Grace, "grace"),
];

pub(super) static FAMILIES: &[Family] = &[
    info(
        "instance",
        Unitless,
        &["service", "instance_id", "engine", "core"],
        "What carries an instance: arti on a core of this process, ctor or remote.",
        |status, out| {
            for service in &status.services {
                for one in &service.instances {
                    let engine = match one.engine {
                        Engine::Arti => "arti",
                        Engine::Ctor => "ctor",
                        Engine::Remote => "remote",
                        Engine::Node => "node",
                    };
                    let core = one.core.map(|core| core.to_string()).unwrap_or_default();
                    out.add(&[&service.name, &one.id, &engine, &core], true);
                }
            }
        },
    ),
    gauge(
        "instance_state",
        Unitless,
        &["service", "instance_id", "state"],
        "The state of an instance: 1 for the current one.",
        |status, out| {
            for service in &status.services {
                for one in &service.instances {
                    out.state(&[&service.name, &one.id], STATES, &one.state);
                }
            }
        },
    ),
    gauge(
        "intro_points",
        Unitless,
        INSTANCE,
        "Introduction points of an instance that are up.",
        |status, out| out.instances(status, |one| Some(one.intro_points)),
    ),
    counter(
        "introductions",
        Unitless,
        INSTANCE,
        "Introductions that arrived: requests of clients for a rendezvous.",
        |status, out| out.instances(status, |one| one.introductions_total),
    ),
    counter(
        "unnamed_introductions",
        Unitless,
        INSTANCE,
        "Introductions at points that were never published: those points have leaked.",
        |status, out| out.instances(status, |one| one.unnamed_introductions_total),
    ),
    gauge(
        "introductions_usual",
        Unitless,
        INSTANCE,
        "Introductions a second that are usual for an instance.",
        |status, out| out.instances(status, |one| one.baseline_per_second),
    ),
    gauge(
        "instance_role",
        Unitless,
        &["service", "instance_id", "role"],
        "Whether an instance is published (named), a standby, or replaced (out): 1 for the \
         current role. In a cluster, `named` holds only while the node is published.",
        |status, out| {
            for service in &status.services {
                for one in &service.instances {
                    if let Some(role) = one.role {
                        out.state(&[&service.name, &one.id], ROLES, &role);
                    }
                }
            }
        },
    ),
    gauge(
        "introductions_waiting",
        Unitless,
        INSTANCE,
        "Introductions that wait for their decryption.",
        |status, out| out.instances(status, |one| one.introductions_waiting),
    ),
    counter(
        "introductions_failed",
        Unitless,
        &["service", "instance_id", "reason"],
        "Introductions that led to no rendezvous: invalid, seen before (replay), no room \
         (full), no directory, or a fault of the program (panic).",
        |status, out| {
            for service in &status.services {
                for one in &service.instances {
                    for (reason, count) in [
                        ("invalid", one.introductions_invalid_total),
                        ("replay", one.replays_refused_total),
                        ("full", one.queue_full_total),
                        ("no_directory", one.introductions_no_directory_total),
                        ("panic", one.introductions_panicked_total),
                    ] {
                        out.known(&[&service.name, &one.id, &reason], count);
                    }
                }
            }
        },
    ),
    counter(
        "introductions_handed_off",
        Unitless,
        INSTANCE,
        "Requests that an instance gave to a core with less to do.",
        |status, out| out.instances(status, |one| one.handed_off_total),
    ),
    counter(
        "introductions_handed_to_nodes",
        Unitless,
        INSTANCE,
        "Requests that another node of the cluster was asked to serve.",
        |status, out| out.instances(status, |one| one.handed_to_nodes_total),
    ),
    counter(
        "rendezvous",
        Unitless,
        &["service", "instance_id", "outcome"],
        "Client circuits that were built or failed.",
        |status, out| {
            for service in &status.services {
                for one in &service.instances {
                    out.known(&[&service.name, &one.id, &"built"], one.rendezvous_total);
                    out.known(&[&service.name, &one.id, &"failed"], one.rendezvous_failed_total);
                }
            }
        },
    ),
    counter(
        "rendezvous_braked",
        Unitless,
        INSTANCE,
        "Failed rendezvous that were never begun because circuit creation was backing off.",
        |status, out| out.instances(status, |one| one.rendezvous_braked_total),
    ),
    counter(
        "rendezvous_given_up",
        Unitless,
        INSTANCE,
        "Failed rendezvous that were given up because newer ones waited.",
        |status, out| out.instances(status, |one| one.rendezvous_given_up_total),
    ),
    durations(
        "rendezvous_duration",
        Seconds,
        INSTANCE,
        "Time from the introduction to the open rendezvous, of those that were built.",
        |status, out| out.instances(status, |one| one.rendezvous_times.clone()),
    ),
    gauge(
        "rendezvous_open",
        Unitless,
        INSTANCE,
        "Client circuits that are being built or open.",
        |status, out| out.instances(status, |one| one.rendezvous_open),
    ),
    gauge(
        "rendezvous_building",
        Unitless,
        INSTANCE,
        "Client circuits that are being built.",
        |status, out| out.instances(status, |one| one.rendezvous_building),
    ),
    gauge(
        "rendezvous_waiting",
        Unitless,
        INSTANCE,
        "Requests for a rendezvous in the queue of an instance's core.",
        |status, out| out.instances(status, |one| one.rendezvous_waiting),
    ),
    gauge("streams_open", Unitless, INSTANCE, "Streams that are open.", |status, out| {
        out.instances(status, |one| one.streams_open);
    }),
    counter("streams", Unitless, INSTANCE, "Streams that were accepted.", |status, out| {
        out.instances(status, |one| one.streams_total);
    }),
    counter(
        "streams_refused",
        Unitless,
        INSTANCE,
        "Streams for a port that is not served, or for which there was no backend.",
        |status, out| out.instances(status, |one| one.streams_refused_total),
    ),
    counter("received", Bytes, INSTANCE, "Payload from clients.", |status, out| {
        out.instances(status, |one| one.bytes_in_total);
    }),
    counter("sent", Bytes, INSTANCE, "Payload to clients.", |status, out| {
        out.instances(status, |one| one.bytes_out_total);
    }),
];
