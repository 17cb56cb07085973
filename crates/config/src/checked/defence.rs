//! Checks the table `[defence]` of the configuration file: the thresholds of the defences against
//! guard discovery, as in the vanguards add-on. The caller, `check`, copies the result into the
//! settings of each service.

use std::time::Duration;

use rustbalance_onion::config::DefenceSettings;

use super::checker::Checker;
use crate::keys::RawDefence;
use crate::limits::{CIRCUIT_AGE_SECONDS_DEFAULT, DEFENCE_SECONDS_MAX};

pub(super) fn check_defence(raw: &RawDefence, checker: &mut Checker<'_>) -> DefenceSettings {
    let bytes_range = 0..=i64::MAX.unsigned_abs();
    let age = raw.circuit_age_max_s.as_ref();
    let age_s = checker.number(age, 0..=DEFENCE_SECONDS_MAX, CIRCUIT_AGE_SECONDS_DEFAULT);
    let mut duration = |key| checker.seconds(key, 0..=DEFENCE_SECONDS_MAX);
    DefenceSettings {
        circuit_age_max: Duration::from_secs(age_s),
        age_cuts_streams: age.is_some(),
        // An outage is reported after `no_link` without a connection to any relay, or after
        // `circuits_failing` in which all circuits to clients fail.
        no_link: duration(raw.no_link_s()),
        circuits_failing: duration(raw.circuits_failing_s()),
        rendezvous_use_ratio: checker.within(raw.rendezvous_use_ratio(), 0..=1000),
        closes_overused: raw.close_overused().value(),
        hsdir_bytes_max: checker.within(raw.hsdir_bytes_max(), bytes_range.clone()),
        circuit_bytes_max: checker.within(raw.circuit_bytes_max(), bytes_range),
    }
}
