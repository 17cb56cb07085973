//! Metrics of proof of work, for the services that have it.

use super::family::Measure::{Seconds, Unitless};
use super::family::{Family, counter, gauge};
use super::services::minute;

pub(super) const FAMILIES: &[Family] = &[
    gauge(
        "pow_suggested_effort",
        Unitless,
        &["service"],
        "The effort that descriptors suggest; above 0 during and after a flood.",
        |status, out| {
            out.services(status, |one| Some(u64::from(one.pow.as_ref()?.suggested_effort)))
        },
    ),
    gauge(
        "pow_queue",
        Unitless,
        &["service"],
        "Introductions that wait in the queue by effort.",
        |status, out| out.services(status, |one| Some(one.pow.as_ref()?.queue)),
    ),
    counter(
        "pow_solutions",
        Unitless,
        &["service", "result"],
        "Solutions of the puzzle: verified, invalid or replayed.",
        |status, out| {
            for one in &status.services {
                let Some(pow) = &one.pow else { continue };
                out.add(&[&one.name, &"verified"], pow.verified_total);
                out.add(&[&one.name, &"invalid"], pow.invalid_total);
                out.add(&[&one.name, &"replayed"], pow.replayed_total);
            }
        },
    ),
    counter(
        "pow_unserved",
        Unitless,
        &["service", "reason"],
        "Introductions that were queued and not served: trimmed, expired or dropped.",
        |status, out| {
            for one in &status.services {
                let Some(pow) = &one.pow else { continue };
                out.add(&[&one.name, &"trimmed"], pow.trimmed_total);
                out.add(&[&one.name, &"expired"], pow.expired_total);
                out.add(&[&one.name, &"dropped"], pow.dropped_total);
            }
        },
    ),
    gauge(
        "pow_seed_end_time",
        Seconds,
        &["service"],
        "When the first of the current seeds expires, to the minute.",
        |status, out| out.services(status, |one| minute(one.pow.as_ref()?.seed_until.as_deref()?)),
    ),
];
