//! Checks a `[[service.port]]` table of the configuration file: the virtual ports that clients ask
//! for, the backends that serve them, and the backends' health check. Called by `service`.
//!
//! An `At<T>` is one *entry* of the file: a value with its key and line number.

use std::net::IpAddr;
use std::time::Duration;

use rustbalance_proxy::config::{
    BackendAddress, BackendConfig, Balance, CheckConfig, CheckRequest, PortConfig, PortTarget,
    Verdict, default_connect_timeout, has_onion_backend,
};

use super::checker::Checker;
use crate::address::{self, port_number};
use crate::keys::{LANES, PROXY_PROTOCOLS, RawBackend, RawCheck, RawPort};
use crate::kinds::Scalar;
use crate::limits::{
    ALLOWED_NAMES_MAX, BACKEND_CONNECT_SECONDS_MAX, BACKEND_CONNECTIONS_MAX, BACKEND_QUEUE_MAX,
    BACKEND_SLOW_START_SECONDS_MAX, BACKEND_WEIGHT_MAX, BACKENDS_PER_PORT_MAX,
    CHECK_INTERVAL_SECONDS_DEFAULT, CHECK_INTERVAL_SECONDS_MAX, CHECK_RISE_FALL_MAX,
    CHECK_TIMEOUT_SECONDS_DEFAULT, HOST_NAME_CHARS_MAX, ONION_CHECK_SECONDS_DEFAULT,
    RESOLVE_SECONDS_MAX, STREAM_IDLE_SECONDS_MAX,
};
use crate::reader::At;
use crate::value::KeyValue;

/// Checks the key `virtual`, a port or a range of ports. Returns the first and the last port.
pub(super) fn check_virtual(raw: &RawPort, checker: &mut Checker<'_>) -> Option<(u16, u16)> {
    let Some(entry) = &raw.virtual_ports else {
        let fix = "write virtual = 80, the port that clients ask for";
        checker.report_missing(&raw.place, ".virtual", "the port has no number", fix);
        return None;
    };
    let range = match &entry.value {
        Scalar::Integer(digits) => port_number(&digits.to_string()).map(|port| (port, port)),
        Scalar::Text(text) => match text.split_once('-') {
            Some((first, last)) => port_number(first.trim()).zip(port_number(last.trim())),
            None => port_number(text.trim()).map(|port| (port, port)),
        },
    };
    let written = match &entry.value {
        Scalar::Integer(number) => number.to_string(),
        Scalar::Text(text) => format!("\"{text}\""),
    };
    match range {
        Some((first, last)) if first <= last => return Some((first, last)),
        Some((first, last)) => {
            let fix = format!("write \"{last}-{first}\"");
            checker.problems.push(entry.problem(format!("the range {written} is empty"), fix));
        }
        None => {
            let fix = "write a number from 1 to 65535, or a range such as \"8000-8010\"";
            checker.problems.push(entry.problem(format!("{written} is not a port"), fix));
        }
    }
    None
}

/// Returns what serves the port: its `backends`, or the built-in test page (`hello = true`). The
/// table must have exactly one of the two.
pub(super) fn check_target(raw: &RawPort, checker: &mut Checker<'_>) -> Option<PortTarget> {
    let hello = raw.hello().value();
    match (&raw.backends, hello) {
        (None, true) => Some(PortTarget::Hello),
        (Some(entry), true) => {
            let reason = "the port has both backends and hello = true";
            checker.problems.push(entry.problem(reason, "remove one of them"));
            None
        }
        (None, false) => {
            let fix = "write backends = [\"127.0.0.1:8080\"], with your server's address";
            checker.report_missing(&raw.place, ".backends", "the port has no backends", fix);
            None
        }
        (Some(entry), false) => {
            let allowed_hosts = check_allowed_hosts(raw.allow_hostnames.as_ref(), checker);
            let target =
                check_backends(entry, &allowed_hosts, checker).map(PortTarget::Backends)?;
            warn_of_names_and_onions(&target, &raw.place, checker);
            Some(target)
        }
    }
}

/// Checks `allow_hostnames`, and returns the names in lower case.
pub(super) fn check_allowed_hosts(
    entry: Option<&At<Vec<At<String>>>>,
    checker: &mut Checker<'_>,
) -> Vec<String> {
    let Some(entry) = entry else { return Vec::new() };
    if entry.value.len() > ALLOWED_NAMES_MAX {
        let fix = format!("keep {ALLOWED_NAMES_MAX}");
        checker.problems.push(entry.problem("there are too many names", fix));
        return Vec::new();
    }
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.' || c == '_';
    let mut names = Vec::new();
    for host in &entry.value {
        let name = host.value.to_ascii_lowercase();
        let is_valid = !name.is_empty()
            && name.len() <= HOST_NAME_CHARS_MAX
            && name.chars().all(is_name_char)
            && !name.starts_with(['.', '-'])
            && name.parse::<IpAddr>().is_err()
            && !address::is_onion(&name);
        if !is_valid {
            let reason = format!("\"{}\" is not a host name", host.value.escape_debug());
            let fix = "write names alone, as in [\"app.internal\"]; addresses need none";
            checker.problems.push(host.problem(reason, fix));
        }
        names.push(name);
    }
    names
}

