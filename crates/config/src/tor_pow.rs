//! Converts C tor's options for the proof-of-work queue to values of `[service.pow]`. Used by the
//! torrc import and by the control port's `ADD_ONION`.

use crate::limits::{POW_QUEUE_BURST_SECONDS, POW_QUEUE_RATE_DEFAULT, POW_QUEUE_RATE_MAX};

/// Returns `queue_rate` and `queue_burst`. tor's rate of 0, which means no limit, becomes the
/// maximum rate. The burst is raised to the rate if it is lower.
pub fn queue_rate_and_burst(rate: Option<u32>, burst: Option<u32>) -> (u32, u32) {
    let rate = match rate.unwrap_or(POW_QUEUE_RATE_DEFAULT) {
        0 => POW_QUEUE_RATE_MAX,
        rate => rate.min(POW_QUEUE_RATE_MAX),
    };
    let burst = burst.unwrap_or(rate * POW_QUEUE_BURST_SECONDS);
    (rate, burst.clamp(rate, POW_QUEUE_RATE_MAX * POW_QUEUE_BURST_SECONDS))
}
