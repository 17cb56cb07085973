//! Answers `GETINFO`, `GETCONF` and `USEFEATURE` (control-spec, sections 3.9, 3.3 and 3.19), for
//! `session`. The supported keys are those that programs ask for before they add a service.

use rustbalance_vault::OnionAddress;

use crate::arguments::bad_arguments;
use crate::controlled::Controlled;
use crate::event::{bootstrap_phase, event_names, service_id};
use crate::limits::CONTROL_KEYS_MAX;
use crate::reply::ControlReply;

/// The version that the control port reports. Controllers choose their commands by it, so it is the
/// tor version against which our replies are tested.
pub(crate) const TOR_VERSION: &str = "0.4.9.11";

/// The `GETINFO` keys that list circuits, streams and relays. These lists are always empty.
const EMPTY_LISTS: [&str; 6] = [
    "address-mappings/all",
    "circuit-status",
    "entry-guards",
    "ns/all",
    "orconn-status",
    "stream-status",
];

/// The two names of the only supported signal.
pub(crate) const RELOAD_SIGNALS: [&str; 2] = ["RELOAD", "HUP"];

/// The torrc options that `GETCONF` reports as 1 in single onion mode, and as 0 otherwise.
const MODE_OPTIONS: [&str; 2] = ["HiddenServiceNonAnonymousMode", "HiddenServiceSingleHopMode"];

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
    let network = process.network();
    let values = |key: &str| {
        Some(match key {
            // OnionShare cannot parse a version with a suffix, unless a space precedes the suffix.
            "version" => vec![format!("{TOR_VERSION} (rustbalance)")],
            "process/pid" => vec![std::process::id().to_string()],
            "status/bootstrap-phase" => vec![bootstrap_phase(network.bootstrap_percent)],
            "status/enough-dir-info" => vec![u8::from(network.is_bootstrapped()).to_string()],
            "status/circuit-established" => vec![u8::from(network.builds_circuits()).to_string()],
            "network-liveness" => vec![if network.is_live { "up" } else { "down" }.to_owned()],
            "net/listeners/socks" => {
                Vec::from_iter(process.socks_address().map(|address| format!("\"{address}\"")))
            }
            _ if EMPTY_LISTS.contains(&key) => Vec::new(),
            "events/names" => vec![Vec::from_iter(event_names()).join(" ")],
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

/// Answer `GETCONF`. The options that the vanguards add-on reads, such as `DataDirectory`, must
/// stay unknown, so that the add-on exits with an error. Otherwise it would appear to run, but
/// would protect nothing.
pub(crate) fn get_conf(process: &impl Controlled, keys: &[&str]) -> ControlReply {
    let mode = Some(u8::from(process.is_single_onion()).to_string());
    let socks = process.socks_address().map_or("0".to_owned(), |address| address.to_string());
    let options = [
        (MODE_OPTIONS[0], mode.clone()),
        (MODE_OPTIONS[1], mode),
        ("DisableNetwork", Some("0".to_owned())),
        ("SocksPort", Some(socks)),
        // Stem reads this option after each login.
        ("__OwningControllerProcess", None),
    ];
    let mut lines = Vec::new();
    let mut unknown = Vec::new();
    for key in keys {
        match options.iter().find(|(option, _)| option.eq_ignore_ascii_case(key)) {
            Some((option, Some(value))) => lines.push(format!("{option}={value}")),
            Some((option, None)) => lines.push((*option).to_owned()),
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