/// Warns of backends that are allowed but cost privacy or speed: host names and onion services.
fn warn_of_names_and_onions(target: &PortTarget, place: &At<()>, checker: &mut Checker<'_>) {
    if target.addresses().any(|address| matches!(address, BackendAddress::Name { .. })) {
        checker.warnings.push(format!(
            "{}.allow_hostnames: these names are looked up by this machine's resolver, past Tor: \
             an observer of its queries learns what the service talks to",
            place.key
        ));
    }
    let has_onion_backend = has_onion_backend(target);
    if has_onion_backend {
        // The warning omits the onion address, because warnings are logged.
        checker.warnings.push(format!(
            "{}.backends: another onion service: each stream goes through Tor a second time, and \
             its operator can make this process build circuits",
            place.key
        ));
    }
}

/// Checks the list of backends, in which no address may occur twice. A backend's host name must be
/// in `allowed_hosts`, the value of the key `allow_hostnames`.
fn check_backends(
    list: &At<Vec<RawBackend>>,
    allowed_hosts: &[String],
    checker: &mut Checker<'_>,
) -> Option<Vec<BackendConfig>> {
    if list.value.is_empty() && checker.has_problem_at(&list.key) {
        return None;
    }
    if list.value.is_empty() {
        let fix = "write backends = [\"127.0.0.1:8080\"], with your server's address";
        checker.problems.push(list.problem("the list of backends is empty", fix));
        return None;
    }
    if list.value.len() > BACKENDS_PER_PORT_MAX {
        let reason = format!("there are {} backends", list.value.len());
        checker.problems.push(list.problem(reason, format!("keep {BACKENDS_PER_PORT_MAX}")));
        return None;
    }
    let mut all_valid = true;
    let mut backends: Vec<BackendConfig> = Vec::new();
    for raw in &list.value {
        let Some(backend) = check_backend(raw, allowed_hosts, checker) else {
            all_valid = false;
            continue;
        };
        if backends.iter().any(|earlier| earlier.address == backend.address) {
            let reason = format!("the backend {} is in the list already", backend.address);
            let place = raw.address.as_ref().map_or(raw.place.clone(), |entry| entry.with(()));
            checker.problems.push(place.problem(reason, "name each backend once"));
        }
        backends.push(backend);
    }
    if all_valid && backends.iter().all(|backend| backend.backup) {
        let reason = "every backend is a backup";
        checker.problems.push(list.problem(reason, "remove backup = true from one of them"));
    }
    // Each circuit has a class, its `Verdict`: normal (the default), preferred or banned. A
    // backend's `lane` is the class of circuits that it serves.
    if all_valid && backends.iter().all(|backend| backend.lane != Verdict::Normal) {
        let reason = "no backend has the lane \"normal\", which circuits without a verdict use";
        checker.problems.push(list.problem(reason, "remove lane from one of them"));
    }
    all_valid.then_some(backends)
}

fn check_backend(
    raw: &RawBackend,
    allowed_hosts: &[String],
    checker: &mut Checker<'_>,
) -> Option<BackendConfig> {
    let Some(entry) = &raw.address else {
        let fix = "write address = \"127.0.0.1:8080\" in it";
        checker.report_missing(&raw.place, "", "the backend has no address", fix);
        return None;
    };
    let address = checker.address(entry, allowed_hosts)?;
    let connections_max = raw.connections_max.as_ref();
    if let Some(key) = &raw.client_key
        && !matches!(address, BackendAddress::Onion { .. })
    {
        checker.problems.push(key.problem("the backend is no onion service", "remove the key"));
    }
    Some(BackendConfig {
        address,
        weight: checker.within(raw.weight(), 1..=BACKEND_WEIGHT_MAX),
        backup: raw.backup().value(),
        connections_max: connections_max
            .map(|entry| checker.number(Some(entry), 1..=BACKEND_CONNECTIONS_MAX, 1)),
        lane: check_choice(&raw.lane().at, &LANES, checker).unwrap_or_default(),
        skips_check: !raw.check().value(),
        client_key: raw.client_key.as_ref().map(|entry| checker.path(entry)),
    })
}

