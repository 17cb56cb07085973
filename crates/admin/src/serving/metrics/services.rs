//! Metrics of each service: its state, its descriptors, what the HSDirs hold, limits of circuits.

use rustbalance_types::clock::unix_seconds;

use super::family::Measure::{Bytes, Seconds, Unitless};
use super::family::{Family, MetricValue, Samples, counter, gauge};
use crate::status::{
    DescriptorStatus, HydraMode, HydraState, KeysState, ProcessStatus, RouletteLevel,
    RouletteState, ServiceState,
};

const STATES: &[(ServiceState, &str)] = &[
    (ServiceState::Starting, "starting"),
    (ServiceState::Publishing, "publishing"),
    (ServiceState::Ready, "ready"),
    (ServiceState::Degraded, "degraded"),
    (ServiceState::Draining, "draining"),
];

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

/// Names of the live time periods, of which there are two: their numbers would make new series
/// every day.
const PERIODS: [&str; 2] = ["earlier", "later"];

const DESCRIPTOR: &[&str] = &["service", "period"];

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "service_state",
        Unitless,
        &["service", "state"],
        "The state of a service: 1 for the current one.",
        |status, out| out.service_states(status, STATES, |one| &one.state),
    ),
    gauge(
        "descriptor_hsdirs",
        Unitless,
        DESCRIPTOR,
        "HSDirs that shall have a descriptor.",
        |status, out| each(status, out, |one| Some(one.hsdirs_total)),
    ),
    gauge(
        "descriptor_hsdirs_ok",
        Unitless,
        DESCRIPTOR,
        "HSDirs that have accepted the descriptor.",
        |status, out| each(status, out, |one| Some(one.hsdirs_ok)),
    ),
    gauge(
        "descriptor_published_timestamp",
        Seconds,
        DESCRIPTOR,
        "When the uploads of a descriptor began, in seconds since 1970, to the minute.",
        |status, out| each(status, out, |one| minute(&one.published_at)),
    ),
    gauge(
        "descriptor_intro_points",
        Unitless,
        DESCRIPTOR,
        "Introduction points in a descriptor, of all instances together.",
        |status, out| each(status, out, |one| Some(one.intro_points)),
    ),
    gauge(
        "descriptor_variants",
        Unitless,
        DESCRIPTOR,
        "Different descriptors with the same revision counter.",
        |status, out| each(status, out, |one| Some(one.variants)),
    ),
    gauge("descriptor_size", Bytes, DESCRIPTOR, "Size of a descriptor.", |status, out| {
        each(status, out, |one| Some(one.size_bytes));
    }),
    gauge(
        "next_publication_timestamp",
        Seconds,
        &["service"],
        "When the next descriptor is published at the latest, in seconds since 1970, to the \
         minute.",
        |status, out| {
            out.services(status, |one| one.next_publication_at.as_deref().and_then(minute));
        },
    ),
    gauge(
        "credentials_end_timestamp",
        Seconds,
        &["service"],
        "When the credentials of a service without a master key expire, in seconds since 1970.",
        |status, out| {
            out.services(status, |one| one.vault.until.as_deref().and_then(unix_seconds));
        },
    ),
    gauge(
        "keys_locked",
        Unitless,
        &["service"],
        "Whether the sealed keys of a service are locked, so that new time periods wait.",
        |status, out| out.services(status, |one| Some(one.vault.state == KeysState::Locked)),
    ),
    counter(
        "uploads",
        Unitless,
        &["service", "outcome"],
        "Uploads of descriptors to HSDirs: taken, refused, without a receipt, or failed before.",
        |status, out| {
            for one in &status.services {
                out.add(&[&one.name, &"taken"], one.uploads.taken_total);
                out.add(&[&one.name, &"refused"], one.uploads.refused_total);
                out.add(&[&one.name, &"no_receipt"], one.uploads.no_receipt_total);
                out.add(&[&one.name, &"failed"], one.uploads.failed_total);
            }
        },
    ),
    gauge(
        "hydra_state",
        Unitless,
        &["service", "state"],
        "Whether instances of a service are flooded, and Hydra's response: 1 for the current \
         state.",
        |status, out| out.service_states(status, HYDRA_STATES, |one| &one.hydra.state),
    ),
    counter(
        "hydra_swaps",
        Unitless,
        &["service"],
        "How often a standby took the place of another instance in the descriptors.",
        |status, out| out.services(status, |one| Some(one.hydra.swaps_total)),
    ),
    gauge(
        "hydra_mode",
        Unitless,
        &["service", "mode"],
        "Whether a flooded instance is replaced automatically: 1 for the current mode.",
        |status, out| out.service_states(status, HydraMode::ALL, |one| &one.hydra.mode),
    ),
    gauge(
        "hydra_last_swap_timestamp",
        Seconds,
        &["service"],
        "When an instance was last replaced, in seconds since 1970, to the minute.",
        |status, out| out.services(status, |one| minute(one.hydra.last_swap_at.as_deref()?)),
    ),
    gauge(
        "roulette_next_draw_timestamp",
        Seconds,
        &["service"],
        "When other nodes are drawn at the latest, in seconds since 1970, to the minute.",
        |status, out| out.services(status, |one| minute(one.roulette.next_at.as_deref()?)),
    ),
    gauge(
        "roulette_state",
        Unitless,
        &["service", "state"],
        "Whether other nodes are drawn every few minutes: 1 for the current state.",
        |status, out| out.service_states(status, ROULETTE_STATES, |one| &one.roulette.state),
    ),
    gauge(
        "roulette_level",
        Unitless,
        &["service", "level"],
        "How often nodes are drawn: 1 for the current level.",
        |status, out| out.service_states(status, ROULETTE_LEVELS, |one| &one.roulette.level),
    ),
    counter(
        "roulette_epochs",
        Unitless,
        &["service"],
        "Draws of the published nodes so far.",
        |status, out| out.services(status, |one| Some(one.roulette.epoch)),
    ),
    gauge(
        "introduction_relays_today",
        Unitless,
        &["service"],
        "Relays at which the service had introduction points since midnight (UTC), or the start of \
         the process.",
        |status, out| out.services(status, |one| Some(one.roulette.relays_today)),
    ),
    gauge(
        "key_alarm",
        Unitless,
        &["service"],
        "Whether another publisher seems to have the service's key.",
        |status, out| out.services(status, |one| Some(one.verification.alarm)),
    ),
    counter(
        "foreign_descriptors",
        Unitless,
        &["service"],
        "Descriptors on HSDirs that were signed with the service's key and not published here.",
        |status, out| out.services(status, |one| Some(one.verification.foreign_total)),
    ),
    gauge(
        "verified_hsdirs",
        Unitless,
        &["service", "held"],
        "HSDirs by what they held when all were last asked.",
        |status, out| {
            for one in status.services.iter().filter(|one| one.verification.checks_total > 0) {
                let found = &one.verification;
                out.add(&[&one.name, &"newest"], found.newest);
                out.add(&[&one.name, &"older"], found.older);
                out.add(&[&one.name, &"foreign"], found.foreign);
                out.add(&[&one.name, &"unclaimed"], found.unclaimed);
                out.add(&[&one.name, &"nothing"], found.nothing);
                out.add(&[&one.name, &"unreachable"], found.unreachable);
            }
        },
    ),
    counter(
        "verifications",
        Unitless,
        &["service", "kind"],
        "Checks of what HSDirs hold: of all of them, or of some.",
        |status, out| {
            for one in &status.services {
                out.add(&[&one.name, &"all"], one.verification.checks_total);
                out.add(&[&one.name, &"some"], one.verification.looks_total);
            }
        },
    ),
    gauge(
        "client_circuits",
        Unitless,
        &["service", "verdict"],
        "Circuits of clients with a verdict now.",
        |status, out| {
            for one in &status.services {
                out.add(&[&one.name, &"preferred"], one.circuits.preferred);
                out.add(&[&one.name, &"banned"], one.circuits.banned);
            }
        },
    ),
    counter(
        "limited_streams",
        Unitless,
        &["service", "reason"],
        "Streams that were refused because their circuit had too many (streams), began too many a \
         second (rate) or is banned, or that were ended for its bytes a second (bytes).",
        |status, out| {
            for one in &status.services {
                out.add(&[&one.name, &"streams"], one.circuits.refused_streams_total);
                out.add(&[&one.name, &"rate"], one.circuits.refused_rate_total);
                out.add(&[&one.name, &"banned"], one.circuits.refused_banned_total);
                out.add(&[&one.name, &"bytes"], one.circuits.ended_bytes_total);
            }
        },
    ),
    counter(
        "unknown_port_streams",
        Unitless,
        &["service"],
        "Streams that asked for a port that is not served.",
        |status, out| out.services(status, |one| Some(one.circuits.unknown_ports_total)),
    ),
    counter(
        "forgotten_circuits",
        Unitless,
        &["service", "reason"],
        "Circuits whose limits were forgotten to remember others (replaced), and streams or \
         verdicts that could not be remembered because only bans are (full).",
        |status, out| {
            for one in &status.services {
                out.add(&[&one.name, &"replaced"], one.circuits.forgotten_total);
                out.add(&[&one.name, &"full"], one.circuits.not_remembered_total);
            }
        },
    ),
];

/// The minute of a time. HSDirs see when a descriptor comes, to the second, and its revision
/// counter: with either of these the metrics would tell which onion address they belong to.
pub(super) fn minute(text: &str) -> Option<u64> {
    unix_seconds(text).map(|seconds| seconds / 60 * 60)
}

/// A value of each descriptor of each service.
fn each<V: Into<MetricValue>>(
    status: &ProcessStatus,
    out: &mut Samples,
    value: impl Fn(&DescriptorStatus) -> Option<V>,
) {
    for service in &status.services {
        let mut descriptors: Vec<&DescriptorStatus> = service.descriptors.iter().collect();
        descriptors.sort_by_key(|one| one.period);
        for (period, one) in PERIODS.iter().zip(descriptors) {
            out.known(&[&service.name, period], value(one));
        }
    }
}
