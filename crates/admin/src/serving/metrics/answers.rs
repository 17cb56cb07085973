//! Metrics of how clients fare: whether their streams get an answer, how fast the backends are, and
//! how busy the links to guards are.

use rustbalance_status::view::guard_links;
use rustbalance_status::{Bottleneck, ServingLevel, ServingStep};
use rustbalance_types::clock::unix_seconds;

use super::backends::{BACKEND_LABELS, add_per_backend};
use super::family::{Family, counter, gauge, histogram};

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "service_serving",
        &["service", "level"],
        "Whether all, some or no new clients get through: 1 for the current level.",
        |status, out| {
            for service in &status.services {
                for level in ServingLevel::ALL {
                    out.add(&[&service.name, level], *level == service.serving.level);
                }
            }
        },
    ),
    gauge(
        "service_failing_step",
        &["service", "step"],
        "The first step that fails for a new client: 1 for that step, and 0 for all others.",
        |status, out| {
            for service in &status.services {
                for step in ServingStep::ALL {
                    out.add(&[&service.name, step], Some(*step) == service.serving.step);
                }
            }
        },
    ),
    gauge(
        "bottleneck",
        &["cause"],
        "What limits the clients: 1 for the current verdict, and 0 for all others.",
        |status, out| {
            let Some(verdict) = &status.bottleneck else { return };
            for cause in Bottleneck::ALL {
                out.add(&[&cause.as_str()], *cause == verdict.cause);
            }
        },
    ),
    gauge(
        "clients_failed_ratio",
        &[],
        "The share of clients that failed in the last five minutes, refused streams included.",
        |status, out| {
            let recent = &status.recent;
            let total = recent.served.saturating_add(recent.failed);
            out.add_if_known(&[], (total > 0).then(|| recent.failed as f64 / total as f64));
        },
    ),
    gauge(
        "last_served_time_seconds",
        &["service"],
        "When a stream last got its first byte, in seconds since 1970.",
        |status, out| {
            out.add_per_service(status, |service| {
                unix_seconds(service.answers.last_at.as_deref()?)
            });
        },
    ),
    counter(
        "streams_answered",
        &["service"],
        "Streams whose client has got a byte.",
        |status, out| out.add_per_service(status, |service| Some(service.answers.answered_total)),
    ),
    counter(
        "streams_unanswered",
        &["service"],
        "Streams without an answer: the client had sent bytes, or the backend closed at once.",
        |status, out| out.add_per_service(status, |service| Some(service.answers.unanswered_total)),
    ),
    counter(
        "streams_cut",
        &["service", "cause"],
        "Streams that did not end in good order.",
        |status, out| {
            for service in &status.services {
                for (cause, total) in service.answers.cut.by_cause() {
                    out.add(&[&service.name, &cause], total);
                }
            }
        },
    ),
    gauge(
        "guard_links",
        &[],
        "Open links to guards, without those that only fetch the directory.",
        |status, out| out.add(&[], guard_links(&status.links).count() as u64),
    ),
    gauge(
        "guard_link_busiest_bytes_per_second",
        &["direction"],
        "The highest rate of any one link to a guard, in the last half minute.",
        |status, out| {
            let links = || guard_links(&status.links);
            let received = links().filter_map(|link| link.bytes_in_per_second).max();
            out.add_if_known(&[&"received"], received);
            out.add_if_known(
                &[&"sent"],
                links().filter_map(|link| link.bytes_out_per_second).max(),
            );
        },
    ),
    gauge("full_links", &[], "Links that carry less than clients ask for.", |status, out| {
        out.add(&[], status.full_links);
    }),
    counter(
        "answers_abandoned",
        &[],
        "Clients that left while their answers waited for a link, or that it turned away.",
        |status, out| out.add(&[], status.answers_abandoned_total),
    ),
    histogram(
        "backend_connect_duration_seconds",
        BACKEND_LABELS,
        "How long streams took to connect to a backend.",
        |status, out| add_per_backend(status, out, |backend| Some(backend.connect_times.clone())),
    ),
    histogram(
        "backend_first_byte_duration_seconds",
        BACKEND_LABELS,
        "Time from a client's first byte to the first byte of its backend.",
        |status, out| {
            add_per_backend(status, out, |backend| Some(backend.first_byte_times.clone()))
        },
    ),
    gauge(
        "backend_silent",
        BACKEND_LABELS,
        "Whether a backend accepts connections and does not answer.",
        |status, out| add_per_backend(status, out, |backend| Some(backend.silent_since.is_some())),
    ),
    gauge(
        "backend_untried",
        BACKEND_LABELS,
        "Whether neither a stream nor a health check has tried a backend yet.",
        |status, out| add_per_backend(status, out, |backend| Some(backend.untried)),
    ),
    gauge(
        "backend_state_change_time_seconds",
        BACKEND_LABELS,
        "When a backend's state last changed, in seconds since 1970.",
        |status, out| {
            add_per_backend(status, out, |backend| unix_seconds(backend.state_since.as_deref()?));
        },
    ),
    counter(
        "backend_unanswered_streams",
        BACKEND_LABELS,
        "Streams that ended without an answer of this backend.",
        |status, out| add_per_backend(status, out, |backend| Some(backend.unanswered_total)),
    ),
    counter(
        "backend_request_bytes",
        BACKEND_LABELS,
        "Payload from clients to a backend.",
        |status, out| add_per_backend(status, out, |backend| Some(backend.bytes_in_total)),
    ),
    counter(
        "backend_response_bytes",
        BACKEND_LABELS,
        "Payload from a backend to clients.",
        |status, out| add_per_backend(status, out, |backend| Some(backend.bytes_out_total)),
    ),
];
