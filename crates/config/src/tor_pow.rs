//! Converts C tor's options for the proof-of-work queue to values of `[service.pow]`. Used by the
//! torrc import and by the control port's `ADD_ONION`.

use crate::limits::{POW_QUEUE_BURST_SECONDS, POW_QUEUE_RATE_DEFAULT, POW_QUEUE_RATE_MAX};

/// Converts tor's `HiddenServicePoWQueueRate` and `HiddenServicePoWQueueBurst` to the values of
/// `queue_rate` and `queue_burst`. An argument of `None` selects the default.
///
/// A rate of 0 means no limit in tor, and becomes the maximum rate. A burst below the rate is
/// raised to the rate.
pub fn queue_rate_and_burst(rate: Option<u32>, burst: Option<u32>) -> (u32, u32) {
    let rate = match rate.unwrap_or(POW_QUEUE_RATE_DEFAULT) {
        0 => POW_QUEUE_RATE_MAX,
        rate => rate.min(POW_QUEUE_RATE_MAX),
    };
    let burst = burst.unwrap_or(rate * POW_QUEUE_BURST_SECONDS);
    (rate, burst.clamp(rate, POW_QUEUE_RATE_MAX * POW_QUEUE_BURST_SECONDS))
}
