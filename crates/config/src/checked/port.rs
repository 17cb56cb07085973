//! Checks `[[service.port]]`, with its backends and its health check.

use std::net::IpAddr;
use std::time::Duration;

use rustbalance_proxy::config::{
    BackendAddress, BackendConfig, Balance, CheckConfig, CheckRequest, PortConfig, PortTarget,
    Verdict,
};

use super::address;
use super::checker::Checker;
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

/// Checks `virtual`, and returns the first and the last port of its range.
pub(super) fn check_virtual(raw: &RawPort, checker: &mut Checker<'_>) -> Option<(u16, u16)> {
    let Some(typed) = &raw.virtual_ports else {
        if !checker.reported(&format!("{}.virtual", raw.place.key)) {
            let fix = "write virtual = 80, the port that clients ask for";
            checker.problems.push(raw.place.problem("the port has no number", fix));
        }
        return None;
    };
    let range = match &typed.value {
        Scalar::Integer(digits) => port_number(&digits.to_string()).map(|port| (port, port)),
        Scalar::Text(text) => match text.split_once('-') {
            Some((first, last)) => port_number(first.trim()).zip(port_number(last.trim())),
            None => port_number(text.trim()).map(|port| (port, port)),
        },
    };
    let written = match &typed.value {
        Scalar::Integer(number) => number.to_string(),
        Scalar::Text(text) => format!("\"{text}\""),
    };
    match range {
        Some((first, last)) if first <= last => return Some((first, last)),
        Some((first, last)) => {
            let fix = format!("write \"{last}-{first}\"");
            checker.problems.push(typed.problem(format!("the range {written} is empty"), fix));
        }
        None => {
            let fix = "write a number from 1 to 65535, or a range such as \"8000-8010\"";
            checker.problems.push(typed.problem(format!("{written} is not a port"), fix));
        }
    }
    None
}

/// Parses a port number from 1 to 65535.
fn port_number(text: &str) -> Option<u16> {
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|port| digits && *port > 0)
}

/// Checks that the port has either `backends` or `hello = true`, and returns its target.
pub(super) fn check_target(raw: &RawPort, checker: &mut Checker<'_>) -> Option<PortTarget> {
    let hello = raw.hello().value();
    match (&raw.backends, hello) {
        (None, true) => Some(PortTarget::Hello),
        (Some(typed), true) => {
            let reason = "the port has both backends and hello = true";
            checker.problems.push(typed.problem(reason, "remove one of them"));
            None
        }
        (None, false) => {
            if !checker.reported(&format!("{}.backends", raw.place.key)) {
                let fix = "write backends = [\"127.0.0.1:8080\"], with your server's address";
                checker.problems.push(raw.place.problem("the port has no backends", fix));
            }
            None
        }
        (Some(typed), false) => {
            let allowed = check_allowed(raw.allow_hostnames.as_ref(), checker);
            let target = check_backends(typed, &allowed, checker).map(PortTarget::Backends)?;
            warn_of_names_and_onions(&target, &raw.place, checker);
            Some(target)
        }
    }
}

/// Checks `allow_hostnames`, and returns the names in lower case.
fn check_allowed(typed: Option<&At<Vec<At<String>>>>, checker: &mut Checker<'_>) -> Vec<String> {
    let Some(typed) = typed else { return Vec::new() };
    if typed.value.len() > ALLOWED_NAMES_MAX {
        let fix = format!("keep {ALLOWED_NAMES_MAX}");
        checker.problems.push(typed.problem("there are too many names", fix));
        return Vec::new();
    }
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.' || c == '_';
    let mut names = Vec::new();
    for entry in &typed.value {
        let name = entry.value.to_ascii_lowercase();
        let is_valid = !name.is_empty()
            && name.len() <= HOST_NAME_CHARS_MAX
            && name.chars().all(is_name_char)
            && !name.starts_with(['.', '-'])
            && name.parse::<IpAddr>().is_err()
            && !address::is_onion(&name);
        if !is_valid {
            let reason = format!("\"{}\" is not a host name", entry.value.escape_debug());
            let fix = "write names alone, as in [\"app.internal\"]; addresses need none";
            checker.problems.push(entry.problem(reason, fix));
        }
        names.push(name);
    }
    names
}

