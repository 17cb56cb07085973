//! Metrics of how clients fare: whether their streams get an answer, how fast the backends are, and
//! how busy the links to guards are.

use rustbalance_types::clock::unix_seconds;

use super::backends::{BACKEND_LABELS, visit_backends};
use super::family::{Family, MetricValue, Samples, counter, gauge, histogram};
use crate::status::pairs::{backends_of, services_of};
use crate::status::view::guard_links;
use crate::status::{
    AnswersStatus, BackendStatusExtension, FullStatus, ServingLevel, ServingStatus, ServingStep,
};

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "service_serving",
        &["service", "level"],
        "Whether all, some or no new clients get through: 1 for the current level.",
        |status, out| {
            for (name, serving) in serving_of(status) {
                for level in ServingLevel::ALL {
                    out.add(&[&name, level], *level == serving.level);
                }
            }
        },
    ),
    gauge(
        "service_failing_step",
        &["service", "step"],
        "The first step that fails for a new client: 1 for that step, and 0 for all others.",
        |status, out| {
            for (name, serving) in serving_of(status) {
                for step in ServingStep::ALL {
                    out.add(&[&name, step], Some(*step) == serving.step);
                }
            }
        },
    ),
    gauge(
        "clients_failed_ratio",
        &[],
        "The share of clients that failed in the last five minutes, refused streams included.",
        |status, out| {
            let Some(recent) = &status.extension.recent else { return };
            let total = recent.served.saturating_add(recent.failed);
            out.add_if_known(&[], (total > 0).then(|| recent.failed as f64 / total as f64));
        },
    ),
    gauge(
        "last_served_time_seconds",
        &["service"],
        "When a stream last got its first byte, in seconds since 1970.",
        |status, out| {
            add_answers(status, out, |answers| unix_seconds(answers.last_at.as_deref()?));
        },
    ),
    counter(
        "streams_answered",
        &["service"],
        "Streams whose client has got a byte.",
        |status, out| add_answers(status, out, |answers| Some(answers.answered_total)),
    ),
    counter(
        "streams_unanswered",
        &["service"],
        "Streams that ended after the client had sent bytes, and before it had got one.",
        |status, out| add_answers(status, out, |answers| Some(answers.unanswered_total)),
    ),
    counter(
        "streams_cut",
        &["service", "cause"],
        "Streams that did not end in good order.",
        |status, out| {
            for (service, extension) in services_of(&status.process, &status.extension) {
                let cuts = extension.answers.iter().flat_map(|answers| answers.cut.by_cause());
                cuts.for_each(|(cause, total)| out.add(&[&service.name, &cause], total));
            }
        },
    ),
    gauge(
        "guard_links",
        &[],
        "Open links to guards, without those that only fetch the directory.",
        |status, out| out.add(&[], guard_links(&status.extension.links).count() as u64),
    ),
    gauge(
        "guard_link_busiest_bytes_per_second",
        &["direction"],
        "The highest rate of any one link to a guard, in the last half minute.",
        |status, out| {
            let links = || guard_links(&status.extension.links);
            let received = links().filter_map(|link| link.bytes_in_per_second).max();
            out.add_if_known(&[&"received"], received);
            out.add_if_known(
                &[&"sent"],
                links().filter_map(|link| link.bytes_out_per_second).max(),
            );
        },
    ),
    gauge("full_links", &[], "Links that carry less than clients ask for.", |status, out| {
        out.add(&[], status.extension.full_links);
    }),
    counter(
        "answers_abandoned",
        &[],
        "Clients that left while their answers waited for a link, or that it turned away.",
        |status, out| out.add(&[], status.extension.answers_abandoned_total),
    ),
    histogram(
        "backend_connect_duration_seconds",
        BACKEND_LABELS,
        "How long streams took to connect to a backend.",
        |status, out| add_backends(status, out, |backend| backend.connect_times.clone()),
    ),
    histogram(
        "backend_first_byte_duration_seconds",
        BACKEND_LABELS,
        "Time from a client's first byte to the first byte of its backend.",
        |status, out| add_backends(status, out, |backend| backend.first_byte_times.clone()),
    ),
    gauge(
        "backend_silent",
        BACKEND_LABELS,
        "Whether a backend accepts connections and does not answer.",
        |status, out| add_backends(status, out, |backend| Some(backend.silent_since.is_some())),
    ),
    gauge(
        "backend_untried",
        BACKEND_LABELS,
        "Whether neither a stream nor a health check has tried a backend yet.",
        |status, out| add_backends(status, out, |backend| Some(backend.untried)),
    ),
    gauge(
        "backend_state_change_time_seconds",
        BACKEND_LABELS,
        "When a backend's state last changed, in seconds since 1970.",
        |status, out| {
            add_backends(status, out, |backend| unix_seconds(backend.state_since.as_deref()?));
        },
    ),
    counter(
        "backend_unanswered_streams",
        BACKEND_LABELS,
        "Streams that ended without an answer of this backend.",
        |status, out| add_backends(status, out, |backend| backend.unanswered_total),
    ),
    counter(
        "backend_request_bytes",
        BACKEND_LABELS,
        "Payload from clients to a backend.",
        |status, out| add_backends(status, out, |backend| backend.bytes_in_total),
    ),
    counter(
        "backend_response_bytes",
        BACKEND_LABELS,
        "Payload from a backend to clients.",
        |status, out| add_backends(status, out, |backend| backend.bytes_out_total),
    ),
];

/// Add a sample for each service for which `value` returns `Some`.
fn add_answers(
    status: &FullStatus,
    out: &mut Samples,
    value: impl Fn(&AnswersStatus) -> Option<u64>,
) {
    for (service, extension) in services_of(&status.process, &status.extension) {
        out.add_if_known(&[&service.name], extension.answers.as_ref().and_then(&value));
    }
}

/// Add a sample for each backend for which `value` returns `Some`.
fn add_backends<V: Into<MetricValue>>(
    status: &FullStatus,
    out: &mut Samples,
    value: impl Fn(&BackendStatusExtension) -> Option<V>,
) {
    // This iterator and `visit_backends` go through the backends in the same order.
    let mut extensions = services_of(&status.process, &status.extension)
        .flat_map(|(service, extension)| backends_of(service, extension))
        .map(|(_, extension)| extension);
    visit_backends(&status.process, |service, backend, name| {
        let sample = extensions.next().and_then(&value);
        out.add_if_known(&[&service.name, &backend.virtual_port, &name], sample);
    });
}

/// Returns each service's name, and whether a new client gets through to that service.
fn serving_of(status: &FullStatus) -> impl Iterator<Item = (&str, &ServingStatus)> {
    let services = services_of(&status.process, &status.extension);
    services.filter_map(|(service, extension)| Some((&*service.name, extension.serving.as_ref()?)))
}
