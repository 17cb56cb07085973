//! Metrics of each service: its state, its keys, its descriptors and their copies on the HSDirs,
//! and the limits on its clients' circuits.
//!
//! Two defences have metrics here too. Hydra replaces a flooded instance with a standby instance.
//! Roulette periodically draws which nodes of a cluster are published.

use rustbalance_status::{
    DescriptorStatus, FullStatus, HydraMode, HydraState, KeysState, RouletteLevel, RouletteState,
    ServiceState,
};
use rustbalance_types::clock::unix_seconds;

use super::family::{Family, MetricValue, Samples, counter, gauge};

/// Each service state, with its label value. The three tables below have the same form.
const STATES: &[(ServiceState, &str)] = &[
    (ServiceState::Starting, "starting"),
    (ServiceState::Publishing, "publishing"),
    (ServiceState::Ready, "ready"),
    (ServiceState::Degraded, "degraded"),
    (ServiceState::Draining, "draining"),
];

pub(super) const HYDRA_MODES: &[(HydraMode, &str)] =
    &[(HydraMode::Off, "off"), (HydraMode::Manual, "manual"), (HydraMode::Auto, "auto")];

pub(super) const HYDRA_STATES: &[(HydraState, &str)] = &[
    (HydraState::Calm, "calm"),
    (HydraState::Attack, "attack"),
    (HydraState::Swapping, "swapping"),
    (HydraState::NoStandby, "no_standby"),
    (HydraState::All, "all"),
    (HydraState::Exhausted, "exhausted"),
];

const ROULETTE_STATES: &[(RouletteState, &str)] = &[
    (RouletteState::Off, "off"),
    (RouletteState::Running, "running"),
    (RouletteState::PoolTooSmall, "pool_too_small"),
    (RouletteState::PutOff, "put_off"),
];

const ROULETTE_LEVELS: &[(RouletteLevel, &str)] =
    &[(RouletteLevel::Off, "off"), (RouletteLevel::Calm, "calm"), (RouletteLevel::Panic, "panic")];

/// The values of the label `period`, for the two time periods that are published at once. The
/// periods' numbers are not used as values, because new time series would then begin every day.
const PERIODS: [&str; 2] = ["earlier", "later"];