/// Checks the remaining keys of a port, whose range and target are already checked.
pub(super) fn check_port(
    raw: &RawPort,
    (virtual_first, virtual_last): (u16, u16),
    target: PortTarget,
    checker: &mut Checker<'_>,
) -> PortConfig {
    let timeout_range = 1..=BACKEND_CONNECT_SECONDS_MAX;
    let has_onion_backend = has_onion_backend(&target);
    PortConfig {
        virtual_first,
        virtual_last,
        connect_timeout: Duration::from_secs(checker.number(
            raw.connect_timeout_s.as_ref(),
            timeout_range.clone(),
            default_connect_timeout(&target).as_secs(),
        )),
        balance: check_choice(&raw.balance().at, &Balance::NAMES, checker).unwrap_or_default(),
        check: raw.check.as_ref().map(|raw| check_health(raw, has_onion_backend, checker)),
        queue_max: checker.within(raw.queue_max(), 0..=BACKEND_QUEUE_MAX),
        queue_timeout: checker.seconds(raw.queue_timeout_s(), timeout_range),
        idle_timeout: match checker.seconds(raw.idle_timeout_s(), 0..=STREAM_IDLE_SECONDS_MAX) {
            Duration::ZERO => None,
            timeout => Some(timeout),
        },
        half_close_timeout: checker
            .seconds(raw.half_close_timeout_s(), 1..=STREAM_IDLE_SECONDS_MAX),
        slow_start: checker.seconds(raw.slow_start_s(), 0..=BACKEND_SLOW_START_SECONDS_MAX),
        resolve_interval: checker.seconds(raw.resolve_interval_s(), 1..=RESOLVE_SECONDS_MAX),
        proxy_protocol: check_choice(&raw.proxy_protocol().at, &PROXY_PROTOCOLS, checker).flatten(),
        target,
    }
}

/// Checks a key that must be one of a few words. Returns the value that `choices` pairs with the
/// word in the file, or reports that the word is unknown.
pub(super) fn check_choice<T: Copy>(
    entry: &At<String>,
    choices: &[(&str, T)],
    checker: &mut Checker<'_>,
) -> Option<T> {
    let found = choices.iter().find(|(word, _)| *word == entry.value);
    if found.is_none() {
        let words: Vec<String> = choices.iter().map(|(word, _)| format!("\"{word}\"")).collect();
        let reason = format!("there is no \"{}\"", entry.value);
        checker.problems.push(entry.problem(reason, format!("write one of {}", words.join(", "))));
    }
    found.map(|(_, choice)| *choice)
}

/// Checks `[service.port.check]`. With an onion backend, the default interval and timeout are
/// longer.
fn check_health(raw: &RawCheck, has_onion_backend: bool, checker: &mut Checker<'_>) -> CheckConfig {
    let (interval_default, timeout_default) = if has_onion_backend {
        (ONION_CHECK_SECONDS_DEFAULT, ONION_CHECK_SECONDS_DEFAULT)
    } else {
        (CHECK_INTERVAL_SECONDS_DEFAULT, CHECK_TIMEOUT_SECONDS_DEFAULT)
    };
    let kinds = [("tcp", false), ("http", true)];
    let is_http = raw.kind.as_ref().and_then(|entry| check_choice(entry, &kinds, checker));
    let status = raw.status.as_ref().map(|entry| entry.with(()));
    let http_keys = [&raw.path, &raw.host].into_iter().flatten().map(|entry| entry.with(()));
    let http_keys: Vec<At<()>> = http_keys.chain(status).collect();
    // Without `kind`, the check is an HTTP check if `path`, `host` or `status` is set.
    let is_http = is_http.unwrap_or(!http_keys.is_empty());
    let request = if is_http {
        CheckRequest::Http {
            path: check_request_text(raw.path(), |text| text.starts_with('/'), checker),
            host: check_request_text(raw.host(), |text| !text.is_empty(), checker),
        }
    } else {
        for entry in &http_keys {
            let reason = "a TCP check sends no request";
            let fix = "write kind = \"http\", or remove the key";
            checker.problems.push(entry.problem(reason, fix));
        }
        CheckRequest::Tcp
    };
    let interval =
        checker.number(raw.interval_s.as_ref(), 1..=CHECK_INTERVAL_SECONDS_MAX, interval_default);
    let timeout =
        checker.number(raw.timeout_s.as_ref(), 1..=BACKEND_CONNECT_SECONDS_MAX, timeout_default);
    let count_range = 1..=CHECK_RISE_FALL_MAX;
    CheckConfig {
        request,
        interval: Duration::from_secs(interval),
        timeout: Duration::from_secs(timeout),
        rise: checker.within(raw.rise(), count_range.clone()),
        fall: checker.within(raw.fall(), count_range),
        tls: raw.tls().value(),
        status: raw.status.as_ref().map(|entry| checker.number(Some(entry), 200..=599, 200)),
        is_strict: raw.strict().value(),
    }
}

/// Checks a text that is copied unescaped into a health check's HTTP request. The text must be
/// printable ASCII without spaces.
fn check_request_text(
    KeyValue { at: entry, default }: KeyValue<String>,
    is_valid: impl Fn(&str) -> bool,
    checker: &mut Checker<'_>,
) -> String {
    if !is_valid(&entry.value) || !entry.value.bytes().all(|byte| byte.is_ascii_graphic()) {
        let reason = format!("\"{}\" is not valid in an HTTP request", entry.value.escape_debug());
        let fix = format!("write printable ASCII without spaces, as in \"{default}\"");
        checker.problems.push(entry.problem(reason, fix));
    }
    entry.value
}