/// Warns of backends that are allowed but cost privacy or speed: host names and onion services.
fn warn_of_names_and_onions(target: &PortTarget, place: &At<()>, checker: &mut Checker<'_>) {
    if target.any(|address| matches!(address, BackendAddress::Name { .. })) {
        checker.warnings.push(format!(
            "{}.allow_hostnames: these names are looked up by this machine's resolver, past Tor: \
             an observer of its queries learns what the service talks to",
            place.key
        ));
    }
    let has_onion_backend = target.is_far();
    if has_onion_backend {
        // The warning omits the onion address, because warnings are logged.
        checker.warnings.push(format!(
            "{}.backends: another onion service: each stream goes through Tor a second time, and \
             all clients of this service share one circuit to it on each core",
            place.key
        ));
    }
}

/// Checks the list of backends, in which no address may occur twice. `allowed` has the names of
/// `allow_hostnames`.
fn check_backends(
    list: &At<Vec<RawBackend>>,
    allowed: &[String],
    checker: &mut Checker<'_>,
) -> Option<Vec<BackendConfig>> {
    if list.value.is_empty() && checker.reported(&list.key) {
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
        let Some(backend) = check_backend(raw, allowed, checker) else {
            all_valid = false;
            continue;
        };
        if backends.iter().any(|earlier| earlier.address == backend.address) {
            let reason = format!("the backend {} is in the list already", backend.address);
            let place = raw.address.as_ref().map_or(raw.place.clone(), |typed| typed.with(()));
            checker.problems.push(place.problem(reason, "name each backend once"));
        }
        backends.push(backend);
    }
    if all_valid && backends.iter().all(|backend| backend.backup) {
        let reason = "every backend is a backup";
        checker.problems.push(list.problem(reason, "remove backup = true from one of them"));
    }
    if all_valid && backends.iter().all(|backend| backend.lane != Verdict::Normal) {
        let reason = "no backend has the lane \"normal\", which circuits without a verdict use";
        checker.problems.push(list.problem(reason, "remove lane from one of them"));
    }
    all_valid.then_some(backends)
}

fn check_backend(
    raw: &RawBackend,
    allowed: &[String],
    checker: &mut Checker<'_>,
) -> Option<BackendConfig> {
    let Some(typed) = &raw.address else {
        if !checker.reported(&raw.place.key) {
            let fix = "write address = \"127.0.0.1:8080\" in it";
            checker.problems.push(raw.place.problem("the backend has no address", fix));
        }
        return None;
    };
    let address = checker.address(typed, allowed)?;
    let connections_max = raw.connections_max.as_ref();
    Some(BackendConfig {
        address,
        weight: checker.within(raw.weight(), 1..=BACKEND_WEIGHT_MAX),
        backup: raw.backup().value(),
        connections_max: connections_max
            .map(|typed| checker.number(Some(typed), 1..=BACKEND_CONNECTIONS_MAX, 1)),
        lane: check_choice(&raw.lane().at, &LANES, checker).unwrap_or_default(),
    })
}

/// Checks the remaining keys of a port, whose range and target are already checked.
pub(super) fn check_port(
    raw: &RawPort,
    (virtual_first, virtual_last): (u16, u16),
    target: PortTarget,
    checker: &mut Checker<'_>,
) -> PortConfig {
    let seconds =
        |key, range, checker: &mut Checker<'_>| Duration::from_secs(checker.within(key, range));
    let timeouts = 1..=BACKEND_CONNECT_SECONDS_MAX;
    let has_onion_backend = target.is_far();
    PortConfig {
        virtual_first,
        virtual_last,
        connect_timeout: Duration::from_secs(checker.number(
            raw.connect_timeout_s.as_ref(),
            timeouts.clone(),
            target.connect_timeout().as_secs(),
        )),
        balance: check_choice(&raw.balance().at, &Balance::NAMES, checker).unwrap_or_default(),
        check: raw.check.as_ref().map(|raw| check_health(raw, has_onion_backend, checker)),
        queue_max: checker.within(raw.queue_max(), 0..=BACKEND_QUEUE_MAX),
        queue_timeout: seconds(raw.queue_timeout_s(), timeouts, checker),
        idle_timeout: match seconds(raw.idle_timeout_s(), 0..=STREAM_IDLE_SECONDS_MAX, checker) {
            Duration::ZERO => None,
            longest => Some(longest),
        },
        half_close_timeout: seconds(
            raw.half_close_timeout_s(),
            1..=STREAM_IDLE_SECONDS_MAX,
            checker,
        ),
        slow_start: seconds(raw.slow_start_s(), 0..=BACKEND_SLOW_START_SECONDS_MAX, checker),
        resolve_interval: seconds(raw.resolve_interval_s(), 1..=RESOLVE_SECONDS_MAX, checker),
        proxy_protocol: check_choice(&raw.proxy_protocol().at, &PROXY_PROTOCOLS, checker).flatten(),
        target,
    }
}

