//! Answers `GETINFO`, `GETCONF` and `USEFEATURE` (control-spec, sections 3.9, 3.3 and 3.19), for
//! `session`. The supported keys are those that the Python controller libraries Stem and txtorcon
//! ask for before they add a service.

use rustbalance_vault::OnionAddress;

use crate::arguments::bad_arguments;
use crate::controlled::Controlled;
use crate::event::service_id;
use crate::limits::CONTROL_KEYS_MAX;
use crate::reply::ControlReply;

/// The version that the control port reports. Controllers choose their commands by it, so it is the
/// tor version against which our replies are tested. The suffix has no dot, since some controllers
/// split the text at dots.
pub(crate) const VERSION: &str = "0.4.9.11-rustbalance";

/// The only event that controllers can subscribe to.
pub(crate) const UPLOADS_EVENT: &str = "HS_DESC";

/// The two names of the only supported signal.
pub(crate) const RELOAD_SIGNALS: [&str; 2] = ["RELOAD", "HUP"];

/// The torrc options that `GETCONF` reports as 1 in single onion mode, and as 0 otherwise.
const MODE_OPTIONS: [&str; 2] = ["HiddenServiceNonAnonymousMode", "HiddenServiceSingleHopMode"];

/// Stem reads this option after each login. We always report it as unset.
const OWNER_OPTION: &str = "__OwningControllerProcess";

/// Answer `GETINFO`. `owned_services` are the services that end with this controller's connection.
pub(crate) fn get_info(
    process: &impl Controlled,
    owned_services: &[OnionAddress],
    keys: &[&str],
) -> ControlReply {
    if keys.len() > CONTROL_KEYS_MAX {
        let reason = format!("Cannot accept more than {CONTROL_KEYS_MAX} argument(s)");
        return bad_arguments("GETINFO", reason);
    }
    let values = |key: &str| {
        Some(match key {
            "version" => vec![VERSION.to_owned()],
            "events/names" => vec![UPLOADS_EVENT.to_owned()],
            "signal/names" if process.can_reload() => vec![RELOAD_SIGNALS.join(" ")],
            "signal/names" => Vec::new(),
            "config/names" => MODE_OPTIONS.map(|option| format!("{option} Boolean")).to_vec(),
            "onions/current" => owned_services.iter().copied().map(service_id).collect(),
            "onions/detached" => {
                let detached = process.added().into_iter().filter(|service| service.is_detached);
                detached.map(|service| service_id(service.address)).collect()
            }
            _ => return None,
        })
    };
    let mut reply = ControlReply::empty();
    let mut unknown = Vec::new();
    for key in keys {
        match values(key) {
            Some(values) => reply.add_values(key, &values),
            None => unknown.push(format!("Unrecognized key \"{key}\"")),
        }
    }
    if unknown.is_empty() { reply.end(250, "OK") } else { ControlReply::lines(552, &unknown) }
}

pub(crate) fn get_conf(process: &impl Controlled, keys: &[&str]) -> ControlReply {
    let mut lines = Vec::new();
    let mut unknown = Vec::new();
    for key in keys {
        match MODE_OPTIONS.iter().find(|option| option.eq_ignore_ascii_case(key)) {
            Some(option) => lines.push(format!("{option}={}", u8::from(process.is_single_onion()))),
            None if OWNER_OPTION.eq_ignore_ascii_case(key) => lines.push(OWNER_OPTION.to_owned()),
            None => unknown.push(format!("Unrecognized configuration key \"{key}\"")),
        }
    }
    if unknown.is_empty() {
        ControlReply::lines(250, &lines)
    } else {
        ControlReply::lines(552, &unknown)
    }
}

/// Answer `USEFEATURE`. The two known features are always on, as in tor, so nothing changes.
pub(crate) fn use_feature(features: &[&str]) -> ControlReply {
    let is_known = |feature: &str| {
        ["EXTENDED_EVENTS", "VERBOSE_NAMES"].iter().any(|name| name.eq_ignore_ascii_case(feature))
    };
    match features.iter().find(|feature| !is_known(feature)) {
        Some(unknown) => {
            ControlReply::line(552, format_args!("Unrecognized feature \"{unknown}\""))
        }
        None => ControlReply::ok(),
    }
}
