//! Checks the table `[service.pow]` of the configuration file: a service's proof of work. Called by
//! `service` and `check`.

use rustbalance_onion::config::PowSettings;

use super::checker::Checker;
use crate::keys::{RawConfig, RawService};
use crate::kinds::Scalar;
use crate::limits::{POW_QUEUE_BURST_SECONDS, POW_QUEUE_RATE_DEFAULT, POW_QUEUE_RATE_MAX};
use crate::reader::At;

/// Checks `[service.pow]`.
pub(super) fn check_pow(raw: &RawService, checker: &mut Checker<'_>) -> PowSettings {
    let queue_rate = check_queue_rate(&raw.pow.queue_rate().at, checker);
    let first_rate = queue_rate.unwrap_or(POW_QUEUE_RATE_DEFAULT);
    let burst_range = first_rate..=POW_QUEUE_RATE_MAX * POW_QUEUE_BURST_SECONDS;
    let burst_default = first_rate * POW_QUEUE_BURST_SECONDS;
    let queue_burst = checker.number(raw.pow.queue_burst.as_ref(), burst_range, burst_default);
    PowSettings { enabled: raw.pow.enabled().value(), queue_rate, queue_burst }
}

/// Checks the rate of a proof-of-work queue. Returns `None` for `"auto"`.
pub(super) fn check_queue_rate(entry: &At<Scalar>, checker: &mut Checker<'_>) -> Option<u32> {
    match &entry.value {
        Scalar::Integer(rate) => {
            let range = 1..=POW_QUEUE_RATE_MAX;
            Some(checker.number(Some(&entry.with(*rate)), range, POW_QUEUE_RATE_DEFAULT))
        }
        Scalar::Text(text) if text == "auto" => None,
        Scalar::Text(text) => {
            let fix = format!("write \"auto\" or a number from 1 to {POW_QUEUE_RATE_MAX}");
            checker.problems.push(entry.problem(format!("{text:?} is not a number"), fix));
            Some(POW_QUEUE_RATE_DEFAULT)
        }
    }
}

/// Reports a problem if proof of work is enabled and some instance cannot verify solutions: in a
/// build without the feature `pow`, with C tor daemons, or with remote instances. `daemons` is the
/// number of C tor daemons.
pub(super) fn check_verifiers(raw: &RawConfig, daemons: u16, checker: &mut Checker<'_>) {
    for service in &raw.services {
        let Some(entry) = service.pow.enabled.as_ref().filter(|entry| entry.value) else {
            continue;
        };
        let mut refuse = |reason: &str, fix: &str| {
            checker.problems.push(entry.problem(reason, format!("{fix}, or remove [service.pow]")));
        };
        if !cfg!(feature = "pow") {
            refuse("this program was built without proof of work", "build with the feature `pow`");
        }
        if daemons > 0 {
            let reason = "C tor daemons know only their own seeds, and would refuse the clients \
                          that solve this service's puzzle";
            refuse(reason, "write [ctor] instances = 0");
        }
        if !service.remotes.is_empty() {
            let reason = "remote instances know only their own seeds, and would refuse the clients \
                          that solve this service's puzzle";
            refuse(reason, "use nodes of a cluster in place of [[service.remote]]");
        }
    }
}