/// Looks up a key's word in `choices` and returns its value, or reports an unknown word.
pub(super) fn check_choice<T: Copy>(
    typed: &At<String>,
    choices: &[(&str, T)],
    checker: &mut Checker<'_>,
) -> Option<T> {
    let found = choices.iter().find(|(word, _)| *word == typed.value);
    if found.is_none() {
        let words: Vec<String> = choices.iter().map(|(word, _)| format!("\"{word}\"")).collect();
        let reason = format!("there is no \"{}\"", typed.value);
        checker.problems.push(typed.problem(reason, format!("write one of {}", words.join(", "))));
    }
    found.map(|(_, choice)| *choice)
}

/// Checks `[service.port.check]`. With an onion backend, the default interval and timeout are
/// longer.
fn check_health(raw: &RawCheck, has_onion_backend: bool, checker: &mut Checker<'_>) -> CheckConfig {
    let (interval_default, timeout_default) = match has_onion_backend {
        true => (ONION_CHECK_SECONDS_DEFAULT, ONION_CHECK_SECONDS_DEFAULT),
        false => (CHECK_INTERVAL_SECONDS_DEFAULT, CHECK_TIMEOUT_SECONDS_DEFAULT),
    };
    let kinds = [("tcp", false), ("http", true)];
    let http = raw.kind.as_ref().and_then(|typed| check_choice(typed, &kinds, checker));
    // Without `kind`, a `path` or a `host` implies an HTTP check.
    let http = http.unwrap_or(raw.path.is_some() || raw.host.is_some());
    let request = match http {
        true => CheckRequest::Http {
            path: check_text(raw.path(), |text| text.starts_with('/'), checker),
            host: check_text(raw.host(), |text| !text.is_empty(), checker),
        },
        false => {
            for typed in [&raw.path, &raw.host].into_iter().flatten() {
                let reason = "a TCP check sends no request";
                let fix = "write kind = \"http\", or remove the key";
                checker.problems.push(typed.problem(reason, fix));
            }
            CheckRequest::Tcp
        }
    };
    let interval =
        checker.number(raw.interval_s.as_ref(), 1..=CHECK_INTERVAL_SECONDS_MAX, interval_default);
    let timeout =
        checker.number(raw.timeout_s.as_ref(), 1..=BACKEND_CONNECT_SECONDS_MAX, timeout_default);
    let counts = 1..=CHECK_RISE_FALL_MAX;
    CheckConfig {
        request,
        interval: Duration::from_secs(interval),
        timeout: Duration::from_secs(timeout),
        rise: checker.within(raw.rise(), counts.clone()),
        fall: checker.within(raw.fall(), counts),
    }
}

/// Checks a text that is copied unescaped into a health check's HTTP request. The text must be
/// printable ASCII without spaces.
fn check_text(
    KeyValue { at: typed, default }: KeyValue<String>,
    is_valid: impl Fn(&str) -> bool,
    checker: &mut Checker<'_>,
) -> String {
    if !is_valid(&typed.value) || !typed.value.bytes().all(|byte| byte.is_ascii_graphic()) {
        let reason = format!("\"{}\" is not valid in an HTTP request", typed.value.escape_debug());
        let fix = format!("write printable ASCII without spaces, as in \"{default}\"");
        checker.problems.push(typed.problem(reason, fix));
    }
    typed.value
}
