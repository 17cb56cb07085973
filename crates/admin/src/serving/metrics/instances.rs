//! Metrics of each instance of each service: introductions, rendezvous, streams.
//!
//! An instance's label is `instance_id`, not `instance`, because Prometheus itself adds the label
//! `instance` to every sample that it scrapes.

use rustbalance_status::view::{instances_of, variant_name};
use rustbalance_status::{InstanceRole, InstanceState};

use super::family::{Family, counter, gauge, histogram, info};

const INSTANCE_LABELS: &[&str] = &["service", "instance_id"];

/// Each instance state, with its label value.
const STATES: &[(InstanceState, &str)] = &[
    (InstanceState::Starting, "starting"),
    (InstanceState::Serving, "serving"),
    (InstanceState::Draining, "draining"),
    (InstanceState::Failed, "failed"),
];

/// Each instance role, with its label value.
///
/// - `named`: the instance's introduction points are published.
/// - `standby`: the instance's introduction points are not published.
/// - `out`: the instance was replaced by a standby.
/// - `grace`: the cluster no longer publishes this node, but the instance's old introduction points
///   still answer.
const ROLES: &[(InstanceRole, &str)] = &[
    (InstanceRole::Named, "named"),
    (InstanceRole::Standby, "standby"),
    (InstanceRole::Out, "out"),
    (InstanceRole::Grace, "grace"),
];

pub(super) static FAMILIES: &[Family] = &[
    info(
        "instance",
        &["service", "instance_id", "engine", "core"],
        "What carries an instance: arti on a core of this process, ctor or remote.",
        |status, out| {
            for (service, instance) in instances_of(status) {
                let engine = variant_name(instance.engine);
                let core = instance.core.map(|core| core.to_string()).unwrap_or_default();
                out.add(&[&service.name, &instance.id, &engine, &core], true);
            }
        },
    ),
    gauge(
        "instance_state",
        &["service", "instance_id", "state"],
        "The state of an instance: 1 for the current one.",
        |status, out| {
            for (service, instance) in instances_of(status) {
                out.add_states(&[&service.name, &instance.id], STATES, &instance.state);
            }
        },
    ),
    gauge(
        "intro_points",
        INSTANCE_LABELS,
        "Introduction points of an instance that are up.",
        |status, out| out.add_per_instance(status, |instance| Some(instance.intro_points)),
    ),
    counter(
        "introductions",
        INSTANCE_LABELS,
        "Introductions that arrived: requests of clients for a rendezvous.",
        |status, out| out.add_per_instance(status, |instance| instance.introductions_total),
    ),
    counter(
        "unnamed_introductions",
        INSTANCE_LABELS,
        "Introductions at points that were never published: those points have leaked.",
        |status, out| out.add_per_instance(status, |instance| instance.unnamed_introductions_total),
    ),
    gauge(
        "introductions_usual",
        INSTANCE_LABELS,
        "Introductions a second that are usual for an instance.",
        |status, out| out.add_per_instance(status, |instance| instance.baseline_per_second),
    ),
    gauge(
        "instance_role",
        &["service", "instance_id", "role"],
        "Whether an instance is published (named), a standby, replaced (out), or in a grace \
         period: 1 for the current role. In a cluster, `named` holds only while the node is \
         published.",
        |status, out| {
            for (service, instance) in instances_of(status) {
                if let Some(role) = instance.role {
                    out.add_states(&[&service.name, &instance.id], ROLES, &role);
                }
            }
        },
    ),
    gauge(
        "introductions_waiting",
        INSTANCE_LABELS,
        "Introductions that wait for their decryption.",
        |status, out| out.add_per_instance(status, |instance| instance.introductions_waiting),
    ),
    counter(
        "introductions_failed",
        &["service", "instance_id", "reason"],
        "Introductions that led to no rendezvous: invalid, seen before (replay), no room \
         (full), no directory, or a fault of the program (panic).",
        |status, out| {
            for (service, instance) in instances_of(status) {
                for (reason, count) in [
                    ("invalid", instance.introductions_invalid_total),
                    ("replay", instance.replays_refused_total),
                    ("full", instance.queue_full_total),
                    ("no_directory", instance.introductions_no_directory_total),
                    ("panic", instance.introductions_panicked_total),
                ] {
                    out.add_if_known(&[&service.name, &instance.id, &reason], count);
                }
            }
        },
    ),
    counter(
        "introductions_handed_off",
        INSTANCE_LABELS,
        "Requests that an instance gave to a core with less to do.",
        |status, out| out.add_per_instance(status, |instance| instance.handed_off_total),
    ),
    counter(
        "introductions_handed_to_nodes",
        INSTANCE_LABELS,
        "Requests that another node of the cluster was asked to serve.",
        |status, out| out.add_per_instance(status, |instance| instance.handed_to_nodes_total),
    ),
    counter(
        "rendezvous",
        &["service", "instance_id", "outcome"],
        "Client circuits that were built or failed.",
        |status, out| {
            for (service, instance) in instances_of(status) {
                let built = instance.rendezvous_total;
                let failed = instance.rendezvous_failed_total;
                out.add_if_known(&[&service.name, &instance.id, &"built"], built);
                out.add_if_known(&[&service.name, &instance.id, &"failed"], failed);
            }
        },
    ),
    counter(
        "rendezvous_braked",
        INSTANCE_LABELS,
        "Failed rendezvous that were never begun because circuit creation was backing off.",
        |status, out| out.add_per_instance(status, |instance| instance.rendezvous_braked_total),
    ),
    counter(
        "rendezvous_given_up",
        INSTANCE_LABELS,
        "Failed rendezvous that were given up because newer ones waited.",
        |status, out| out.add_per_instance(status, |instance| instance.rendezvous_given_up_total),
    ),
    histogram(
        "rendezvous_duration_seconds",
        INSTANCE_LABELS,
        "Time from the introduction to the open rendezvous, of those that were built.",
        |status, out| out.add_per_instance(status, |instance| instance.rendezvous_times.clone()),
    ),
    gauge(
        "rendezvous_open",
        INSTANCE_LABELS,
        "Client circuits that are being built or open.",
        |status, out| out.add_per_instance(status, |instance| instance.rendezvous_open),
    ),
    gauge(
        "rendezvous_building",
        INSTANCE_LABELS,
        "Client circuits that are being built.",
        |status, out| out.add_per_instance(status, |instance| instance.rendezvous_building),
    ),
    gauge(
        "rendezvous_waiting",
        INSTANCE_LABELS,
        "Requests for a rendezvous in the queue of an instance's core.",
        |status, out| out.add_per_instance(status, |instance| instance.rendezvous_waiting),
    ),
    gauge("streams_open", INSTANCE_LABELS, "Streams that are open.", |status, out| {
        out.add_per_instance(status, |instance| instance.streams_open);
    }),
    counter("streams", INSTANCE_LABELS, "Streams that were accepted.", |status, out| {
        out.add_per_instance(status, |instance| instance.streams_total);
    }),
    counter(
        "streams_refused",
        INSTANCE_LABELS,
        "Streams for a port that is not served, or for which there was no backend.",
        |status, out| out.add_per_instance(status, |instance| instance.streams_refused_total),
    ),
    counter("received_bytes", INSTANCE_LABELS, "Payload from clients.", |status, out| {
        out.add_per_instance(status, |instance| instance.bytes_in_total);
    }),
    counter("sent_bytes", INSTANCE_LABELS, "Payload to clients.", |status, out| {
        out.add_per_instance(status, |instance| instance.bytes_out_total);
    }),
];