const DESCRIPTOR_LABELS: &[&str] = &["service", "period"];

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "service_state",
        &["service", "state"],
        "The state of a service: 1 for the current one.",
        |status, out| out.add_service_states(status, STATES, |service| &service.state),
    ),
    gauge(
        "descriptor_hsdirs",
        DESCRIPTOR_LABELS,
        "HSDirs that shall have a descriptor.",
        |status, out| add_per_descriptor(status, out, |descriptor| Some(descriptor.hsdirs_total)),
    ),
    gauge(
        "descriptor_hsdirs_ok",
        DESCRIPTOR_LABELS,
        "HSDirs that have accepted the descriptor.",
        |status, out| add_per_descriptor(status, out, |descriptor| Some(descriptor.hsdirs_ok)),
    ),
    gauge(
        "descriptor_published_timestamp_seconds",
        DESCRIPTOR_LABELS,
        "When the uploads of a descriptor began, in seconds since 1970, to the minute.",
        |status, out| {
            add_per_descriptor(status, out, |descriptor| {
                coarse_timestamp(&descriptor.published_at)
            });
        },
    ),
    gauge(
        "descriptor_intro_points",
        DESCRIPTOR_LABELS,
        "Introduction points in a descriptor, of all instances together.",
        |status, out| add_per_descriptor(status, out, |descriptor| Some(descriptor.intro_points)),
    ),
    gauge(
        "descriptor_variants",
        DESCRIPTOR_LABELS,
        "Different descriptors with the same revision counter.",
        |status, out| add_per_descriptor(status, out, |descriptor| Some(descriptor.variants)),
    ),
    gauge("descriptor_size_bytes", DESCRIPTOR_LABELS, "Size of a descriptor.", |status, out| {
        add_per_descriptor(status, out, |descriptor| Some(descriptor.size_bytes));
    }),
    gauge(
        "next_publication_timestamp_seconds",
        &["service"],
        "When the next descriptor is published at the latest, in seconds since 1970, to the \
         minute.",
        |status, out| {
            out.add_per_service(status, |service| {
                service.next_publication_at.as_deref().and_then(coarse_timestamp)
            });
        },
    ),
    gauge(
        "credentials_end_timestamp_seconds",
        &["service"],
        "When the credentials of a service without a master key expire, in seconds since 1970.",
        |status, out| {
            out.add_per_service(status, |service| {
                service.vault.until.as_deref().and_then(unix_seconds)
            });
        },
    ),
    gauge(
        "keys_locked",
        &["service"],
        "Whether the sealed keys of a service are locked, so that new time periods wait.",
        |status, out| {
            out.add_per_service(status, |service| Some(service.vault.state == KeysState::Locked));
        },
    ),
    counter(
        "uploads",
        &["service", "outcome"],
        "Uploads of descriptors to HSDirs: taken, refused, without a receipt, or failed before.",
        |status, out| {
            for service in &status.services {
                out.add(&[&service.name, &"taken"], service.uploads.taken_total);
                out.add(&[&service.name, &"refused"], service.uploads.refused_total);
                out.add(&[&service.name, &"no_receipt"], service.uploads.no_receipt_total);
                out.add(&[&service.name, &"failed"], service.uploads.failed_total);
            }
        },
    ),
    gauge(
        "hydra_state",
        &["service", "state"],
        "Whether instances of a service are flooded, and Hydra's response: 1 for the current \
         state.",
        |status, out| out.add_service_states(status, HYDRA_STATES, |service| &service.hydra.state),
    ),
    counter(
        "hydra_swaps",
        &["service"],
        "How often a standby took the place of another instance in the descriptors.",
        |status, out| out.add_per_service(status, |service| Some(service.hydra.swaps_total)),
    ),
    gauge(
        "hydra_mode",
        &["service", "mode"],
        "Whether a flooded instance is replaced automatically: 1 for the current mode.",
        |status, out| out.add_service_states(status, HYDRA_MODES, |service| &service.hydra.mode),
    ),
    gauge(
        "hydra_last_swap_timestamp_seconds",
        &["service"],
        "When an instance was last replaced, in seconds since 1970, to the minute.",
        |status, out| {
            out.add_per_service(status, |service| {
                coarse_timestamp(service.hydra.last_swap_at.as_deref()?)
            });
        },
    ),
    gauge(
        "roulette_next_draw_timestamp_seconds",
        &["service"],
        "When other nodes are drawn at the latest, in seconds since 1970, to the minute.",
        |status, out| {
            out.add_per_service(status, |service| {
                coarse_timestamp(service.roulette.next_at.as_deref()?)
            });
        },
    ),
    gauge(
        "roulette_state",
        &["service", "state"],
        "Whether other nodes are drawn every few minutes: 1 for the current state.",
        |status, out| {
            out.add_service_states(status, ROULETTE_STATES, |service| &service.roulette.state);
        },
    ),
    gauge(
        "roulette_level",
        &["service", "level"],
        "How often nodes are drawn: 1 for the current level.",
        |status, out| {
            out.add_service_states(status, ROULETTE_LEVELS, |service| &service.roulette.level);
        },
    ),
    counter(
        "roulette_epochs",
        &["service"],
        "Draws of the published nodes so far.",
        |status, out| out.add_per_service(status, |service| Some(service.roulette.epoch)),
    ),
    gauge(
        "introduction_relays_today",
        &["service"],
        "Relays at which the service had introduction points since midnight (UTC), or the start of \
         the process.",
        |status, out| out.add_per_service(status, |service| Some(service.roulette.relays_today)),
    ),
    gauge(
        "key_alarm",
        &["service"],
        "Whether another publisher seems to have the service's key.",
        |status, out| out.add_per_service(status, |service| Some(service.verification.alarm)),
    ),
    counter(
        "foreign_descriptors",
        &["service"],
        "Descriptors on HSDirs that were signed with the service's key and not published here.",
        |status, out| {
            out.add_per_service(status, |service| Some(service.verification.foreign_total));
        },
    ),
    gauge(
        "verified_hsdirs",
        &["service", "held"],
        "HSDirs by what they held when all were last asked.",
        |status, out| {
            let services = status.services.iter();
            for service in services.filter(|service| service.verification.checks_total > 0) {
                let verification = &service.verification;
                out.add(&[&service.name, &"newest"], verification.newest);
                out.add(&[&service.name, &"older"], verification.older);
                // Foreign: signed with our key, but not published by us. Unclaimed: looks foreign,
                // but may come from a node of our cluster that did not answer.
                out.add(&[&service.name, &"foreign"], verification.foreign);
                out.add(&[&service.name, &"unclaimed"], verification.unclaimed);
                out.add(&[&service.name, &"nothing"], verification.nothing);
                out.add(&[&service.name, &"unreachable"], verification.unreachable);
            }
        },
    ),
    counter(
        "verifications",
        &["service", "kind"],
        "Checks of what HSDirs hold: of all of them, or of some.",
        |status, out| {
            for service in &status.services {
                out.add(&[&service.name, &"all"], service.verification.checks_total);
                // A "look" is a check of a single HSDir.
                out.add(&[&service.name, &"some"], service.verification.looks_total);
            }
        },
    ),
    gauge(
        "client_circuits",
        &["service", "verdict"],
        "Circuits of clients with a verdict now.",
        |status, out| {
            for service in &status.services {
                out.add(&[&service.name, &"preferred"], service.circuits.preferred);
                out.add(&[&service.name, &"banned"], service.circuits.banned);
            }
        },
    ),
    counter(
        "limited_streams",
        &["service", "reason"],
        "Streams that were refused because their circuit had too many (streams), began too many a \
         second (rate) or is banned, or that were ended for its bytes a second (bytes) or by a \
         command (operator).",
        |status, out| {
            for service in &status.services {
                out.add(&[&service.name, &"streams"], service.circuits.refused_streams_total);
                out.add(&[&service.name, &"rate"], service.circuits.refused_rate_total);
                out.add(&[&service.name, &"banned"], service.circuits.refused_banned_total);
                out.add(&[&service.name, &"bytes"], service.circuits.ended_bytes_total);
                out.add(&[&service.name, &"operator"], service.circuits.ended_operator_total);
            }
        },
    ),
    counter(
        "unknown_port_streams",
        &["service"],
        "Streams that asked for a port that is not served.",
        |status, out| {
            out.add_per_service(status, |service| Some(service.circuits.unknown_ports_total));
        },
    ),
    counter(
        "forgotten_circuits",
        &["service", "reason"],
        "Circuits whose limits were forgotten to remember others (replaced), and streams or \
         verdicts that could not be remembered because only bans are (full).",
        |status, out| {
            for service in &status.services {
                // The limits and bans of circuits are kept in a bounded table. `replaced` counts
                // entries that had to make room. `full` counts the streams and verdicts that found
                // the table full of banned circuits.
                out.add(&[&service.name, &"replaced"], service.circuits.forgotten_total);
                out.add(&[&service.name, &"full"], service.circuits.not_remembered_total);
            }
        },
    ),
];

/// Converts an RFC 3339 time to Unix seconds, rounded down to the minute.
///
/// An HSDir sees the exact time of an upload, and the descriptor's revision counter. If the metrics
/// showed either value, a reader of the metrics could link them to the service's onion address. So
/// times are rounded, and the revision counter is not a metric.
pub(super) fn coarse_timestamp(text: &str) -> Option<u64> {
    unix_seconds(text).map(|seconds| seconds / 60 * 60)
}

/// Add a sample for each descriptor of each service for which `value` returns `Some`.
fn add_per_descriptor<V: Into<MetricValue>>(
    status: &FullStatus,
    out: &mut Samples,
    value: impl Fn(&DescriptorStatus) -> Option<V>,
) {
    for service in &status.services {
        let mut descriptors: Vec<&DescriptorStatus> = service.descriptors.iter().collect();
        descriptors.sort_by_key(|descriptor| descriptor.period);
        for (period, descriptor) in PERIODS.iter().zip(descriptors) {
            out.add_if_known(&[&service.name, period], value(descriptor));
        }
    }
}
