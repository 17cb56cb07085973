//! Metrics of the proof-of-work defence. A service that has not enabled it has no samples.

use super::family::{Family, counter, gauge};
use super::services::coarse_timestamp;

pub(super) const FAMILIES: &[Family] = &[
    gauge(
        "pow_suggested_effort",
        &["service"],
        "The effort that descriptors suggest; above 0 during and after a flood.",
        |status, out| {
            out.add_per_service(status, |service| {
                Some(u64::from(service.pow.as_ref()?.suggested_effort))
            });
        },
    ),
    gauge(
        "pow_queue",
        &["service"],
        "Introductions that wait in the queue of proof of work.",
        |status, out| out.add_per_service(status, |service| Some(service.pow.as_ref()?.queue)),
    ),
    counter(
        "pow_solutions",
        &["service", "result"],
        "Solutions of the puzzle: verified, invalid or replayed.",
        |status, out| {
            for service in &status.services {
                let Some(pow) = &service.pow else { continue };
                out.add(&[&service.name, &"verified"], pow.verified_total);
                out.add(&[&service.name, &"invalid"], pow.invalid_total);
                out.add(&[&service.name, &"replayed"], pow.replayed_total);
            }
        },
    ),
    counter(
        "pow_unserved",
        &["service", "reason"],
        "Introductions that were queued and not served: trimmed, expired or dropped.",
        |status, out| {
            for service in &status.services {
                let Some(pow) = &service.pow else { continue };
                // Trimmed: the queue was full. Expired: the introduction waited too long. Dropped:
                // no core or node could serve the introduction.
                out.add(&[&service.name, &"trimmed"], pow.trimmed_total);
                out.add(&[&service.name, &"expired"], pow.expired_total);
                out.add(&[&service.name, &"dropped"], pow.dropped_total);
            }
        },
    ),
    gauge(
        "pow_seed_end_time_seconds",
        &["service"],
        "When the first of the current seeds expires, to the minute.",
        |status, out| {
            out.add_per_service(status, |service| {
                coarse_timestamp(service.pow.as_ref()?.seed_until.as_deref()?)
            });
        },
    ),
];
